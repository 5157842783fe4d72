//! How often a held key may be unreadable before its holder gives up, in addition to the TTL of the
//! session. Pure.
//!
//! Consul's clients give a lock up when its key cannot be read a number of times in a row, a second
//! apart. Here the pause is half a second to a second, so that holders do not all retry at the same
//! time. The session's TTL applies as well, so this never extends a hold. Used by locks and
//! semaphores.

use std::time::Duration;

use crate::retry::Backoff;
use crate::watch::BlockingQuerySettings;

/// The maximum pause between two failed reads, where failures are counted.
const PAUSE: Duration = Duration::from_secs(1);

/// Counts the failed reads of a held key in a row.
#[derive(Debug, Clone, Copy)]
pub(super) struct ReadFailures {
    failures: u32,
    // Any number is allowed when there is none.
    failures_max: Option<u32>,
}

impl ReadFailures {
    /// Builds a counter that allows this many failures in a row; none: any number, so that only the
    /// session's TTL counts.
    pub(super) fn new(failures_max: Option<u32>) -> Self {
        Self {
            failures: 0,
            failures_max,
        }
    }

    /// Returns the settings of the queries for the key: with Consul's pause between failures, where
    /// they are counted.
    pub(super) fn settings(&self, settings: BlockingQuerySettings) -> BlockingQuerySettings {
        match self.failures_max {
            Some(_) => BlockingQuerySettings {
                backoff: Backoff {
                    base: PAUSE,
                    max: PAUSE,
                },
                ..settings
            },
            None => settings,
        }
    }

    /// Records a successful read.
    pub(super) fn reset(&mut self) {
        self.failures = 0;
    }

    /// Records a failed read. Returns whether the holder may go on.
    pub(super) fn allow_another(&mut self) -> bool {
        self.failures = self.failures.saturating_add(1);
        self.failures_max.is_none_or(|max| self.failures <= max)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_limit_counts_failures_in_a_row() {
        let mut failures = ReadFailures::new(Some(2));
        assert!(failures.allow_another() && failures.allow_another());
        failures.reset();
        assert!(failures.allow_another() && failures.allow_another() && !failures.allow_another());
        assert!(!ReadFailures::new(Some(0)).allow_another());
        let mut unlimited = ReadFailures::new(None);
        assert!((0..1000).all(|_| unlimited.allow_another()));
    }
}
