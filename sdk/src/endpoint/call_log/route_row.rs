//! The calls to one route in one period. Counting a call allocates nothing. Pure.

use callboard_proto::api::traffic::{BOUNDS_US, RouteCalls, latencies};

use super::ended_call::EndedCall;
use crate::endpoint::failure::{Class, Failure};

#[derive(Debug, Default)]
pub(super) struct RouteRow {
    counts: RouteCalls,
    pub(super) good: GoodTimes,
    bad: Buckets,
}

/// Responses by their time.
#[derive(Debug, Clone)]
pub(super) struct Buckets([u32; latencies::BUCKETS]);

/// The times of the responses that are no errors.
#[derive(Debug, Default)]
pub(super) struct GoodTimes {
    pub(super) calls: u64,
    sum_us: u64,
    sum_of_logarithms: f64,
    pub(super) buckets: Buckets,
}

impl RouteRow {
    /// Adds a call. Of one that was logged before, only the failure is new.
    pub(super) fn count(&mut self, call: &EndedCall) {
        let counts = &mut self.counts;
        let mut is_good = false;
        match (call.cause(), call.failure.and_then(Failure::class)) {
            (Some(cause), _) if cause.is_unanswered() => counts.unanswered += 1,
            (Some(_), _) => counts.errors += 1,
            (None, Some(Class::Forbidden)) => counts.forbidden += 1,
            (None, Some(Class::NotFound)) => counts.not_found += 1,
            (None, Some(Class::Invalid | Class::Throttled)) => counts.invalid += 1,
            (None, _) => is_good = true,
        }
        counts.cancelled += u64::from(call.cause() == Some(Failure::Cancelled));
        if call.record.is_logged {
            return;
        }

        counts.calls += 1;
        if call.record.status.is_none() {
            return;
        }
        let took_us = call.record.waited_us();
        counts.durations[BOUNDS_US.partition_point(|bound| *bound < took_us.into())] += 1;
        if is_good {
            counts.redirected += u64::from(call.record.is_redirected);
            self.good.add(took_us);
        } else {
            self.bad.add(took_us);
        }
    }

    pub(super) fn add(&mut self, other: &RouteRow) {
        self.counts.add(&other.counts);
        self.good.merge(&other.good);
        self.bad.merge(&other.bad);
    }

    /// Returns it as a summary has it, without the text of its route.
    pub(super) fn finish(&self) -> RouteCalls {
        let mut all = self.bad.clone();
        all.merge(&self.good.buckets);

        let mut row = self.counts.clone();
        row.typical_us = self.good.geometric_mean_us();
        row.latencies = all.filled();
        row.bad_latencies = self.bad.filled();
        row
    }
}

impl Default for Buckets {
    fn default() -> Self {
        Self([0; latencies::BUCKETS])
    }
}

impl Buckets {
    fn add(&mut self, took_us: u32) {
        self.0[usize::from(latencies::bucket(took_us))] += 1;
    }

    fn merge(&mut self, other: &Buckets) {
        for (sum, calls) in self.0.iter_mut().zip(other.0) {
            *sum += calls;
        }
    }

    /// Returns those that have calls, with their numbers.
    pub(super) fn filled(&self) -> Vec<(u8, u32)> {
        (0..).zip(self.0).filter(|(_, calls)| *calls > 0).collect()
    }
}

impl GoodTimes {
    pub(super) fn add(&mut self, took_us: u32) {
        self.calls += 1;
        self.sum_us += u64::from(took_us);
        self.sum_of_logarithms += f64::from((took_us.max(1) as f32).log2());
        self.buckets.add(took_us);
    }

    pub(super) fn merge(&mut self, other: &GoodTimes) {
        self.calls += other.calls;
        self.sum_us += other.sum_us;
        self.sum_of_logarithms += other.sum_of_logarithms;
        self.buckets.merge(&other.buckets);
    }

    pub(super) fn mean_us(&self) -> Option<u32> {
        self.sum_us.checked_div(self.calls).map(|mean| mean as u32)
    }

    pub(super) fn geometric_mean_us(&self) -> Option<u32> {
        (self.calls > 0).then(|| (self.sum_of_logarithms / self.calls as f64).exp2().round() as u32)
    }
}
