//! An endless response of lines, on a shared connection.

use std::sync::Arc;

use bytes::Bytes;
use http::{HeaderMap, Response};
use http_body_util::{BodyExt, Full};
use hyper::body::Incoming;

use super::api_request::{ApiRequest, ApiResponse};
use super::http2_detection::StreamSlot;
use super::servers::Server;
use crate::error::Error;
use crate::net::PooledConnection;

/// The response to a request to which a server may respond with a stream.
pub(crate) enum QueryResponse {
    /// The server sent one complete response.
    Complete(ApiResponse),
    /// Lines follow.
    Stream(LineStream),
}

/// The lines of a response, as they arrive.
pub(crate) struct LineStream {
    body: Incoming,
    headers: HeaderMap,
    pub(super) server: Arc<Server>,
    doing: String,
    /// The bytes that were received but not yet returned.
    buffer: Vec<u8>,
    /// How many bytes at the start of the buffer form complete lines.
    complete_bytes: usize,
    // The connection and the stream slot, which are released when the response is dropped.
    _connection: PooledConnection<(u32, u32), Full<Bytes>>,
    _slot: StreamSlot,
}

impl LineStream {
    pub(super) fn new(
        response: Response<Incoming>,
        server: Arc<Server>,
        request: &ApiRequest<'_>,
        connection: PooledConnection<(u32, u32), Full<Bytes>>,
        slot: StreamSlot,
    ) -> Self {
        let (head, body) = response.into_parts();
        Self {
            body,
            headers: head.headers,
            server,
            doing: request.doing(),
            buffer: Vec::new(),
            complete_bytes: 0,
            _connection: connection,
            _slot: slot,
        }
    }

    /// Returns the value of a header.
    pub(crate) fn header(&self, name: &str) -> Option<&str> {
        self.headers.get(name)?.to_str().ok()
    }

    /// Waits for a line, and returns all that have arrived by then; none at the end. Dropping the
    /// future loses nothing.
    pub(crate) async fn lines(&mut self) -> Result<Option<Vec<u8>>, Error> {
        loop {
            // Frames that have arrived are read first, so that their lines are returned together.
            let frame = tokio::select! {
                biased;
                frame = self.body.frame() => frame,
                () = std::future::ready(()), if self.complete_bytes > 0 => {
                    let partial_line = self.buffer.split_off(self.complete_bytes);
                    self.complete_bytes = 0;
                    return Ok(Some(std::mem::replace(&mut self.buffer, partial_line)));
                }
            };

            match frame {
                Some(Ok(frame)) => {
                    if let Ok(data) = frame.into_data() {
                        self.append(&data);
                    }
                }
                // The body has ended or broken. The complete lines are returned first; the next
                // call reports the end again.
                _ if self.complete_bytes > 0 => {
                    self.buffer.truncate(self.complete_bytes);
                    self.complete_bytes = 0;
                    return Ok(Some(std::mem::take(&mut self.buffer)));
                }
                None => return Ok(None),
                Some(Err(source)) => {
                    return Err(Error::Unreachable {
                        doing: self.doing.clone(),
                        server: self.server.to_string(),
                        source: source.into(),
                    });
                }
            }
        }
    }

    fn append(&mut self, data: &[u8]) {
        if let Some(last_newline) = data.iter().rposition(|byte| *byte == b'\n') {
            self.complete_bytes = self.buffer.len() + last_newline + 1;
        }
        self.buffer.extend_from_slice(data);
    }
}
