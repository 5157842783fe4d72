//! A response whose body is read chunk by chunk, because it is long or has no end.
//!
//! Opened by `streaming`. The caller may stop reading at any time, which closes the connection.

use bytes::Bytes;
use http::{HeaderMap, StatusCode};
use http_body_util::{BodyExt, Full, Limited};
use hyper::body::Incoming;

use super::api_request::ApiResponse;
use crate::error::Error;
use crate::net::PooledConnection;

/// Maximum size of a body that [`StreamedResponse::whole`] reads, in bytes.
const WHOLE_MAX: usize = 1 << 20;

/// A response whose headers have arrived.
#[derive(Debug)]
pub struct StreamedResponse {
    /// The status.
    pub status: StatusCode,
    /// The headers.
    pub headers: HeaderMap,
    /// The server that responded.
    pub server: String,
    pub(super) doing: String,
    pub(super) body: Incoming,
    // Keeps the connection open while the body is read.
    pub(super) _connection: PooledConnection<u32, Full<Bytes>>,
}

impl StreamedResponse {
    /// Returns the next chunk of the body, none at its end. Dropping the future loses no data.
    ///
    /// # Errors
    /// [`Error::Unreachable`] when the connection broke; the body is incomplete then.
    pub async fn piece(&mut self) -> Result<Option<Bytes>, Error> {
        while let Some(frame) = self.body.frame().await {
            let frame = frame.map_err(|source| Error::Unreachable {
                doing: self.doing.clone(),
                server: self.server.clone(),
                source: source.into(),
            })?;
            if let Ok(data) = frame.into_data() {
                return Ok(Some(data));
            }
        }
        Ok(None)
    }

    /// Reads the rest of a short body, such as the text of an error.
    ///
    /// # Errors
    /// [`Error::Unreachable`] when the connection broke, or the body is longer than 1 MiB.
    pub async fn whole(self) -> Result<ApiResponse, Error> {
        let server = self.server;
        let body = match Limited::new(self.body, WHOLE_MAX).collect().await {
            Ok(collected) => collected.to_bytes(),
            Err(source) => {
                return Err(Error::Unreachable {
                    doing: self.doing,
                    server,
                    source,
                });
            }
        };

        Ok(ApiResponse {
            status: self.status,
            headers: self.headers,
            body,
            server,
            fresh: true,
        })
    }
}
