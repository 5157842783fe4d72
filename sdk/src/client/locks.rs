//! Locks, elections and semaphores of a client; see [`crate::lock`].

use super::handle::Client;
use crate::lock::{Election, Lock, Semaphore};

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
}
