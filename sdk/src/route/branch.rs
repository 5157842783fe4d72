//! One side of a split.

use super::change::HeaderChanges;

/// One share of the calls.
#[derive(Debug, Clone)]
pub(super) struct Branch {
    pub(super) weight: u64,
    pub(super) target: usize,
    // The changes of every splitter on the way, from the outermost one.
    pub(super) request: Vec<HeaderChanges>,
    pub(super) response: Vec<HeaderChanges>,
}
