//! The calls to one route in one period. Counting a call allocates nothing. Pure.

use callboard_proto::api::traffic::{BOUNDS_US, RouteCalls, latencies};

use super::ended_call::EndedCall;
use crate::endpoint::failure::{Class, Failure};

#[derive(Debug)]
pub(super) struct RouteRow {
    counts: RouteCalls,
    latencies: [u32; latencies::BUCKETS],
    pub(super) good: GoodTimes,
}

/// The times of the responses that are no errors.
#[derive(Debug, Default)]
pub(super) struct GoodTimes {
    pub(super) calls: u64,
    sum_us: u64,
    sum_of_logarithms: f64,
}

impl Default for RouteRow {
    fn default() -> Self {
        Self {
            counts: RouteCalls::default(),
            latencies: [0; latencies::BUCKETS],
            good: GoodTimes::default(),
        }
    }
}

impl RouteRow {
    /// Adds a call. Of one that was logged before, only the failure is new.
    pub(super) fn count(&mut self, call: &EndedCall) {
        let counts = &mut self.counts;
        match (call.cause(), call.failure.and_then(Failure::class)) {
            (Some(cause), _) if cause.is_unanswered() => counts.unanswered += 1,
            (Some(_), _) => counts.errors += 1,
            (None, Some(Class::Forbidden)) => counts.forbidden += 1,
            (None, Some(Class::NotFound)) => counts.not_found += 1,
            (None, Some(Class::Invalid | Class::Throttled)) => counts.invalid += 1,
            (None, _) if call.record.status.is_some() => self.good.add(call.record.took_us),
            (None, _) => {}
        }
        if call.record.is_logged {
            return;
        }

        counts.calls += 1;
        if call.record.status.is_some() {
            let took_us = call.record.took_us;
            counts.durations[BOUNDS_US.partition_point(|bound| *bound < took_us.into())] += 1;
            self.latencies[usize::from(latencies::bucket(took_us))] += 1;
        }
    }

    pub(super) fn add(&mut self, other: &RouteRow) {
        self.counts.add(&other.counts);
        for (sum, calls) in self.latencies.iter_mut().zip(other.latencies) {
            *sum += calls;
        }
        self.good.merge(&other.good);
    }

    /// Returns it as a summary has it, without the text of its route.
    pub(super) fn finish(self) -> RouteCalls {
        let mut row = self.counts;
        row.typical_us = self.good.geometric_mean_us();
        row.latencies = (0..)
            .zip(self.latencies)
            .filter(|(_, calls)| *calls > 0)
            .collect();
        row
    }
}

impl GoodTimes {
    pub(super) fn add(&mut self, took_us: u32) {
        self.calls += 1;
        self.sum_us += u64::from(took_us);
        self.sum_of_logarithms += f64::from((took_us.max(1) as f32).log2());
    }

    pub(super) fn merge(&mut self, other: &GoodTimes) {
        self.calls += other.calls;
        self.sum_us += other.sum_us;
        self.sum_of_logarithms += other.sum_of_logarithms;
    }

    pub(super) fn mean_us(&self) -> Option<u32> {
        self.sum_us.checked_div(self.calls).map(|mean| mean as u32)
    }

    pub(super) fn geometric_mean_us(&self) -> Option<u32> {
        (self.calls > 0).then(|| (self.sum_of_logarithms / self.calls as f64).exp2().round() as u32)
    }
}
