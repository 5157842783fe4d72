//! How many calls to an endpoint succeeded and failed in one interval: the input of outlier detection.

/// The calls with an outcome in one interval.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Tally {
    /// Calls that succeeded.
    pub successes: u32,
    /// Calls that failed or were overdue, refused connections included.
    pub failures: u32,
}

impl Tally {
    /// Returns the number of calls.
    #[must_use]
    pub fn total(self) -> u64 {
        u64::from(self.successes) + u64::from(self.failures)
    }
}
