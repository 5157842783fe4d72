//! Decides whether a call leaves the caller's zone because that zone fails, is slow or is crowded.
//!
//! A caller that stays in its zone knows nothing about the others. So it presumes that they are as
//! well as its own zone usually is. The calls that leave show the truth, and if the other zones are
//! no better, the rest stay. The tests are those for failover targets and for slow endpoints. Used
//! by `localities`.

use super::endpoint_set::EndpointSet;
use super::group_weight::{GroupWeight, bad_rate};
use super::hash;
use super::locality::LocalityPicker;
use super::policy::chance_to_keep_turn;
use crate::endpoint::EndpointStats;

/// The number of endpoints on each side whose response times are compared.
const SAMPLE_SIZE: usize = 3;
/// The number of calls that show how quick the local zone usually is.
const CALLS_MIN: u64 = 8;
/// Added to the response time of other zones: a smaller gain is not worth the traffic between zones.
const CROSSING_US: u32 = 2_000;
/// How long a call to another zone says something about the present.
const FRESH_US: u64 = 10_000_000;

/// A zone that was slow from the beginning looks usual. So a *trial* call goes to the other zones
/// with this chance, while they have had none for [`TRIAL_AFTER_US`].
const TRIAL_CHANCE: f32 = 0.01;
const TRIAL_AFTER_US: u64 = 60_000_000;
/// The calls that a local endpoint gets before the first trial.
const CALLS_BEFORE_TRIAL: u64 = 50;

/// The caller's zone beside the others, for one call.
pub(super) struct ZoneComparison<'a> {
    pub(super) local: &'a EndpointSet,
    pub(super) others: &'a [LocalityPicker],
    /// Follows from the key of the call, if it has one.
    pub(super) random: u64,
}

impl ZoneComparison<'_> {
    /// Reports whether the call leaves because the zone fails. `weight` is that of the zone.
    pub(super) fn leaves_for_failures(&self, weight: &GroupWeight) -> bool {
        let service = self.local.snapshot().ejections();
        let others = self.others.iter().flat_map(|other| usable(other.set(), 0));
        let failover = std::iter::once_with(|| (0, bad_rate(others)));

        let diversion = weight.judge(service, usable(self.local, 0), failover);
        diversion.is_some_and(|diversion| hash::fraction(self.random) >= diversion.kept_share)
    }

    /// Reports whether the call leaves because all sampled endpoints of the zone are slow, or as a
    /// trial. The policy avoids a single slow endpoint by itself.
    pub(super) fn leaves_for_latency(&self) -> bool {
        let service = self.local.snapshot().ejections();
        if !service.rule().compares() {
            return false;
        }
        let now_us = service.clock().micros();
        let draw = hash::fraction(self.random);

        if draw < TRIAL_CHANCE && self.is_trial_due(now_us) {
            return true;
        }

        let mut local = self.local_sample();
        local.all(|stats| draw >= self.chance_to_stay(stats, now_us))
            && self.local_sample().map(EndpointStats::calls).sum::<u64>() >= CALLS_MIN
    }

    fn is_trial_due(&self, now_us: u64) -> bool {
        // A very quick zone cannot be beaten. One that has never responded has a time of 0.
        let could_gain = self.local_sample().any(|stats| {
            let is_very_quick = (1..=2 * CROSSING_US).contains(&stats.response_times().usual());
            stats.calls() >= CALLS_BEFORE_TRIAL && !is_very_quick
        });
        could_gain
            && !self
                .remote_sample()
                .any(|stats| was_called_within(stats, TRIAL_AFTER_US, now_us))
    }

    /// Returns the chance that a local endpoint keeps the call beside the other zones.
    fn chance_to_stay(&self, local: &EndpointStats, now_us: u64) -> f32 {
        let presumed_us = local.response_times().usual();
        let measured_us = self
            .remote_sample()
            .filter(|remote| was_called_within(remote, FRESH_US, now_us))
            .map(|remote| response_time_us(remote, presumed_us, now_us))
            .min();

        match measured_us.unwrap_or(presumed_us) {
            0 => 1.0,
            remote_us => chance_to_keep_turn(local, remote_us.saturating_add(CROSSING_US), now_us),
        }
    }

    fn local_sample(&self) -> impl Iterator<Item = &EndpointStats> {
        usable(self.local, self.random).take(SAMPLE_SIZE)
    }

    fn remote_sample(&self) -> impl Iterator<Item = &EndpointStats> {
        let sets = self.others.iter().map(LocalityPicker::set);
        sets.flat_map(|set| usable(set, self.random).take(SAMPLE_SIZE))
    }
}

/// Returns how long a call to an endpoint of another zone is expected to take.
fn response_time_us(remote: &EndpointStats, presumed_us: u32, now_us: u64) -> u32 {
    // A slow response is better than a quick failure.
    if remote.failures_in_row() > 0 {
        return u32::MAX;
    }

    let times = remote.response_times();
    let estimate_us = match times.mean() {
        None if presumed_us == 0 => u32::MAX,
        None => presumed_us,
        // With the mean alone, calls would leave a healthy zone whose requests differ in length. With
        // the upper estimate, a crowded zone would build long queues first.
        Some(mean_us) => mean_us.midpoint(times.expected(now_us)),
    };
    estimate_us.max(times.at_least(now_us))
}

fn was_called_within(stats: &EndpointStats, time_us: u64, now_us: u64) -> bool {
    stats.calls() > 0 && stats.response_times().idle(now_us) < time_us
}

/// Returns the endpoints of a set that are not avoided, from a random one on.
fn usable(set: &EndpointSet, random: u64) -> impl Iterator<Item = &EndpointStats> {
    let service = set.snapshot().ejections();
    let now_ms = service.clock().coarse();
    let any_avoided = service.any_avoided();

    set.around(hash::below(random as u32, set.len()))
        .filter_map(|position| set.stats(position))
        .filter(move |stats| !any_avoided || !stats.is_avoided(now_ms))
}
