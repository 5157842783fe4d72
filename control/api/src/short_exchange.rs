//! Serves an HTTP/1.1 connection without hyper, for as long as its requests and responses are short: one piece each, in the
//! plainest form. Such a connection has no buffers of its own.
//!
//! At anything else hyper takes the connection over, for good: another message, bytes or a close while a request is in
//! flight, or the stop of the node. So this module decides nothing about HTTP. Called by `serve`.

use std::cell::RefCell;
use std::future::poll_fn;
use std::io::{self, Write as _};
use std::mem::MaybeUninit;
use std::pin::{Pin, pin};
use std::task::{Context, Poll, ready};
use std::time::{SystemTime, UNIX_EPOCH};

use bytes::Bytes;
use callboard::http::{SHORT_MAX, parse_request};
use futures_util::future::MaybeDone;
use http::header::{CONNECTION, CONTENT_LENGTH, DATE, TRAILER, TRANSFER_ENCODING};
use http::{Request, StatusCode};
use tokio::io::{AsyncRead, AsyncWrite, AsyncWriteExt as _, ReadBuf};
use tokio_util::sync::CancellationToken;

use crate::reply::Response;
use crate::response_body::ResponseBody;

/// What hyper reads in place of a request that is being answered already.
const STAND_IN: &[u8] = b"GET / HTTP/1.1\r\n\r\n";

/// Answers short requests of at most `bytes_max` until hyper has to go on. Returns what hyper must read first. If that begins
/// with a request that was begun here, its response is left in `begun`.
pub(crate) async fn serve<A: Future<Output = Response>>(
    stream: &mut (impl AsyncRead + AsyncWrite + Unpin),
    bytes_max: usize,
    answer: impl Fn(Request<Bytes>) -> A,
    mut begun: Pin<&mut MaybeDone<A>>,
    stop: &CancellationToken,
) -> io::Result<Bytes> {
    let mut stopped = pin!(stop.cancelled());
    // The next bytes of the client; none if it has closed or the node stops.
    let mut poll_bytes = |stream: &mut _, context: &mut Context<'_>| match poll_read(stream, context) {
        Poll::Pending => stopped.as_mut().poll(context).map(|()| Ok(Bytes::new())),
        read => read,
    };
    loop {
        let message = poll_fn(|context| poll_bytes(stream, context)).await?;
        let Some(request) = parse_request(&message).filter(|_| message.len() <= bytes_max) else { return Ok(message) };
        drop(message);
        begun.set(MaybeDone::Future(answer(request)));
        let interrupted = poll_fn(|context| match begun.as_mut().poll(context) {
            Poll::Ready(()) => Poll::Ready(Ok(None)),
            Poll::Pending => poll_bytes(stream, context).map_ok(Some),
        });
        if let Some(bytes) = interrupted.await? {
            return Ok([STAND_IN, &bytes].concat().into());
        }
        let response = begun.as_mut().output_mut().filter(|_| !stop.is_cancelled());
        let Some(encoded) = response.and_then(|response| encode(response)) else { return Ok(STAND_IN.into()) };
        drop(begun.as_mut().take_output());
        stream.write_all(&encoded).await?;
        stream.flush().await?;
    }
}

fn poll_read(stream: &mut (impl AsyncRead + Unpin), context: &mut Context<'_>) -> Poll<io::Result<Bytes>> {
    let mut buffer = [MaybeUninit::uninit(); SHORT_MAX];
    let mut buffer = ReadBuf::uninit(&mut buffer);
    ready!(Pin::new(stream).poll_read(context, &mut buffer))?;
    Poll::Ready(Ok(Bytes::copy_from_slice(buffer.filled())))
}

/// Encodes a response as hyper would, if it is short.
fn encode(response: &Response) -> Option<Vec<u8>> {
    let (ResponseBody::Whole(body), status) = (response.body(), response.status()) else { return None };
    let has_no_body = status.is_informational() || matches!(status, StatusCode::NO_CONTENT | StatusCode::NOT_MODIFIED);
    if body.len() > SHORT_MAX || has_no_body {
        return None;
    }
    let mut message = Vec::with_capacity(512 + body.len());
    for part in ["HTTP/1.1 ", status.as_str(), " ", status.canonical_reason()?, "\r\n"] {
        message.extend_from_slice(part.as_bytes());
    }
    for (name, value) in response.headers() {
        if matches!(*name, CONNECTION | CONTENT_LENGTH | DATE | TRAILER | TRANSFER_ENCODING) {
            return None;
        }
        for part in [name.as_str().as_bytes(), b": ", value.as_bytes(), b"\r\n"] {
            message.extend_from_slice(part);
        }
    }
    write!(message, "content-length: {}\r\ndate: ", body.len()).ok()?;
    push_date(&mut message);
    message.extend_from_slice(b"\r\n\r\n");
    message.extend_from_slice(body);
    Some(message)
}

fn push_date(message: &mut Vec<u8>) {
    thread_local! {
        /// A second since 1970, and its text.
        static LAST: RefCell<(Option<u64>, String)> = const { RefCell::new((None, String::new())) };
    }
    let now = SystemTime::now().max(UNIX_EPOCH);
    let second = now.duration_since(UNIX_EPOCH).ok().map(|since| since.as_secs());
    LAST.with_borrow_mut(|last| {
        if last.0 != second {
            *last = (second, httpdate::fmt_http_date(now));
        }
        message.extend_from_slice(last.1.as_bytes());
    });
}
