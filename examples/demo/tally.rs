//! Counts calls by instance and by kind of caller, and keeps the first failure messages.
//!
//! Written by `load`, read by `play` and `screen`.

use std::collections::BTreeMap;
use std::time::Instant;

use parking_lot::Mutex;

/// How many failure messages are kept.
const FAILURES_KEPT: usize = 10;

/// The kind of caller.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Way {
    /// The SDK, in this process.
    Sdk,
    /// A plain HTTP client, through the sidecar.
    Sidecar,
}

/// The counters, shared by all callers.
#[derive(Default)]
pub(crate) struct Tally {
    counts: Mutex<Counts>,
}

/// A copy of the counters.
#[derive(Debug, Clone, Default)]
pub(crate) struct Counts {
    /// The responses of each instance.
    pub(crate) instances: BTreeMap<String, Row>,
    /// The calls made, by kind of caller.
    pub(crate) made: [u64; 2],
    /// The failed calls, by kind of caller.
    pub(crate) failed: [u64; 2],
    /// The first failure messages.
    pub(crate) failures: Vec<String>,
}

/// The responses of one instance.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Row {
    /// The number of responses, by kind of caller.
    pub(crate) calls: [u64; 2],
    /// The first response, by kind of caller.
    pub(crate) first: [Option<Instant>; 2],
}

impl Tally {
    /// Counts a call: the instance that responded, or the reason of the failure.
    pub(crate) fn count(&self, way: Way, outcome: Result<String, String>) {
        let way_number = way as usize;
        let mut counts = self.counts.lock();
        counts.made[way_number] += 1;
        match outcome {
            Ok(instance) => {
                let row = counts.instances.entry(instance).or_default();
                row.calls[way_number] += 1;
                row.first[way_number].get_or_insert_with(Instant::now);
            }
            Err(why) => {
                counts.failed[way_number] += 1;
                if counts.failures.len() < FAILURES_KEPT {
                    counts.failures.push(format!("{way:?}: {why}"));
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
    /// The calls of both kinds.
    pub(crate) fn made_in_all(&self) -> u64 {
        self.made.iter().sum()
    }

    /// The failed calls of both kinds.
    pub(crate) fn failed_in_all(&self) -> u64 {
        self.failed.iter().sum()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_call_is_counted_once() {
        let tally = Tally::default();
        tally.count(Way::Sdk, Ok("a".into()));
        tally.count(Way::Sidecar, Ok("a".into()));
        for _ in 0..20 {
            tally.count(Way::Sidecar, Err("refused".into()));
        }
        let counts = tally.counts();
        assert_eq!((counts.made, counts.failed), ([1, 21], [0, 20]));
        assert_eq!(counts.instances["a"].calls, [1, 1]);
        assert_eq!(counts.failures.len(), FAILURES_KEPT);
    }
}
