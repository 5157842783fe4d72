//! When an instance has been critical for so long that it is deregistered. Pure.

use std::time::{Duration, Instant};

use callboard_proto::CheckStatus;
use callboard_proto::definition::REAP_AFTER_MIN;

/// How long the last instance of its kind is kept while the registry hears nothing from it. Consul
/// keeps a failed node as long.
const SILENCE_MAX: Duration = Duration::from_secs(72 * 60 * 60);

/// Remembers since when a check is critical, and when its instance must be deregistered.
#[derive(Debug, Clone)]
pub(crate) struct Reap {
    after: Duration,
    critical_since: Option<Instant>,
}

impl Reap {
    /// Starts with the status at `now`. Times below a minute are raised to a minute.
    pub(crate) fn new(after: Duration, status: CheckStatus, now: Instant) -> Reap {
        let mut reap = Reap {
            after: after.max(REAP_AFTER_MIN),
            critical_since: None,
        };
        reap.note(status, now);
        reap
    }

    /// Records the status at `now`; only a change starts or stops the time.
    pub(crate) fn note(&mut self, status: CheckStatus, now: Instant) {
        match status {
            CheckStatus::Critical => self.critical_since = self.critical_since.or(Some(now)),
            CheckStatus::Passing | CheckStatus::Warning => self.critical_since = None,
        }
    }

    /// Returns whether the check has been critical for longer than the limit.
    pub(crate) fn is_due(&self, now: Instant) -> bool {
        self.critical_since
            .is_some_and(|since| now.saturating_duration_since(since) > self.after)
    }

    /// The same for an instance that is only silent, and that callers have no substitute for.
    pub(crate) fn is_due_in_silence(&self, now: Instant) -> bool {
        now.checked_sub(SILENCE_MAX)
            .is_some_and(|earlier| self.is_due(earlier))
    }
}

#[cfg(test)]
mod tests {
    use CheckStatus::{Critical, Warning};

    use super::*;

    #[test]
    fn an_instance_is_reaped_when_it_stays_critical() {
        let start = Instant::now();
        let at = |seconds| start + Duration::from_secs(seconds);
        let mut reap = Reap::new(Duration::from_secs(10), Critical, start);
        assert!(
            !reap.is_due(at(60)),
            "ten seconds are raised to a minute, and a minute is not longer than it"
        );
        assert!(reap.is_due(at(61)));
        reap.note(Critical, at(50));
        assert!(
            reap.is_due(at(61)),
            "a second critical result does not restart the time"
        );
        reap.note(Warning, at(62));
        assert!(!reap.is_due(at(1000)));
        reap.note(Critical, at(1000));
        assert!(!reap.is_due(at(1060)));
        assert!(reap.is_due(at(1061)));
    }
}
