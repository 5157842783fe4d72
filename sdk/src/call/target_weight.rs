//! Diverts calls from a target whose endpoints are listed as healthy but fail their calls.
//!
//! An endpoint is compared with the other endpoints of its service, and loses weight if it does
//! worse. That finds nothing when all of them fail, so the same test compares the endpoints of a
//! target with its failover target. A failover target usually gets no calls, so it is presumed to
//! be fairly well. If it then fails too, the calls return at once. Used by `resolved_rules`.

use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

use crate::balance::Balancer;
use crate::endpoint::{Class, EndpointStats, Evidence, Weight};
use crate::snapshot::Snapshot;

/// The number of endpoints by which a target is judged.
const SAMPLE_SIZE: usize = 16;
/// The evidence that all endpoints of a target need together: about six bad calls.
const EVIDENCE_OF_TARGET: f32 = 9.0;
/// The evidence that each endpoint needs at least: about one bad call.
const EVIDENCE_OF_ENDPOINT: f32 = 1.5;
/// The fault that the evidence is for: an endpoint that loses this share of its calls.
const SUSPECTED_LOSS: f32 = 0.5;
/// The rate of bad calls that is presumed of a failover target. Above it, that target fails too.
const RATE_PRESUMED: f32 = 0.1;
/// How long the calls to an endpoint count after the last one.
const RECENT_US: u64 = 30_000_000;

/// The share of its calls that a target keeps.
#[derive(Default)]
pub(super) struct TargetWeight {
    weight: Weight,
    /// The number of bad calls to the whole service, when the target was last judged.
    service_bad_calls: AtomicU64,
    /// The last result of [`failure_mark`].
    failure_mark: AtomicU64,
}

/// Calls that go to a failover target because those to their own target fail.
pub(super) struct Diversion {
    /// The share of the calls that stays.
    pub(super) kept_share: f32,
    /// The position of the failover target that gets the rest.
    pub(super) target: usize,
}

impl TargetWeight {
    /// Takes over the weight that the same target had under earlier rules.
    pub(super) fn resume(&self, earlier: &Self, now_ms: u64) {
        self.weight.lower(earlier.weight.at(now_ms), now_ms);
    }

    /// Runs outlier detection for a whole routing target, whose endpoints are those of `balancer`.
    ///
    /// The target's weight is the share of its calls that it keeps. It drops when the endpoints
    /// fail clearly more calls than the best failover target, and recovers by itself: at 1/4, three
    /// of four calls are diverted now, half of them in 3 s, and none in 6 s.
    ///
    /// Returns that share and the failover target for the rest; `None` if the target keeps all
    /// calls. `failover` yields the position and the balancer of each usable failover target.
    pub(super) fn judge<'a>(
        &self,
        balancer: &Balancer,
        failover: impl Iterator<Item = (usize, &'a Balancer)>,
    ) -> Option<Diversion> {
        let snapshot = balancer.snapshot();
        let ejections = snapshot.ejections();
        let now_ms = ejections.clock().coarse();

        // This runs for every call, so return early unless the service has new bad calls or the
        // weight is already lowered.
        let bad_calls_before = self.service_bad_calls.swap(ejections.bad_calls(), Relaxed);
        let has_new_bad_calls = bad_calls_before != ejections.bad_calls();
        let is_suspect = has_new_bad_calls || self.weight.is_lowered(now_ms);
        let detects_outliers = ejections.rule().compares();
        if !detects_outliers || !is_suspect {
            return None;
        }

        // A failover target usually gets no calls, so it is presumed to have a small rate of bad
        // calls.
        let (best_failover, failover_rate) = failover
            .map(|(position, balancer)| (position, bad_rate(balancer).max(RATE_PRESUMED)))
            .min_by(|(_, one), (_, other)| one.total_cmp(other))?;
        let failover_fails_too = failover_rate > RATE_PRESUMED;

        // Judge anew when either side has failures to show. Otherwise let the weight recover.
        if has_new_bad_calls || failover_fails_too {
            let deserved = deserved_weight(balancer, &snapshot, failover_rate);
            let mark = failure_mark(balancer, &snapshot);

            let is_no_worse_than_failover = deserved >= 1.0;
            if is_no_worse_than_failover && failover_fails_too {
                // Diverting gains nothing, so all calls return at once.
                self.weight.restore();
            } else {
                self.lower_if_failed_again(deserved, mark, now_ms);
            }
        }

        self.weight.is_lowered(now_ms).then(|| Diversion {
            kept_share: self.weight.at(now_ms),
            target: best_failover,
        })
    }

    /// Lowers the weight to `deserved` if this target has had a new bad call, which shows in a
    /// higher [`failure_mark`] than last time. Stores `mark` for the next comparison.
    ///
    /// New bad calls of the service do not prove that: they may belong to another subset or have a
    /// harmless status. The target's old failures would then keep its weight low.
    fn lower_if_failed_again(&self, deserved: f32, mark: u64, now_ms: u64) {
        let mark_before = self.failure_mark.swap(mark, Relaxed);
        if mark > mark_before {
            self.weight.lower(deserved, now_ms);
        }
    }
}

/// Returns the weight that a target deserves beside a failover target with this rate of bad calls.
/// It is that of its best endpoint, because the balancer avoids the worse ones by itself.
fn deserved_weight(balancer: &Balancer, snapshot: &Snapshot, failover_rate: f32) -> f32 {
    let endpoints = sample(balancer, snapshot).count();
    let evidence_needed = (EVIDENCE_OF_TARGET / endpoints as f32).max(EVIDENCE_OF_ENDPOINT);

    let weights = sample(balancer, snapshot).map(|stats| {
        let evidence = Evidence::of(bad_call_bits(stats), 1, SUSPECTED_LOSS, |_| failover_rate);
        if evidence.strength >= evidence_needed {
            evidence.weight()
        } else {
            1.0
        }
    });
    weights.reduce(f32::max).unwrap_or(1.0)
}

/// Returns a number that rises with each bad call to a target: the ended calls of those endpoints
/// whose last call was bad.
fn failure_mark(balancer: &Balancer, snapshot: &Snapshot) -> u64 {
    const NEWEST_CALL: u64 = 1;

    sample(balancer, snapshot)
        .filter(|stats| bad_call_bits(stats) & NEWEST_CALL != 0)
        .map(|stats| stats.calls().saturating_sub(stats.in_flight()))
        .sum()
}

/// Returns the endpoints that get the calls of a target.
pub(super) fn usable<'a>(
    balancer: &'a Balancer,
    snapshot: &'a Snapshot,
) -> impl Iterator<Item = &'a EndpointStats> {
    let filter = balancer.settings().only.as_ref();
    let now_ms = snapshot.ejections().clock().coarse();

    snapshot
        .eligible()
        .filter(move |(_, member)| filter.is_none_or(|filter| filter.meets(member.endpoint())))
        .map(|(_, member)| &**member.stats())
        .filter(move |stats| !stats.is_avoided(now_ms))
}

/// Returns the endpoints by which a target is judged: some of the usable ones with recent calls.
fn sample<'a>(
    balancer: &'a Balancer,
    snapshot: &'a Snapshot,
) -> impl Iterator<Item = &'a EndpointStats> {
    let now_us = snapshot.ejections().clock().micros();

    usable(balancer, snapshot)
        .filter(move |stats| stats.calls() > 0 && stats.response_times().idle(now_us) < RECENT_US)
        .take(SAMPLE_SIZE)
}

/// Returns a bit for each bad one among the last calls, the newest call in the lowest bit. A status
/// below 500 does not count, because targets may differ in it.
fn bad_call_bits(stats: &EndpointStats) -> u64 {
    let history = stats.history();
    let failed = history.of(Class::Failed);

    // Silence is a fault only of an endpoint that has responded before.
    if stats.response_times().mean().is_some() {
        failed | history.of(Class::Silent)
    } else {
        failed
    }
}

/// Returns the share of bad calls among the fresh ones of a failover target. Those of an earlier
/// incident must not keep calls away from it.
fn bad_rate(balancer: &Balancer) -> f32 {
    let snapshot = balancer.snapshot();

    let mut bad_calls = 0;
    let mut calls = 0;
    for stats in sample(balancer, &snapshot) {
        let history = *stats.history();
        let fresh_bits = history.fresh(stats.clock().coarse());
        let bad_bits = history.of(Class::Failed) | history.of(Class::Silent);
        bad_calls += (bad_bits & fresh_bits).count_ones();
        calls += fresh_bits.count_ones();
    }

    // One bad call proves nothing.
    if bad_calls > 1 {
        bad_calls as f32 / calls as f32
    } else {
        0.0
    }
}
