//! Counts calls by instance and by kind of caller, and keeps the first failure messages.
//!
//! Written by `load`, read by `scenario` and `screen`.

use std::collections::BTreeMap;
use std::time::Instant;

use parking_lot::Mutex;

use crate::Error;
use crate::caller_kind::{CallerKind, PerCaller};

/// How many failure messages are kept.
const FAILURES_KEPT: usize = 10;

/// The counters, shared by all callers.
#[derive(Default)]
pub(crate) struct Tally {
    counts: Mutex<Counts>,
}

/// A copy of the counters.
#[derive(Debug, Clone, Default)]
pub(crate) struct Counts {
    /// The responses of each instance.
    pub(crate) instances: BTreeMap<String, Responses>,
    pub(crate) made: PerCaller<u64>,
    pub(crate) failed: PerCaller<u64>,
    /// The first failure messages.
    pub(crate) failures: Vec<String>,
}

/// The successful responses of one instance.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Responses {
    pub(crate) calls: PerCaller<u64>,
    /// When the first one arrived.
    pub(crate) first: PerCaller<Option<Instant>>,
}

impl Tally {
    /// Counts a call: the instance that responded, or the reason of the failure.
    pub(crate) fn count(&self, kind: CallerKind, outcome: Result<String, Error>) {
        let mut counts = self.counts.lock();
        counts.made[kind] += 1;

        match outcome {
            Ok(instance) => {
                let responses = counts.instances.entry(instance).or_default();
                responses.calls[kind] += 1;
                responses.first[kind].get_or_insert_with(Instant::now);
            }
            Err(error) => {
                counts.failed[kind] += 1;
                if counts.failures.len() < FAILURES_KEPT {
                    counts.failures.push(format!("{kind:?}: {error}"));
                }
            }
        }
    }

    /// Returns the counts so far.
    pub(crate) fn counts(&self) -> Counts {
        self.counts.lock().clone()
    }
}

impl Counts {
    pub(crate) fn responses_of(&self, instance: &str) -> Responses {
        self.instances.get(instance).copied().unwrap_or_default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_call_is_counted_once() {
        let tally = Tally::default();
        tally.count(CallerKind::Sdk, Ok("a".into()));
        tally.count(CallerKind::Sidecar, Ok("a".into()));
        for _ in 0..20 {
            tally.count(CallerKind::Sidecar, Err("refused".into()));
        }
        let counts = tally.counts();
        let per_caller = |sdk, sidecar| PerCaller { sdk, sidecar };
        assert_eq!(counts.made, per_caller(1, 21));
        assert_eq!(counts.failed, per_caller(0, 20));
        assert_eq!(counts.instances["a"].calls, per_caller(1, 1));
        assert_eq!(counts.failures.len(), FAILURES_KEPT);
    }
}
