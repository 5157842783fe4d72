//! An era is the range of terms between two recoveries.
//!
//! A survivor may have missed elections. A recovery therefore skips many terms, so that every entry
//! after it outranks every entry before it, and a server that starts late cannot win an election
//! with the old history.

use crate::types::Metrics;

/// The number of terms in an era.
const TERMS: u64 = 1_000_000;

/// The first term of the era after that of a term.
pub(crate) fn next(term: u64) -> u64 {
    (term / TERMS + 1).saturating_mul(TERMS)
}

/// Whether a node knows of a recovery, and has applied no entry from after it.
pub(crate) fn is_recovering(metrics: &Metrics) -> bool {
    metrics
        .last_applied
        .is_some_and(|last| next(last.leader_id.term) <= metrics.current_term)
}
