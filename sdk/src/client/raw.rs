//! Requests to any route of the registry.

use std::time::Duration;

use bytes::Bytes;
use http::Method;

use super::handle::Client;
use crate::error::Error;
use crate::net::{Address, RequestBody};
use crate::registry::{ApiResponse, Idempotency, StreamedResponse};

/// Requests to routes that have no method, with the client's servers and token.
///
/// [`Client::raw`] returns it.
#[derive(Debug, Clone, Copy)]
#[must_use = "it does nothing until a method is called"]
pub struct RawApi<'a> {
    pub(super) client: &'a Client,
}

impl RawApi<'_> {
    /// Sends a request to the registry; `target` is a path with its query, sent as it is. The
    /// response may have any status. Only reads are sent to another server after a failure.
    ///
    /// # Errors
    /// When no complete response arrived.
    pub async fn request(
        self,
        method: Method,
        target: &str,
        body: impl Into<Bytes>,
    ) -> Result<ApiResponse, Error> {
        self.request_within(method, target, body, self.client.api().request_timeout)
            .await
    }

    /// Sends a request as [`Self::request`] with its own timeout, for blocking queries.
    ///
    /// # Errors
    /// When no complete response arrived in time.
    pub async fn request_within(
        self,
        method: Method,
        target: &str,
        body: impl Into<Bytes>,
        timeout: Duration,
    ) -> Result<ApiResponse, Error> {
        self.client
            .api()
            .transport
            .send(&method, target, &body.into(), Idempotency::Unsafe, timeout)
            .await
    }

    /// Sends a request as [`Self::request`] and reads the body of the response chunk by chunk,
    /// however long it takes and however large it is. The timeout applies to the response
    /// headers only.
    ///
    /// # Errors
    /// When the response headers did not arrive in time.
    pub async fn request_streamed(
        self,
        method: Method,
        target: &str,
        body: impl Into<Bytes>,
        timeout: Duration,
    ) -> Result<StreamedResponse, Error> {
        self.client
            .api()
            .transport
            .open(&method, target, &body.into(), timeout)
            .await
    }

    /// Sends a PUT request as [`Self::request_within`], with a body that is read while it is sent,
    /// such as a snapshot.
    ///
    /// # Errors
    /// When the body fails, or no complete response arrived in time.
    pub async fn upload(
        self,
        target: &str,
        body: impl RequestBody,
        timeout: Duration,
    ) -> Result<ApiResponse, Error> {
        self.client
            .api()
            .transport
            .upload(target, body, timeout)
            .await
    }
}

impl Client {
    /// Returns the configured servers of the registry.
    #[must_use]
    pub(crate) fn servers(&self) -> &[Address] {
        self.api().transport.servers()
    }

    /// Sends a request as [`RawApi::request_within`], with another token than the client's.
    ///
    /// # Errors
    /// When no complete response arrived in time.
    pub(crate) async fn request_as(
        &self,
        token: &str,
        method: Method,
        target: &str,
        body: Bytes,
        timeout: Duration,
    ) -> Result<ApiResponse, Error> {
        let token = super::base::secret("token", token)?;
        self.api()
            .transport
            .send_as(&token, &method, target, &body, timeout)
            .await
    }
}
