//! Peak EWMA: of two endpoints drawn by weight, the one where a call is expected to end first.
//!
//! The expected time is the moving average of the time that calls take there (Finagle's rule, see
//! [`crate::endpoint::Latency`]) times the calls of this process in flight and this one, per
//! weight. Of two idle endpoints with about the same average the first is picked, so that they get
//! calls by their weights. A failure never lowers the average. An average fades while no call is
//! made, so one peak does not exclude an endpoint for good.
//!
//! An endpoint without an average counts as half as slow as the one it is compared with: it is
//! called soon, and with one call in flight it is as slow as the others. Counted as free, it would
//! get every call until its first response.

use super::super::endpoint_set::EndpointSet;
use super::super::picker::{PickContext, Picker};
use super::super::request::PickRequest;
use super::two_choices::TwoChoices;

/// The latency of an endpoint without an average, as a share of the other one's.
const UNKNOWN: f32 = 0.5;
/// Averages are about the same up to this factor, after [`NOISE_US`] was added to both.
const SAME_MAX: f32 = 2.0;
const NOISE_US: f32 = 500.0;

/// Picks by expected latency.
#[derive(Debug)]
pub(super) struct PeakEwma(TwoChoices);

/// The measurements of a candidate.
#[derive(Clone, Copy, Debug)]
struct Candidate {
    /// 0 when unknown.
    latency_us: f32,
    /// The calls in flight including this one, scaled by the other candidate's weight.
    calls: f32,
}

impl PeakEwma {
    pub(super) fn new(set: &EndpointSet) -> Self {
        Self(TwoChoices::new(set))
    }

    /// Returns which of two is expected to finish a call sooner; the first one on a tie.
    #[inline]
    fn faster(
        &self,
        set: &EndpointSet,
        request: &PickRequest<'_>,
        first: usize,
        second: usize,
    ) -> usize {
        let now_ms = set.snapshot().ejections().clock().coarse();
        let mut one = Candidate::new(set, request, first, now_ms);
        let mut other = Candidate::new(set, request, second, now_ms);

        // Each candidate counts this call, so two idle ones add up to 2. The first was drawn by
        // weight, and a small difference in latency must not override the weights.
        let are_both_idle = one.calls + other.calls == 2.0;
        if are_both_idle && !one.is_clearly_slower_than(other) {
            return first;
        }

        if let Some((factor, other_factor)) = self.0.factors(set, first, second) {
            one.calls *= factor as f32;
            other.calls *= other_factor as f32;
        }
        if other.cost_beside(one) < one.cost_beside(other) {
            second
        } else {
            first
        }
    }
}

impl Candidate {
    #[inline]
    fn new(set: &EndpointSet, request: &PickRequest<'_>, position: usize, now_ms: u64) -> Self {
        let Some((load, in_flight)) = set.load(position).zip(request.load_in(set, position)) else {
            return Self {
                latency_us: f32::MAX,
                calls: f32::MAX,
            };
        };

        // As signed numbers of 32 bits, which the processor converts in one instruction; in flight
        // is below 2^24.
        let calls = (in_flight as i32 + 1) as f32;
        Self {
            latency_us: load.latency().faded(now_ms),
            calls,
        }
    }

    #[inline]
    fn is_clearly_slower_than(self, other: Self) -> bool {
        self.latency_us + NOISE_US > SAME_MAX * (other.latency_us + NOISE_US)
    }

    /// Returns latency times calls. An unknown latency is estimated from the other candidate's.
    #[inline]
    fn cost_beside(self, other: Self) -> f32 {
        let latency_us = if self.latency_us > 0.0 {
            self.latency_us
        } else {
            (other.latency_us * UNKNOWN).max(1.0)
        };
        latency_us * self.calls
    }
}

impl Picker for PeakEwma {
    #[inline]
    fn pick(
        &self,
        set: &EndpointSet,
        request: &PickRequest<'_>,
        context: &mut PickContext<'_>,
    ) -> Option<usize> {
        self.0.pick(set, request, context, |first, second| {
            self.faster(set, request, first, second)
        })
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;
    use std::sync::Arc;
    use std::time::Duration;

    use crate::balance::{Balancer, PickGuard, PickRequest, Policy};
    use crate::endpoint::{Clock, Ejection, Endpoint, Outcome};
    use crate::snapshot::Snapshot;

    fn balancer(weights: &[u32]) -> (Clock, Balancer) {
        let clock = Clock::manual();
        let rows = weights.iter().enumerate().map(|(n, weight)| {
            Endpoint::new(&format!("{n}"), &format!("10.0.0.{n}"), 80).weighted(*weight, 1)
        });
        let snapshot =
            Snapshot::empty_with("web", Ejection::default(), clock.clone()).next(rows, 1);
        (
            clock,
            Balancer::with_seed(Policy::PeakEwma, Arc::new(snapshot), 1),
        )
    }

    /// Makes sequential calls, each as long as `millis` returns for its endpoint.
    fn calls(
        clock: &Clock,
        balancer: &Balancer,
        count: usize,
        millis: impl Fn(&str) -> u64,
    ) -> BTreeMap<String, usize> {
        let mut counts = BTreeMap::new();
        for _ in 0..count {
            let picked = balancer.pick(&PickRequest::any()).unwrap();
            let id = picked.endpoint().id().to_owned();
            clock.advance(Duration::from_millis(millis(&id)));
            picked.finish(Outcome::Success);
            *counts.entry(id).or_default() += 1;
        }
        counts
    }

    #[test]
    fn slow_endpoints_are_avoided_and_tried_again() {
        let (clock, balancer) = balancer(&[1; 4]);
        let counts = calls(&clock, &balancer, 4000, |id| if id == "0" { 50 } else { 5 });
        let slow = counts["0"];
        assert!(slow < 400, "{counts:?}");
        // Once the endpoint is fast again, its average decays, it is retried, and it regains its
        // share.
        let counts = calls(&clock, &balancer, 20_000, |_| 5);
        assert!(counts["0"] > 1000, "{counts:?}");
        let counts = calls(&clock, &balancer, 20_000, |_| 5);
        assert!(counts["0"] > 4000, "{counts:?}");
    }

    #[test]
    fn new_endpoints_are_tried_but_not_overloaded() {
        let (clock, balancer) = balancer(&[1; 3]);
        calls(&clock, &balancer, 100, |_| 10);
        let rows: Vec<Endpoint> = balancer
            .snapshot()
            .members()
            .iter()
            .map(|m| m.endpoint().clone())
            .collect();
        let more = rows
            .into_iter()
            .chain([Endpoint::new("new", "10.0.0.9", 80)]);
        balancer.publish(Arc::new(balancer.snapshot().next(more, 2)));
        // No call ends for now.
        let held: Vec<PickGuard> = (0..400)
            .map(|_| balancer.pick(&PickRequest::any()).unwrap())
            .collect();
        let new = held
            .iter()
            .filter(|picked| picked.endpoint().id() == "new")
            .count();
        assert!((100..220).contains(&new), "{new} of 400");
    }

    #[test]
    fn weights_count() {
        let (_clock, balancer) = balancer(&[1, 3]);
        let held: Vec<PickGuard> = (0..400)
            .map(|_| balancer.pick(&PickRequest::any()).unwrap())
            .collect();
        let light = held
            .iter()
            .filter(|picked| picked.endpoint().id() == "0")
            .count();
        assert!(light.abs_diff(100) <= 2, "{light} of 400");
    }
}
