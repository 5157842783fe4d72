//! Remembers the instances of one version whose last calls have all failed.
//!
//! Callers avoid such an instance and only try it now and then, so its failures vanish among the
//! good calls of the other instances.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use callboard_proto::api::traffic::{EndpointCalls, FailureCount};

use crate::crashes::InstanceKey;

/// From this many failures in a row on, an instance counts as failing.
const FAILURES_MIN: u64 = 2;
/// Callers try an ejected instance at least twice a minute. After this time, none needs it.
const UNTRIED: Duration = Duration::from_secs(120);

#[derive(Debug, Default)]
pub(crate) struct Failing(BTreeMap<InstanceKey, Streak>);

/// The failures of an instance since it last served any caller.
#[derive(Debug)]
pub(crate) struct Streak {
    pub(crate) began: Instant,
    pub(crate) failures: u64,
    /// How the last ones failed, if their caller says so.
    pub(crate) cause: Option<FailureCount>,
    reported: Instant,
}

impl Failing {
    /// Takes what a summary says about an instance.
    pub(crate) fn note(&mut self, key: &InstanceKey, row: &EndpointCalls, now: Instant) {
        let mut failures = row.errors.saturating_add(row.unanswered);
        let is_ejected = row.ejected.is_some();

        // A call that hangs has not failed yet, so only a time proves a good one. Earlier releases
        // report only a moving average.
        let is_timed = row.typical_us.is_some() || row.latency_us.is_some() && !is_ejected;
        if row.calls > failures && is_timed {
            self.0.remove(key);
            // Only an ejection tells that failures came after the good calls.
            failures = failures.min(if is_ejected { FAILURES_MIN } else { 0 });
        }
        if failures == 0 {
            return;
        }

        let streak = self.0.entry(key.clone()).or_insert(Streak {
            began: now,
            failures: 0,
            cause: None,
            reported: now,
        });
        streak.failures = streak.failures.saturating_add(failures);
        streak.cause = row.bad_calls.first().cloned();
        streak.reported = now;
    }

    /// Keeps the instances that the registry still offers to callers.
    pub(crate) fn retain(&mut self, is_offered: impl Fn(&InstanceKey) -> bool) {
        self.0.retain(|key, _| is_offered(key));
    }

    /// Forgets the instances that no caller tries any more.
    pub(crate) fn forget_untried(&mut self, now: Instant) {
        self.0.retain(|_, streak| now < streak.reported + UNTRIED);
    }

    pub(crate) fn instances(&self) -> impl Iterator<Item = (&InstanceKey, &Streak)> {
        self.0.iter().filter(|(_, it)| it.failures >= FAILURES_MIN)
    }
}
