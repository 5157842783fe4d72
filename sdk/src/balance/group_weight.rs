//! Diverts calls from a group of endpoints that are listed as healthy but fail their calls: a target
//! of the rules, or the caller's zone.
//!
//! An endpoint is compared with the other endpoints that get calls, and loses weight if it does
//! worse. That finds nothing when all of them fail, so the same test compares the group with its
//! *failover*: another target, or the other zones. A failover usually gets no calls, so it is
//! presumed to be fairly well. If it then fails too, the calls return at once.

use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

use crate::endpoint::{Class, EjectionState, EndpointStats, Evidence, Weight};

/// The number of endpoints by which a group is judged.
const SAMPLE_SIZE: usize = 16;
/// The evidence that all endpoints of a group need together: about six bad calls.
const EVIDENCE_OF_GROUP: f32 = 9.0;
/// The evidence that each endpoint needs at least: about one bad call.
const EVIDENCE_OF_ENDPOINT: f32 = 1.5;
/// The fault that the evidence is for: an endpoint that loses this share of its calls.
const SUSPECTED_LOSS: f32 = 0.5;
/// The rate of bad calls that is presumed of a failover. Above it, that group fails too.
const RATE_PRESUMED: f32 = 0.1;
/// How long the calls to an endpoint count after the last one.
const RECENT_US: u64 = 30_000_000;

/// The share of its calls that a group keeps.
#[derive(Default)]
pub(crate) struct GroupWeight {
    weight: Weight,
    /// The number of bad calls to the whole service, when the group was last judged.
    service_bad_calls: AtomicU64,
    /// The last result of [`failure_mark`].
    failure_mark: AtomicU64,
}

/// Calls that go to a failover because those to their own group fail.
pub(crate) struct Diversion {
    /// The share of the calls that stays.
    pub(crate) kept_share: f32,
    /// The position of the failover that gets the rest.
    pub(crate) failover: usize,
}

impl GroupWeight {
    /// Takes over the weight that the same group had before.
    pub(crate) fn resume(&self, earlier: &Self, now_ms: u64) {
        self.weight.lower(earlier.weight.at(now_ms), now_ms);
    }

    /// Runs outlier detection for a whole group, with these `usable` endpoints.
    ///
    /// The group's weight is the share of its calls that it keeps. It drops when the endpoints
    /// fail clearly more calls than the best failover, and recovers by itself: at 1/4, three
    /// of four calls are diverted now, half of them in 3 s, and none in 6 s.
    ///
    /// Returns that share and the failover for the rest; `None` if the group keeps all
    /// calls. `failover` yields the position and the [`bad_rate`] of each usable failover.
    pub(crate) fn judge<'a>(
        &self,
        ejections: &EjectionState,
        usable: impl Iterator<Item = &'a EndpointStats>,
        failover: impl Iterator<Item = (usize, f32)>,
    ) -> Option<Diversion> {
        let now_ms = ejections.clock().coarse();

        // This runs for every call, so return early unless the service has new bad calls or the
        // weight is already lowered.
        let bad_calls = ejections.bad_calls();
        let has_new_bad_calls = self.service_bad_calls.load(Relaxed) != bad_calls;
        let is_suspect = has_new_bad_calls || self.weight.is_lowered(now_ms);
        let detects_outliers = ejections.rule().compares();
        if !detects_outliers || !is_suspect {
            return None;
        }
        self.service_bad_calls.store(bad_calls, Relaxed);

        // A failover usually gets no calls, so it is presumed to have a small rate of bad
        // calls.
        let (best_failover, failover_rate) = failover
            .map(|(position, rate)| (position, rate.max(RATE_PRESUMED)))
            .min_by(|(_, one), (_, other)| one.total_cmp(other))?;
        let failover_fails_too = failover_rate > RATE_PRESUMED;

        // Judge anew when either side has failures to show. Otherwise let the weight recover.
        if has_new_bad_calls || failover_fails_too {
            let sample = sample(usable);
            let deserved = deserved_weight(&sample, failover_rate);
            let mark = failure_mark(&sample);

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
            failover: best_failover,
        })
    }

    /// Lowers the weight to `deserved` if this group has had a new bad call, which shows in a
    /// higher [`failure_mark`] than last time. Stores `mark` for the next comparison.
    ///
    /// New bad calls of the service do not prove that: they may belong to another subset or have a
    /// harmless status. The group's old failures would then keep its weight low.
    fn lower_if_failed_again(&self, deserved: f32, mark: u64, now_ms: u64) {
        let mark_before = self.failure_mark.swap(mark, Relaxed);
        if mark > mark_before {
            self.weight.lower(deserved, now_ms);
        }
    }
}

/// Returns the weight that a group deserves beside a failover with this rate of bad calls.
/// It is that of its best endpoint, because the balancer avoids the worse ones by itself.
fn deserved_weight(sample: &[&EndpointStats], failover_rate: f32) -> f32 {
    let evidence_needed = (EVIDENCE_OF_GROUP / sample.len() as f32).max(EVIDENCE_OF_ENDPOINT);

    let weights = sample.iter().map(|stats| {
        let evidence = Evidence::of(bad_call_bits(stats), 1, SUSPECTED_LOSS, |_| failover_rate);
        if evidence.strength >= evidence_needed {
            evidence.weight()
        } else {
            1.0
        }
    });
    weights.reduce(f32::max).unwrap_or(1.0)
}

/// Returns a number that rises with each bad call to a group: the ended calls of those endpoints
/// whose last call was bad.
fn failure_mark(sample: &[&EndpointStats]) -> u64 {
    const NEWEST_CALL: u64 = 1;

    sample
        .iter()
        .filter(|stats| bad_call_bits(stats) & NEWEST_CALL != 0)
        .map(|stats| stats.calls().saturating_sub(stats.in_flight()))
        .sum()
}

/// Returns the endpoints by which a group is judged: some of the usable ones with recent calls.
fn sample<'a>(usable: impl Iterator<Item = &'a EndpointStats>) -> Vec<&'a EndpointStats> {
    usable
        .filter(|stats| {
            let now_us = stats.clock().coarse() * 1000;
            stats.calls() > 0 && stats.response_times().idle(now_us) < RECENT_US
        })
        .take(SAMPLE_SIZE)
        .collect()
}

/// Returns a bit for each bad one among the last calls, the newest call in the lowest bit. A status
/// below 500 does not count, because groups may differ in it.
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

/// Estimates a failover's share of bad calls from its fresh ones. Those of an earlier incident
/// must not keep calls away from it.
pub(crate) fn bad_rate<'a>(usable: impl Iterator<Item = &'a EndpointStats>) -> f32 {
    let mut bad_calls = 0;
    let mut calls = 0;
    for stats in sample(usable) {
        let history = *stats.history();
        let fresh_bits = history.fresh(stats.clock().coarse());
        let bad_bits = history.of(Class::Failed) | history.of(Class::Silent);
        bad_calls += (bad_bits & fresh_bits).count_ones();
        calls += fresh_bits.count_ones();
    }

    // One bad call proves nothing.
    if bad_calls <= 1 {
        return 0.0;
    }

    // A failover has had few calls, so two bad and two good ones are added (the estimate of
    // Agresti and Coull). Otherwise two unlucky calls would keep all others away from it until they
    // are stale, and a few lucky ones would attract calls that it serves no better.
    (bad_calls + 2) as f32 / (calls + 4) as f32
}
