//! Leader election: a lock whose holder can be observed.
//!
//! A candidate campaigns by acquiring the lock, and observers watch the key. An observer may see a
//! leader that has just lost the lock. So a leader sends its token with its orders, and receivers
//! refuse those with a lower token.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use callboard_proto::api::kv::KvShown;

use super::fencing_token::FencingToken;
use super::mutex::{Lock, Locked, query_key};
use super::session::SessionSettings;
use crate::error::Error;
use crate::registry::RegistryHandle;
use crate::watch::{Update, WatchedValue, query_settings};

/// An election on a key.
#[derive(Debug, Clone)]
#[must_use]
pub struct Election {
    registry: RegistryHandle,
    lock: Lock,
}

/// The leader of an election.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Leader {
    /// The value with which the leader campaigned, such as its address.
    pub value: Bytes,
    /// The leader's session.
    pub session: String,
    /// The leader's token. Later leaders have higher ones.
    pub token: FencingToken,
}

/// The observed state of an election.
#[derive(Debug, Clone, Default)]
#[non_exhaustive]
pub struct Leadership {
    /// The leader; none between two leaders and while nothing is known. An outage of the registry
    /// does not change it.
    pub leader: Option<Leader>,
    /// Whether the registry has responded at all.
    pub is_known: bool,
    /// Why the registry does not respond at the moment.
    pub error: Option<Arc<Error>>,
}

impl Election {
    pub(crate) fn new(registry: RegistryHandle, key: String) -> Self {
        Self {
            lock: Lock::new(registry.clone(), key),
            registry,
        }
    }

    /// Sets the session settings of the candidate.
    pub fn session(mut self, settings: SessionSettings) -> Self {
        self.lock = self.lock.session(settings);
        self
    }

    /// Sets the TTL of the candidate's session: how long there is no leader after one has died.
    pub fn ttl(mut self, time: Duration) -> Self {
        self.lock = self.lock.ttl(time);
        self
    }

    /// Waits until this process is the leader. Observers see `value`. It leads until
    /// [`Locked::lost`] returns or the guard is released; releasing the guard resigns.
    ///
    /// # Errors
    /// As [`Lock::acquire`].
    pub async fn campaign(&self, value: impl Into<Bytes>) -> Result<Locked, Error> {
        self.lock.clone().value(value).acquire().await
    }

    /// Observes the leader.
    ///
    /// # Errors
    /// [`Error::Bound`] when too many keys, entries and sessions are followed, [`Error::Closed`]
    /// after a shutdown.
    pub fn observe(&self) -> Result<WatchedValue<Leadership>, Error> {
        let query = query_key(
            &self.registry,
            self.lock.key(),
            query_settings(&self.registry),
        );
        WatchedValue::start(
            &self.registry,
            self.lock.key(),
            query,
            Leadership::default(),
            next,
        )
    }
}

/// Applies an update of the election's key; returns the new state, if it differs.
fn next(current: &Arc<Leadership>, update: Update<Option<KvShown>>) -> Option<Leadership> {
    let is_failing = current.error.is_some();
    let error = match update {
        Update::Changed(row) => {
            let leader = row.as_ref().and_then(leader_of);
            let is_same = current.is_known && !is_failing && current.leader == leader;
            return (!is_same).then_some(Leadership {
                leader,
                is_known: true,
                error: None,
            });
        }
        // The first error of an outage stays until the next response.
        Update::Failed(error) if !is_failing => Some(Arc::new(error)),
        Update::Unchanged if is_failing => None,
        Update::Failed(_) | Update::Unchanged => return None,
    };

    // Neither the start nor the end of an outage changes the leader.
    Some(Leadership {
        error,
        ..Leadership::clone(current)
    })
}

/// Returns the holder of a key. A released key keeps its value, but has no session.
fn leader_of(row: &KvShown) -> Option<Leader> {
    if row.session.is_empty() {
        return None;
    }
    Some(Leader {
        value: row.bytes().unwrap_or_default().into(),
        session: row.session.to_string(),
        token: FencingToken::of(row),
    })
}
