//! Judges a target beside its failover target, by the test and the weight that endpoints have
//! beside their peers.
//!
//! A failover target usually gets no calls, so it is presumed to be fairly well. If it then fails
//! too, the calls return at once. Used by `resolved_rules`.

use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

use crate::balance::Balancer;
use crate::catalog::Snapshot;
use crate::endpoint::{Class, EndpointStats, Evidence, Weight};

/// The number of endpoints by which a target is judged.
const SAMPLE: usize = 16;
/// The evidence that all endpoints of a target need together, and each at least: about six bad
/// calls, and one.
const EVIDENCE: (f32, f32) = (9.0, 1.5);
/// The rate of bad calls that is presumed of a failover target. Above it, that target fails too.
const RATE_PRESUMED: f32 = 0.1;
/// How long the calls to an endpoint count after the last one, in microseconds.
const RECENT: u64 = 30_000_000;

/// The share of its calls that a target keeps.
#[derive(Default)]
pub(super) struct TargetWeight {
    pub(super) weight: Weight,
    /// The bad calls of its service when it was last looked at.
    bad_calls: AtomicU64,
    /// The ended calls of its endpoints whose last call was bad. It rises with each bad call of
    /// this target.
    failed: AtomicU64,
}

impl TargetWeight {
    /// Returns the weight of a target and the failover target that gets the rest; none if it keeps
    /// all calls.
    pub(super) fn judge<'a>(
        &self,
        own: &Balancer,
        failover: impl Iterator<Item = (usize, &'a Balancer)>,
    ) -> Option<(f32, usize)> {
        let snapshot = own.snapshot();
        let state = snapshot.ejections();
        let now = snapshot.ejections().clock().coarse();
        let has_news = self.bad_calls.swap(state.bad_calls(), Relaxed) != state.bad_calls();
        if !state.rule().compares() || !has_news && !self.weight.is_lowered(now) {
            return None;
        }
        let rates =
            failover.map(|(target, balancer)| (target, bad_rate(balancer).max(RATE_PRESUMED)));
        let (better, rate) = rates.min_by(|a, b| a.1.total_cmp(&b.1))?;
        if has_news || rate > RATE_PRESUMED {
            let needed = (EVIDENCE.0 / sample(own, &snapshot).count() as f32).max(EVIDENCE.1);
            let evidence = sample(own, &snapshot)
                .map(|stats| Evidence::of(bad_calls(stats), 1, 0.5, |_| rate));
            let weights = evidence.map(|found| {
                if found.strength >= needed {
                    found.weight()
                } else {
                    1.0
                }
            });
            let weight = weights.reduce(f32::max).unwrap_or(1.0);
            // The news may be of another subset or a harmless status, and old evidence must not
            // keep a target low.
            let failed = sample(own, &snapshot).filter(|stats| bad_calls(stats) & 1 == 1);
            let failed = failed
                .map(|stats| stats.calls().saturating_sub(stats.in_flight()))
                .sum();
            if weight >= 1.0 && rate > RATE_PRESUMED {
                self.weight.restore();
            } else if self.failed.swap(failed, Relaxed) < failed {
                self.weight.lower(weight, now);
            }
        }
        self.weight
            .is_lowered(now)
            .then(|| (self.weight.at(now), better))
    }
}

/// Returns the endpoints that get the calls of a target.
pub(super) fn usable<'a>(
    balancer: &'a Balancer,
    snapshot: &'a Snapshot,
) -> impl Iterator<Item = &'a EndpointStats> {
    let only = balancer.settings().only.as_ref();
    let now = snapshot.ejections().clock().coarse();
    let selected = snapshot
        .eligible()
        .filter(move |(_, member)| only.is_none_or(|only| only.meets(member.endpoint())));
    selected
        .map(|(_, member)| &**member.stats())
        .filter(move |stats| !stats.is_avoided(now))
}

fn sample<'a>(
    balancer: &'a Balancer,
    snapshot: &'a Snapshot,
) -> impl Iterator<Item = &'a EndpointStats> {
    let now = snapshot.ejections().clock().micros();
    let is_recent = move |stats: &&EndpointStats| {
        stats.calls() > 0 && stats.response_times().idle(now) < RECENT
    };
    usable(balancer, snapshot).filter(is_recent).take(SAMPLE)
}

/// Returns the bad ones among the last calls. A status below 500 does not count, because targets
/// may differ in it.
fn bad_calls(stats: &EndpointStats) -> u64 {
    let history = stats.history();
    history.of(Class::Failed)
        | stats
            .response_times()
            .mean()
            .map_or(0, |_| history.of(Class::Silent))
}

/// Returns the share of bad calls among the fresh ones of a failover target. Those of an earlier
/// incident must not keep calls away from it.
fn bad_rate(balancer: &Balancer) -> f32 {
    let snapshot = balancer.snapshot();
    let mut bad = 0;
    let mut calls = 0;
    for stats in sample(balancer, &snapshot) {
        let history = *stats.history();
        let fresh = history.fresh(stats.clock().coarse());
        bad += ((history.of(Class::Failed) | history.of(Class::Silent)) & fresh).count_ones();
        calls += fresh.count_ones();
    }
    // One bad call proves nothing.
    if bad > 1 {
        bad as f32 / calls as f32
    } else {
        0.0
    }
}
