//! Logs callers that were refused: each kind once a minute per address, so that no caller fills the
//! log.

use std::collections::HashMap;
use std::net::IpAddr;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use tracing::warn;

/// How long a further refusal of the same kind is not logged.
const QUIET: Duration = Duration::from_secs(60);
/// The maximum number of addresses and kinds that are remembered. When they are exceeded, all are
/// forgotten.
const REMEMBERED_MAX: usize = 1024;

/// When each kind of refusal was last logged, by address.
#[derive(Default)]
pub(crate) struct Refusals(Mutex<HashMap<(IpAddr, String), Instant>>);

impl Refusals {
    /// Logs a refusal, unless one of this kind was logged for the address within a minute.
    pub(crate) fn log(&self, from: IpAddr, kind: &str, reason: &str) {
        if self.is_due(from, kind, Instant::now()) {
            warn!(
                %from,
                reason,
                "refused a caller of the port between nodes; further ones are not logged for a \
                 minute"
            );
        }
    }

    /// Logs that another node refused a Raft message of this one, once a minute per address.
    pub(crate) fn log_by(&self, to: IpAddr, reason: &str) {
        if self.is_due(to, "refused", Instant::now()) {
            warn!(
                %to,
                reason,
                "another node refused a Raft message; further refusals are not logged for a minute"
            );
        }
    }

    fn is_due(&self, from: IpAddr, kind: &str, now: Instant) -> bool {
        let mut logged = self.0.lock();
        if logged.len() >= REMEMBERED_MAX {
            logged.clear();
        }
        let last = logged.get(&(from, kind.to_owned()));
        let due = last.is_none_or(|last| now.saturating_duration_since(*last) >= QUIET);
        if due {
            logged.insert((from, kind.to_owned()), now);
        }
        due
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_refusal_is_logged_once_a_minute_per_kind_and_address() {
        let refusals = Refusals::default();
        let now = Instant::now();
        let address = |last| IpAddr::from([10, 0, 0, last]);
        assert!(refusals.is_due(address(1), "403", now));
        assert!(!refusals.is_due(address(1), "403", now + Duration::from_secs(59)));
        assert!(refusals.is_due(address(1), "400", now));
        assert!(refusals.is_due(address(2), "403", now));
        assert!(refusals.is_due(address(1), "403", now + QUIET));
    }
}
