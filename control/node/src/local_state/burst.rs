//! A burst of new services on a single server, which are stored together after their clients were answered.
//!
//! The registry of a single server is in the same data folder, so an acknowledged registration is on this disk already. One
//! attempt in the journal stands for the whole burst: if the server is killed or loses power, its next start takes over the
//! services that the registry has got since. Pure.

use std::time::{Duration, Instant};

use super::entry::{Key, Writer};

/// Two registrations within this time begin a burst.
pub(super) const BEGIN_WITHIN: Duration = Duration::from_millis(20);
/// How often the services of a burst are stored. So long a pause ends it.
pub(super) const STORE_INTERVAL: Duration = Duration::from_millis(100);

/// Whether there is a burst.
#[derive(Debug, Default)]
pub(super) enum Burst {
    /// There is none.
    #[default]
    None,
    /// There is none, but a new service was registered at this time.
    Possible(Instant),
    /// Its attempt is being stored.
    Beginning,
    /// Its attempt is on disk.
    Open {
        /// Whose registrations may join; none after a failure.
        writer: Option<Writer>,
        /// The registrations that have joined and not ended.
        running: usize,
        unstored: Vec<Key>,
    },
}

/// What a registration of a new service has to do.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Admission {
    /// Store itself.
    Alone,
    /// The same, and start the task of a burst.
    Begin,
    /// Call [`Burst::leave`] at its end.
    Joined,
}

impl Burst {
    pub(super) fn admit(&mut self, by: &Writer, now: Instant) -> Admission {
        match self {
            Burst::Possible(last) if now.duration_since(*last) < BEGIN_WITHIN => {
                *self = Burst::Beginning;
                Admission::Begin
            }
            Burst::None | Burst::Possible(_) => {
                *self = Burst::Possible(now);
                Admission::Alone
            }
            Burst::Open { writer: Some(writer), running, .. } if writer == by => {
                *running += 1;
                Admission::Joined
            }
            Burst::Beginning | Burst::Open { .. } => Admission::Alone,
        }
    }

    /// Ends a registration that has joined.
    pub(super) fn leave(&mut self) {
        if let Burst::Open { running, .. } = self {
            *running -= 1;
        }
    }

    /// Adds entries that are still to be stored.
    pub(super) fn add(&mut self, keys: Vec<Key>) {
        if let Burst::Open { unstored, .. } = self {
            unstored.extend(keys);
        }
    }

    /// Takes back entries that could not be stored, and admits no more.
    pub(super) fn fail(&mut self, keys: Vec<Key>) {
        if let Burst::Open { writer, .. } = self {
            *writer = None;
        }
        self.add(keys);
    }

    /// Takes the entries to store; none if the burst ends.
    pub(super) fn take(&mut self) -> Option<Vec<Key>> {
        match self {
            Burst::Open { running, unstored, .. } if *running > 0 || !unstored.is_empty() => {
                Some(std::mem::take(unstored))
            }
            _ => {
                *self = Burst::None;
                None
            }
        }
    }
}
