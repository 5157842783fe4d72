//! Detects whether a server supports HTTP/2 in clear text, and how many streams it allows per
//! connection.
//!
//! The client preface (RFC 9113, section 3.4) is sent once on a separate connection. A server that
//! responds with a SETTINGS frame supports HTTP/2; one that responds with anything else, closes the
//! connection or stays silent does not. No request is involved. Used by `transport`.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};

/// The preface and the empty SETTINGS frame that must follow it (RFC 9113, sections 3.4 and 6.5).
const PREFACE: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\x00\x00\x00\x04\x00\x00\x00\x00\x00";
/// The type of a SETTINGS frame, its flag for an acknowledgement, and the size of one setting.
const SETTINGS: u8 = 4;
const ACK: u8 = 1;
const SETTING_BYTES: usize = 6;
/// SETTINGS_MAX_CONCURRENT_STREAMS (RFC 9113, section 6.5.2).
const STREAMS: u16 = 3;
/// Maximum frame size before another is negotiated (RFC 9113, section 4.2).
const FRAME_MAX: usize = 16_384;
/// The time allowed for the first frame.
const FIRST_FRAME_TIMEOUT: Duration = Duration::from_secs(1);
/// Streams per connection when the server states no limit.
const STREAMS_DEFAULT: u32 = 1000;

/// What a server supports.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum ServerProtocol {
    /// HTTP/1.1 only.
    Http1,
    /// HTTP/1.1 and HTTP/2.
    Http2 {
        /// Maximum number of concurrent streams on one connection, at least one.
        streams: u32,
    },
}

/// Detects the protocol on a new connection.
pub(super) async fn detect_protocol(
    mut stream: impl AsyncRead + AsyncWrite + Unpin,
) -> ServerProtocol {
    match tokio::time::timeout(FIRST_FRAME_TIMEOUT, first_frame(&mut stream)).await {
        Ok(Ok(Some(streams))) if streams > 0 => ServerProtocol::Http2 { streams },
        _ => ServerProtocol::Http1,
    }
}

/// Returns how many streams the server allows; none when its first bytes are not a SETTINGS frame.
async fn first_frame(
    stream: &mut (impl AsyncRead + AsyncWrite + Unpin),
) -> io::Result<Option<u32>> {
    stream.write_all(PREFACE).await?;
    stream.flush().await?;

    // The frame header of RFC 9113, section 4.1.
    let mut head = [0; 9];
    stream.read_exact(&mut head).await?;
    let [high, middle, low, frame_type, flags, stream_id @ ..] = head;
    let length = u32::from_be_bytes([0, high, middle, low]) as usize;
    let is_settings = frame_type == SETTINGS && flags & ACK == 0 && stream_id == [0; 4];
    if !is_settings || length > FRAME_MAX || !length.is_multiple_of(SETTING_BYTES) {
        return Ok(None);
    }

    let mut settings = vec![0; length];
    stream.read_exact(&mut settings).await?;

    // A setting is an identifier of two bytes and a value of four. The last occurrence counts.
    let mut streams = STREAMS_DEFAULT;
    for &[high, low, value @ ..] in settings.as_chunks::<SETTING_BYTES>().0 {
        if u16::from_be_bytes([high, low]) == STREAMS {
            streams = u32::from_be_bytes(value).min(STREAMS_DEFAULT);
        }
    }
    Ok(Some(streams))
}

/// Counts the streams on each connection to one server, so that no blocking query is queued behind
/// others.
#[derive(Debug, Default)]
pub(super) struct StreamSlots {
    // By number of the connection.
    held: Vec<u32>,
}

impl StreamSlots {
    /// Reserves a stream on the first connection with a free one; returns the connection's number.
    pub(super) fn take(&mut self, streams: u32) -> u32 {
        let free = self.held.iter().position(|held| *held < streams);
        let connection = free.unwrap_or_else(|| {
            self.held.push(0);
            self.held.len() - 1
        });
        self.held[connection] += 1;
        connection as u32
    }

    /// Releases a stream.
    pub(super) fn release(&mut self, connection: u32) {
        if let Some(held) = self.held.get_mut(connection as usize) {
            *held = held.saturating_sub(1);
        }
    }
}

/// One stream on a shared HTTP/2 connection, until it is dropped.
pub(super) struct StreamSlot {
    slots: Arc<Mutex<StreamSlots>>,
    connection: u32,
}

impl StreamSlot {
    pub(super) fn take(slots: &Arc<Mutex<StreamSlots>>, streams: u32) -> Self {
        Self {
            connection: slots.lock().take(streams),
            slots: Arc::clone(slots),
        }
    }

    /// Returns the number of the connection.
    pub(super) fn connection(&self) -> u32 {
        self.connection
    }
}

impl Drop for StreamSlot {
    fn drop(&mut self) {
        self.slots.lock().release(self.connection);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    async fn detected(response: &[u8]) -> ServerProtocol {
        let (ours, mut theirs) = tokio::io::duplex(1024);
        let asked = tokio::spawn(detect_protocol(ours));
        let mut hello = vec![0; PREFACE.len()];
        theirs.read_exact(&mut hello).await.unwrap();
        assert_eq!(hello, PREFACE);
        theirs.write_all(response).await.unwrap();
        if !response.is_empty() {
            drop(theirs);
        }
        asked.await.unwrap()
    }

    #[tokio::test(start_paused = true)]
    async fn only_a_settings_frame_means_http2() {
        let frame =
            |settings: &[u8]| [&[0, 0, settings.len() as u8, 4, 0, 0, 0, 0, 0], settings].concat();
        assert_eq!(
            detected(&frame(&[])).await,
            ServerProtocol::Http2 {
                streams: STREAMS_DEFAULT
            }
        );
        let bounded = frame(&[0, 4, 0, 1, 0, 0, 0, 3, 0, 0, 0, 200]);
        assert_eq!(
            detected(&bounded).await,
            ServerProtocol::Http2 { streams: 200 }
        );
        assert_eq!(
            detected(&frame(&[0, 3, 0, 0, 0, 0])).await,
            ServerProtocol::Http1,
            "no stream is allowed"
        );
        assert_eq!(
            detected(&bounded[..12]).await,
            ServerProtocol::Http1,
            "cut short"
        );
        assert_eq!(
            detected(b"HTTP/1.1 400 Bad Request\r\n\r\n").await,
            ServerProtocol::Http1
        );
        assert_eq!(
            detected(&[0, 0, 0, 4, 1, 0, 0, 0, 0]).await,
            ServerProtocol::Http1,
            "an acknowledgement is not the server's first SETTINGS frame"
        );
        assert_eq!(detected(b"").await, ServerProtocol::Http1, "silence");
    }

    #[test]
    fn a_full_connection_is_followed_by_a_new_one() {
        let mut stream_slots = StreamSlots::default();
        assert_eq!([0; 5].map(|_| stream_slots.take(2)), [0, 0, 1, 1, 2]);
        stream_slots.release(0);
        assert_eq!(stream_slots.take(2), 0);
    }

    #[tokio::test]
    async fn real_servers_are_detected() {
        use hyper_util::rt::{TokioExecutor, TokioIo};
        let service = || {
            hyper::service::service_fn(|_| async {
                Ok::<_, std::io::Error>(http::Response::new(
                    http_body_util::Full::<bytes::Bytes>::default(),
                ))
            })
        };
        let (ours, theirs) = tokio::io::duplex(4096);
        tokio::spawn(
            hyper::server::conn::http1::Builder::new()
                .serve_connection(TokioIo::new(theirs), service()),
        );
        assert_eq!(detect_protocol(ours).await, ServerProtocol::Http1);
        let (ours, theirs) = tokio::io::duplex(4096);
        let mut http2 = hyper::server::conn::http2::Builder::new(TokioExecutor::new());
        http2.max_concurrent_streams(77);
        tokio::spawn(http2.serve_connection(TokioIo::new(theirs), service()));
        assert_eq!(
            detect_protocol(ours).await,
            ServerProtocol::Http2 { streams: 77 }
        );
    }
}
