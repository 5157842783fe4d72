//! Counters of the calls of one service, for metrics.
//!
//! A successful call costs three additions.

use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;

use http::StatusCode;

use crate::error::Reason;

/// Counts calls, retries and hedges.
#[derive(Debug, Default)]
#[repr(align(128))]
pub struct CallStats {
    calls: AtomicU64,
    answered: AtomicU64,
    /// HTTP responses by the first digit of their status.
    responses: [AtomicU64; 5],
    failed: [AtomicU64; Reason::ALL.len()],
    retries: AtomicU64,
    hedges: AtomicU64,
    hedges_won: AtomicU64,
    refused_by_budget: AtomicU64,
}

/// The counters of one service and policy.
#[derive(Debug, Clone)]
#[non_exhaustive]
pub struct ServiceCallStats {
    /// The called service.
    pub service: Arc<str>,
    /// The name of the load-balancing policy.
    pub policy: &'static str,
    /// The counters.
    pub stats: Arc<CallStats>,
}

/// The counters at one moment, each since the start. They are read one after the other.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct CallCounts {
    /// Started calls.
    pub calls: u64,
    /// Calls with a response, regardless of its status.
    pub answered: u64,
    /// Attempts after the first, without hedges.
    pub retries: u64,
    /// Requests sent to a second endpoint because the first took long.
    pub hedges: u64,
    /// Hedges that responded first.
    pub hedges_won: u64,
    /// Retries and hedges that the retry budget refused.
    pub refused_by_budget: u64,
    responses: [u64; 5],
    failed: [u64; Reason::ALL.len()],
}

impl CallCounts {
    /// Returns the numbers of HTTP responses with the status classes 1xx to 5xx. A gRPC call counts
    /// at its end: `OK` as 2xx, an error of the server as 5xx, and any other status as 4xx.
    #[must_use]
    pub fn responses(&self) -> [u64; 5] {
        self.responses
    }

    /// Returns the number of calls that failed for a reason.
    #[must_use]
    pub fn failed(&self, reason: Reason) -> u64 {
        self.failed[reason as usize]
    }

    /// Returns the number of failed calls.
    #[must_use]
    pub fn failures(&self) -> u64 {
        self.failed.iter().sum()
    }
}

impl CallStats {
    /// Reads the counters.
    #[must_use]
    pub fn counts(&self) -> CallCounts {
        CallCounts {
            calls: self.calls.load(Relaxed),
            answered: self.answered.load(Relaxed),
            retries: self.retries.load(Relaxed),
            hedges: self.hedges.load(Relaxed),
            hedges_won: self.hedges_won.load(Relaxed),
            refused_by_budget: self.refused_by_budget.load(Relaxed),
            responses: std::array::from_fn(|class| self.responses[class].load(Relaxed)),
            failed: std::array::from_fn(|position| self.failed[position].load(Relaxed)),
        }
    }

    pub(super) fn begin(&self) {
        self.calls.fetch_add(1, Relaxed);
    }

    /// Counts an HTTP response by the class of its status.
    pub(super) fn responded(&self, status: StatusCode) {
        // Higher statuses count as server errors (RFC 9110, section 15).
        let first_digit = usize::from(status.as_u16() / 100).min(5);
        self.responses[first_digit - 1].fetch_add(1, Relaxed);
    }

    pub(super) fn answered(&self) {
        self.answered.fetch_add(1, Relaxed);
    }

    #[cold]
    pub(super) fn failed(&self, reason: Reason) {
        self.failed[reason as usize].fetch_add(1, Relaxed);
    }

    #[cold]
    pub(super) fn retried(&self) {
        self.retries.fetch_add(1, Relaxed);
    }

    #[cold]
    pub(super) fn hedged(&self) {
        self.hedges.fetch_add(1, Relaxed);
    }

    #[cold]
    pub(super) fn hedge_won(&self) {
        self.hedges_won.fetch_add(1, Relaxed);
    }

    #[cold]
    pub(super) fn budget_refused(&self) {
        self.refused_by_budget.fetch_add(1, Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_reason_has_its_counter() {
        let stats = CallStats::default();
        for (times, reason) in Reason::ALL.into_iter().enumerate() {
            assert_eq!(reason as usize, times, "the reasons are listed in order");
            for _ in 0..times {
                stats.failed(reason);
            }
        }
        let counts = stats.counts();
        assert_eq!(counts.failed(Reason::Deadline), 5);
        assert_eq!(counts.failures(), (0..8).sum::<u64>());
    }
}
