//! An endless response of lines, on a shared connection.

use std::sync::Arc;

use bytes::Bytes;
use http::HeaderMap;
use http_body_util::{BodyExt, Full};
use hyper::body::Incoming;

use super::api_request::ApiResponse;
use super::http2_detection::StreamSlot;
use super::servers::Server;
use crate::error::Error;
use crate::net::PooledConnection;

/// The response to a request to which a server may respond with a stream.
pub(crate) enum Followed {
    /// The server sent one complete response.
    Whole(ApiResponse),
    /// Lines follow.
    Lines(LineStream),
}

/// The lines of a response, as they arrive.
pub(crate) struct LineStream {
    pub(super) body: Incoming,
    pub(super) headers: HeaderMap,
    pub(super) server: Arc<Server>,
    pub(super) doing: String,
    /// The bytes that were received but not yet returned, and how many of them form whole lines.
    pub(super) arrived: Vec<u8>,
    pub(super) whole: usize,
    // The connection and the stream slot, which are released when the response is dropped.
    pub(super) _connection: PooledConnection<(u32, u32), Full<Bytes>>,
    pub(super) _slot: StreamSlot,
}

impl LineStream {
    /// Returns the value of a header.
    pub(crate) fn header(&self, name: &str) -> Option<&str> {
        self.headers.get(name)?.to_str().ok()
    }

    /// Waits for a line, and returns all that have arrived by then; none at the end. Dropping the
    /// future loses nothing.
    pub(crate) async fn lines(&mut self) -> Result<Option<Vec<u8>>, Error> {
        loop {
            let frame = tokio::select! {
                biased;
                frame = self.body.frame() => frame,
                () = std::future::ready(()), if self.whole > 0 => {
                    let rest = self.arrived.split_off(self.whole);
                    self.whole = 0;
                    return Ok(Some(std::mem::replace(&mut self.arrived, rest)));
                }
            };
            match frame {
                Some(Ok(frame)) => {
                    let Ok(data) = frame.into_data() else {
                        continue;
                    };
                    if let Some(end) = data.iter().rposition(|byte| *byte == b'\n') {
                        self.whole = self.arrived.len() + end + 1;
                    }
                    self.arrived.extend_from_slice(&data);
                }
                // The lines that are whole are returned first; the next call reports the end again.
                _ if self.whole > 0 => {
                    self.arrived.truncate(self.whole);
                    self.whole = 0;
                    return Ok(Some(std::mem::take(&mut self.arrived)));
                }
                None => return Ok(None),
                Some(Err(source)) => {
                    let doing = self.doing.clone();
                    let server = self.server.to_string();
                    return Err(Error::Unreachable {
                        doing,
                        server,
                        source: source.into(),
                    });
                }
            }
        }
    }
}
