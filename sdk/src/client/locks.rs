//! Locks, elections, semaphores and sessions of a client; see [`crate::lock`].

use super::handle::Client;
use crate::error::Error;
use crate::lock::{Election, Lock, Semaphore, Session, SessionSettings};

impl Client {
    /// Describes a lock on a key. Sends nothing yet.
    pub fn lock(&self, key: impl Into<String>) -> Lock {
        Lock::new(self.registry(), key.into())
    }

    /// Describes an election on a key. Sends nothing yet.
    pub fn election(&self, key: impl Into<String>) -> Election {
        Election::new(self.registry(), key.into())
    }

    /// Describes a semaphore with `limit` slots below a prefix. All clients that use it must give
    /// the same limit. Sends nothing yet.
    pub fn semaphore(&self, prefix: &str, limit: u32) -> Semaphore {
        Semaphore::new(self.registry(), prefix, limit)
    }

    /// Creates a session and renews it until its last handle is dropped.
    ///
    /// # Errors
    /// [`Error::Config`] for a TTL out of range, [`Error::Bound`] when too many sessions, keys and
    /// entries are followed, otherwise as every request. No session is renewed then.
    pub async fn session(&self, settings: &SessionSettings) -> Result<Session, Error> {
        Session::create(self.registry(), settings).await
    }
}
