//! What one client has seen on one side. It travels from the clients' process to the test as JSON.

use std::collections::BTreeMap;

use serde_json::{Value, json};

/// The reason of a call whose client has run out of patience.
pub(super) const TIMED_OUT: &str = "timed out";

#[derive(Debug, Default)]
pub(super) struct Tally {
    /// Calls that succeeded. On a held connection: messages or queries.
    pub(super) good: usize,
    /// The failed calls or cut connections, by their reason.
    pub(super) failures: BTreeMap<String, usize>,
    /// The longest time without a success. Held connections have one each, and the worst counts.
    pub(super) longest_gap_ms: u64,
    /// The time of the quickest success, which other work on the machine changes least.
    pub(super) quickest_ms: Option<u64>,
}

impl Tally {
    pub(super) fn fail(&mut self, reason: String) {
        *self.failures.entry(reason).or_default() += 1;
    }

    /// Records successes at these times, of a client that was active from `from_ms` to `until_ms`.
    pub(super) fn succeed(&mut self, mut times_ms: Vec<u64>, from_ms: u64, until_ms: u64) {
        self.good += times_ms.len();

        times_ms.extend([from_ms, until_ms]);
        times_ms.sort_unstable();
        for pair in times_ms.windows(2) {
            self.longest_gap_ms = self.longest_gap_ms.max(pair[1] - pair[0]);
        }
    }

    pub(super) fn failed(&self) -> usize {
        self.failures.values().sum()
    }

    pub(super) fn timed_out(&self) -> usize {
        self.failures.get(TIMED_OUT).copied().unwrap_or(0)
    }

    pub(super) fn to_json(&self) -> Value {
        json!([
            self.good,
            self.failures,
            self.longest_gap_ms,
            self.quickest_ms
        ])
    }

    pub(super) fn from_json(value: &Value) -> Self {
        let (good, failures, longest_gap_ms, quickest_ms) =
            serde_json::from_value(value.clone()).unwrap();
        Self {
            good,
            failures,
            longest_gap_ms,
            quickest_ms,
        }
    }
}
