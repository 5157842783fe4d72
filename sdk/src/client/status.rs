//! The cluster's servers: `/v1/status/…`.

use super::handle::Client;
use crate::error::Error;

/// The leader and the other servers of the cluster. [`Client::status`] returns it.
#[derive(Debug, Clone, Copy)]
#[must_use = "it does nothing until a method is called"]
pub struct StatusApi<'a> {
    pub(super) client: &'a Client,
}

impl StatusApi<'_> {
    /// Returns the address of the leader; empty when there is none.
    ///
    /// # Errors
    /// As for every request.
    pub async fn leader(self) -> Result<String, Error> {
        self.client.api().get("/v1/status/leader").await
    }

    /// Returns the addresses of the cluster's servers.
    ///
    /// # Errors
    /// As for every request.
    pub async fn peers(self) -> Result<Vec<String>, Error> {
        self.client.api().get("/v1/status/peers").await
    }
}
