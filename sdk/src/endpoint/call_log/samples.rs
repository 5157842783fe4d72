//! Keeps the last failed and the slowest calls of a period.

use std::cmp::Reverse;

use super::ended_call::EndedCall;

/// The maximum number of failed calls that are kept.
const FAILED_MAX: usize = 6;
/// The maximum number of other calls that are kept.
const SLOW_MAX: usize = 4;

#[derive(Debug, Default)]
pub(super) struct Samples {
    failed: Vec<EndedCall>,
    slow: Vec<EndedCall>,
}

impl Samples {
    pub(super) fn add(&mut self, call: &EndedCall) {
        if call.is_failed {
            self.add_failed(call);
        } else if call.record.status.is_some() {
            self.add_slow(call);
        }
    }

    /// Takes the samples, the most telling first: the newest failure, the slowest call, and so on
    /// in turns.
    pub(super) fn take(&mut self) -> Vec<EndedCall> {
        self.failed.sort_by_key(|call| Reverse(call.ended_ms));
        self.slow.sort_by_key(|call| Reverse(call.record.took_us));

        let failed = self.failed.drain(..).enumerate();
        let mut ranked: Vec<_> = failed.chain(self.slow.drain(..).enumerate()).collect();
        ranked.sort_by_key(|(rank, _)| *rank);
        ranked.into_iter().map(|(_, call)| call).collect()
    }

    fn add_failed(&mut self, call: &EndedCall) {
        if self.failed.len() < FAILED_MAX {
            self.failed.push(*call);
            return;
        }

        // A frequent failure replaces its own kind first, so that it does not hide a rare one.
        let is_other_kind = |kept: &EndedCall| {
            kept.failure != call.failure || kept.record.route != call.record.route
        };
        let kept = self.failed.iter_mut();
        if let Some(oldest) = kept.min_by_key(|kept| (is_other_kind(kept), kept.ended_ms)) {
            *oldest = *call;
        }
    }

    fn add_slow(&mut self, call: &EndedCall) {
        if self.slow.len() < SLOW_MAX {
            self.slow.push(*call);
            return;
        }

        let fastest = self.slow.iter_mut().min_by_key(|kept| kept.record.took_us);
        if let Some(fastest) = fastest.filter(|kept| kept.record.took_us < call.record.took_us) {
            *fastest = *call;
        }
    }
}
