//! Ends a refused connection so that its caller learns the reason.

use std::io;
use std::time::Duration;

use tokio::io::AsyncWriteExt;
use tokio::net::TcpStream;

use crate::error::Rejection;

/// The text for a caller in plaintext.
pub(super) const PLAINTEXT_TEXT: &str = "this service accepts only mutual TLS; the caller needs a \
    service name and a certificate: use a sidecar, or Client::service of the SDK with the feature \
    `tls`";
/// How the preface of HTTP/2 begins.
pub(super) const HTTP2_PREFACE: &[u8] = b"PRI * ";
/// How long a refused caller gets to read the reason and to close its side.
const LINGER: Duration = Duration::from_secs(1);

/// Sends the last bytes, and waits for the caller's end. Closing with unread bytes would send a
/// reset, at which the caller's next write fails before it has read the reason.
pub(super) async fn close(mut stream: TcpStream, last: &[u8]) {
    let closing = async {
        stream.write_all(last).await?;
        stream.shutdown().await?;
        tokio::io::copy(&mut stream, &mut tokio::io::sink()).await?;
        io::Result::Ok(())
    };
    // A caller that has left, or that does not close its side, needs nothing more.
    let _ = tokio::time::timeout(LINGER, closing).await;
}

/// Returns the response to plaintext that begins with `first`. It is fixed, so that no request of a
/// caller without a certificate is parsed.
pub(super) fn plaintext_reply(first: &[u8], is_http: bool) -> Vec<u8> {
    let text = format!("{PLAINTEXT_TEXT}\n");
    if is_http && first == HTTP2_PREFACE {
        return go_away(PLAINTEXT_TEXT);
    }
    if !is_http || !first.first().is_some_and(u8::is_ascii_uppercase) {
        return [Rejection::PLAINTEXT_ALERT, text.as_bytes()].concat();
    }

    let status = Rejection::PLAINTEXT_STATUS_LINE;
    let (name, value) = Rejection::PLAINTEXT_HEADER;
    let length = text.len();
    let lines = [
        status,
        "connection: close",
        "content-type: text/plain; charset=utf-8",
        &format!("content-length: {length}"),
        "x-callboard-error: denied",
        &format!("{name}: {value}"),
        "",
        &text,
    ];
    lines.join("\r\n").into_bytes()
}

/// Returns the frames SETTINGS and GOAWAY of HTTP/2, with the error `INADEQUATE_SECURITY` and a text
/// (RFC 9113 section 6.8).
fn go_away(text: &str) -> Vec<u8> {
    const EMPTY_SETTINGS: &[u8] = &[0, 0, 0, 4, 0, 0, 0, 0, 0];
    const GOAWAY_OF_CONNECTION: &[u8] = &[7, 0, 0, 0, 0, 0];

    let last_stream = 0_u32.to_be_bytes();
    let code = u32::from(h2::Reason::INADEQUATE_SECURITY).to_be_bytes();
    let payload = [&last_stream, &code, text.as_bytes()].concat();
    let length = (payload.len() as u32).to_be_bytes();
    [EMPTY_SETTINGS, &length[1..], GOAWAY_OF_CONNECTION, &payload].concat()
}
