//! Sessions: `/v1/session/…`, and sessions that renew themselves.

use callboard_proto::api::query::{ReadOptions, escape};
use callboard_proto::api::session::{Session, SessionRequest};

use super::handle::Client;
use crate::error::Error;
use crate::lock::{self, SessionSettings};
use crate::registry::Read;

/// Sessions, for programs that build their own locks. [`Client::lock`] needs none of this.
///
/// [`Client::sessions`] returns it.
#[derive(Debug, Clone, Copy)]
#[must_use = "it does nothing until a method is called"]
pub struct SessionApi<'a> {
    pub(super) client: &'a Client,
}

impl SessionApi<'_> {
    /// Creates a session and renews it until its last handle is dropped.
    ///
    /// # Errors
    /// [`Error::Config`] for a TTL out of range, [`Error::Bound`] when too many sessions, keys and
    /// entries are followed, otherwise as every request. No session is renewed then.
    pub async fn start(self, settings: &SessionSettings) -> Result<lock::Session, Error> {
        lock::Session::create(self.client.registry(), settings).await
    }

    /// Creates a session and returns its ID. It is not renewed.
    ///
    /// # Errors
    /// As for every request; [`Error::Status`] with 500 names what is wrong with the request. After
    /// [`Error::Unreachable`] or [`Error::Timeout`] a session may exist, which ends by its TTL.
    pub async fn create(self, request: &SessionRequest) -> Result<String, Error> {
        self.client.api().session_create(request).await
    }

    /// Ends a session. Its keys are unlocked, or deleted if the session was created so. Succeeds
    /// for an unknown session.
    ///
    /// # Errors
    /// As for every request.
    pub async fn destroy(self, id: &str) -> Result<(), Error> {
        self.client.api().session_destroy(id).await
    }

    /// Renews a session; none when it has ended.
    ///
    /// # Errors
    /// As for every request.
    pub async fn renew(self, id: &str) -> Result<Option<Session>, Error> {
        self.client
            .api()
            .session_renew(id, None, self.client.api().request_timeout)
            .await
    }

    /// Returns a session; none when it does not exist.
    ///
    /// # Errors
    /// As for every request.
    pub async fn info(
        self,
        id: &str,
        options: &ReadOptions,
    ) -> Result<Read<Option<Session>>, Error> {
        let read: Read<Vec<Session>> = self
            .client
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
    pub async fn list(self, options: &ReadOptions) -> Result<Read<Vec<Session>>, Error> {
        self.client.api().read("/v1/session/list", options).await
    }
}
