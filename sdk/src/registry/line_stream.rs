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
    /// Describes the request in errors.
    operation: String,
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
            operation: request.doing(),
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

    /// Reads the next batch of lines from a streamed response, such as the changes of a service.
    /// Waits for one complete line, and returns all that have arrived by then, with their newlines.
    /// Returns `None` at the end of the stream; an unfinished last line is discarded.
    ///
    /// Cancel safe: received bytes stay in `self.buffer`, so the caller may put a timeout around
    /// it.
    pub(crate) async fn lines(&mut self) -> Result<Option<Vec<u8>>, Error> {
        loop {
            // `biased` polls the body first. So the second branch runs only when no further frame
            // is ready, and lines that arrived together are returned together.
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
                // The body has ended or failed, but complete lines are buffered, so return those.
                // An error is dropped here: the next call polls the body again and reports how it
                // ended.
                _ if self.complete_bytes > 0 => {
                    self.buffer.truncate(self.complete_bytes);
                    self.complete_bytes = 0;
                    return Ok(Some(std::mem::take(&mut self.buffer)));
                }
                None => return Ok(None),
                Some(Err(source)) => {
                    return Err(Error::Unreachable {
                        doing: self.operation.clone(),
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
