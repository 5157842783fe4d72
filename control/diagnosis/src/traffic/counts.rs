//! Whole numbers of calls, as a summary has them and as a problem states them.

/// Calls by outcome.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) struct Counts {
    begun: u64,
    /// The calls that did not succeed.
    pub(super) failed: u64,
    /// The failed calls that got no response.
    pub(super) unanswered: u64,
}

impl Counts {
    /// From the fields of a summary, whose errors do not include the unanswered calls.
    pub(super) fn new(calls: u64, errors: u64, unanswered: u64) -> Self {
        Self {
            begun: calls,
            failed: errors.saturating_add(unanswered),
            unanswered,
        }
    }

    /// A call may begin in one summary and fail in the next, so more can fail than begin.
    pub(super) fn calls(self) -> u64 {
        self.begun.max(self.failed)
    }
}
