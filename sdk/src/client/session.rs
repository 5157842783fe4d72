//! Sessions: `/v1/session/…`, each request sent once. [`Client::session`] also renews the session.

use callboard_proto::api::query::{ReadOptions, escape};
use callboard_proto::api::session::{Session, SessionRequest};

use super::handle::Client;
use crate::error::Error;
use crate::registry::Read;

impl Client {
    /// Creates a session and returns its ID. It is not renewed.
    ///
    /// # Errors
    /// As for every request; [`Error::Status`] with 500 names what is wrong with the request. After
    /// [`Error::Unreachable`] or [`Error::Timeout`] a session may exist, which ends by its TTL.
    pub async fn session_create(&self, request: &SessionRequest) -> Result<String, Error> {
        self.api().session_create(request).await
    }

    /// Ends a session. Its keys are unlocked, or deleted if the session was created so. Succeeds
    /// for an unknown session.
    ///
    /// # Errors
    /// As for every request.
    pub async fn session_destroy(&self, id: &str) -> Result<(), Error> {
        self.api().session_destroy(id).await
    }

    /// Renews a session; none when it has ended.
    ///
    /// # Errors
    /// As for every request.
    pub async fn session_renew(&self, id: &str) -> Result<Option<Session>, Error> {
        self.api()
            .session_renew(id, None, self.api().request_timeout)
            .await
    }

    /// Returns a session; none when it does not exist.
    ///
    /// # Errors
    /// As for every request.
    pub async fn session_info(
        &self,
        id: &str,
        options: &ReadOptions,
    ) -> Result<Read<Option<Session>>, Error> {
        let read: Read<Vec<Session>> = self
            .api()
            .read(&format!("/v1/session/info/{}", escape(id)), options)
            .await?;
        Ok(Read {
            value: read.value.into_iter().next(),
            meta: read.meta,
        })
    }

    /// Returns all sessions.
    ///
    /// # Errors
    /// As for every request.
    pub async fn session_list(&self, options: &ReadOptions) -> Result<Read<Vec<Session>>, Error> {
        self.api().read("/v1/session/list", options).await
    }
}
