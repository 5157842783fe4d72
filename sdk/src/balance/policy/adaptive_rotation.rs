//! Weighted round robin that skips an endpoint which is clearly slower or busier than its peers:
//! the core of the default policy.
//!
//! Endpoints that are about equally fast keep their turns, so their shares are those of their
//! weights at any rate. An endpoint is compared with the median of a few others, by what this
//! process saw of its own calls. A slower one keeps its turn by a chance that falls steeply with
//! the ratio and rises again while it is not called.

use super::super::endpoint_set::EndpointSet;
use super::super::hash;
use super::super::picker::{PickContext, Picker};
use super::super::request::PickRequest;
use super::rotation::Rotation;
use super::weighted_round_robin::weighted_round_robin;
use crate::endpoint::EndpointStats;

/// The number of peers with which an endpoint is compared.
const PEERS: usize = 3;
/// The maximum number of turns per pick; after that, the call goes to the peer that beat the last
/// candidate.
const TURNS_MAX: u32 = 4;
/// Added to both response times before they are compared: smaller differences are noise.
const LATENCY_NOISE_US: f32 = 500.0;
/// The latency ratio up to which an endpoint counts as equal to a peer.
const SLOWER_MIN: f32 = 2.0;
/// The cap on the latency ratio, which bounds the time until the endpoint is tried again.
const SLOWER_MAX: f32 = 6.0;
/// How steeply the chance to keep a turn falls with the latency ratio: to 9 % at a ratio of 3, and
/// to 1.6 % at 4.
const SLOWER_EXPONENT: i32 = 6;
/// An endpoint takes no calls from a busier one whose usual time is this many times its own.
const QUICKER_MAX: f32 = 8.0;
/// The number of calls that show the usual time of an endpoint.
const CALLS_MIN: u64 = 8;
/// The half-life of the ratio while the endpoint gets no call.
const HALF_LIFE_US: f32 = 7_500_000.0;
/// The same while the endpoint's mean does not confirm that it is slower.
const QUEUE_HALF_LIFE_US: f32 = 1_000_000.0;
/// An endpoint stands still if a call has waited this many times its usual time, and no response has
/// arrived meanwhile.
const STANDSTILL_MIN: f32 = 1.25;
/// An endpoint counts as equally busy up to this factor times a peer's calls in flight, plus one.
const BUSIER_MIN: f32 = 1.5;

/// Picks by turns, response times and calls in flight.
#[derive(Debug)]
pub(super) struct AdaptiveRotation(Rotation);

/// An endpoint with which another one is compared. Peers sort by their response time.
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
struct Peer {
    /// 0 before its first good response.
    expected_us: u32,
    position: usize,
}

/// The calls in flight at the endpoint at a position.
#[derive(Clone, Copy)]
pub(super) struct InFlight {
    pub(super) position: usize,
    pub(super) calls: u64,
}

impl AdaptiveRotation {
    /// Builds the picker; `None` for an empty set.
    pub(super) fn new(set: &EndpointSet, seed: u64) -> Option<Self> {
        weighted_round_robin(set, seed).map(|rotation| Self(rotation.with_moving_start()))
    }
}

impl Picker for AdaptiveRotation {
    /// Picks by weighted round robin, but skips an endpoint that is clearly slower or busier than a
    /// random sample of the others (its peers). After [`TURNS_MAX`] skips, returns the peer that
    /// beat the last candidate.
    fn pick(
        &self,
        set: &EndpointSet,
        request: &PickRequest<'_>,
        context: &mut PickContext<'_>,
    ) -> Option<usize> {
        // A single endpoint, such as the application behind an inbound port, has no peers.
        if set.len() == 1 {
            return self.0.pick(set, request, context);
        }
        let now_us = set.snapshot().ejections().clock().micros();

        let mut better = None;
        for _ in 0..TURNS_MAX {
            let position = self.0.pick(set, request, context)?;

            // Sample the peers from a random position on. The random number is only peeked at:
            // drawing it would advance the round-robin counter and skip an endpoint.
            let random = context.peek_random();
            let allowed_peers = set
                .around(hash::below(random as u32, set.len()))
                .filter(|peer| *peer != position && context.allows(set, request, *peer));

            let mut sample = [Peer::default(); PEERS];
            let mut len = 0;
            for peer in allowed_peers.take(PEERS) {
                sample[len] = Peer {
                    expected_us: set.stats(peer)?.response_times().expected(now_us),
                    position: peer,
                };
                len += 1;
            }
            let peers = &mut sample[..len];
            peers.sort_unstable();

            better = better_peer(
                set,
                request,
                position,
                peers,
                now_us,
                hash::fraction(random),
            );
            if better.is_none() {
                return Some(position);
            }
        }
        better
    }
}

/// Decides whether round robin skips the endpoint at `position`. Returns the peer that beats it, or
/// `None` if the endpoint keeps the call.
///
/// 1. A slow endpoint loses to the quickest peer by chance. It always keeps its turn at up to twice
///    the [baseline](latency_baseline_us), in 9 % of the picks at three times, and in 1.6 % at four
///    times. So it still gets a few calls, which show when it has recovered.
/// 2. Otherwise it loses to the first peer that [may relieve](may_relieve) it, and has clearly fewer
///    calls in flight per weight, or responds while the endpoint [stands still](stands_still).
///
/// `peers` is a sample of the other endpoints, sorted by expected response time. `draw` is a random
/// number from 0 to 1.
fn better_peer(
    set: &EndpointSet,
    request: &PickRequest<'_>,
    position: usize,
    peers: &[Peer],
    now_us: u64,
    draw: f32,
) -> Option<usize> {
    let stats = set.stats(position)?;

    // Peers without a good response so far sort first, with a time of 0.
    let measured = &peers[peers.partition_point(|peer| peer.expected_us == 0)..];
    if let Some(quickest) = measured.first() {
        let baseline_us = latency_baseline_us(set, stats, measured)?;
        if draw >= chance_to_keep_turn(stats, baseline_us, now_us) {
            return Some(quickest.position);
        }
    }

    let is_standing = stands_still(stats, now_us);
    // `may_relieve` excludes a peer that is idle for a bad reason, such as failing fast.
    for peer in peers {
        let Some(peer_stats) = set.stats(peer.position) else {
            continue;
        };
        let load = InFlight {
            position,
            calls: request.load_at(stats),
        };
        let peer_load = InFlight {
            position: peer.position,
            calls: request.load_at(peer_stats),
        };
        let is_worse = is_busier(set, load, peer_load, BUSIER_MIN)
            || (is_standing && peer_load.calls <= load.calls && !stands_still(peer_stats, now_us));
        if is_worse && may_relieve(peer_stats, stats, now_us) {
            return Some(peer.position);
        }
    }
    None
}

/// Reports whether nothing has come back from an endpoint for clearly longer than it usually takes.
#[inline]
fn stands_still(stats: &EndpointStats, now_us: u64) -> bool {
    let times = stats.response_times();
    let usual_us = times.usual() as f32;
    usual_us > 0.0 && times.silence(now_us) as f32 > STANDSTILL_MIN * usual_us + LATENCY_NOISE_US
}

/// Returns the chance that an endpoint keeps a call which would take `baseline_us` elsewhere. It is 1
/// or more unless the endpoint is clearly slower.
#[inline]
pub(in crate::balance) fn chance_to_keep_turn(
    stats: &EndpointStats,
    baseline_us: u32,
    now_us: u64,
) -> f32 {
    (SLOWER_MIN / latency_ratio(stats, baseline_us, now_us)).powi(SLOWER_EXPONENT)
}

/// Returns the response time with which the endpoint that has `stats` is compared: that of the
/// median peer, within two limits. `measured` has the peers with a response time, quickest first.
#[inline]
fn latency_baseline_us(set: &EndpointSet, stats: &EndpointStats, measured: &[Peer]) -> Option<u32> {
    let quickest = measured.first()?;
    let median = measured[measured.len() / 2];
    let median_us = set.stats(median.position)?.response_times().mean()?;

    // If most endpoints have become slow, the median would hide that. So the endpoint's own
    // long-term response time, if it has one, is the upper limit.
    let capped_us = match stats.response_times().usual() {
        0 => median_us,
        usual_us => usual_us.min(median_us),
    };
    // Skipping gains at most the speed of the quickest peer, so that is the lower limit.
    Some(capped_us.max(quickest.expected_us))
}

/// Reports whether an endpoint has more calls in flight per weight than `factor` times those of
/// another, plus one call of the endpoint with the lower weight.
pub(super) fn is_busier(set: &EndpointSet, load: InFlight, other: InFlight, factor: f32) -> bool {
    let weight = set.weight_at(load.position) as f32;
    let other_weight = set.weight_at(other.position) as f32;

    // All terms are multiplied by both weights, which avoids the divisions.
    let one_call = weight.max(other_weight);
    load.calls as f32 * other_weight > factor * other.calls as f32 * weight + one_call
}

/// Reports whether `helper` may take calls from a busier endpoint. It may not if it is idle for a
/// bad reason: it fails fast, is avoided for being slow, has kept a call waiting without any good
/// response so far, or is too quick to be doing the same work.
pub(super) fn may_relieve(helper: &EndpointStats, busier: &EndpointStats, now_us: u64) -> bool {
    let helper_times = helper.response_times();
    let busier_times = busier.response_times();

    let is_plausible = match helper_times.expected(now_us) {
        // Without a good response so far, it must not have kept a call waiting.
        0 => helper_times.at_least(now_us) as f32 <= LATENCY_NOISE_US,
        expected_us => {
            let usual_max_us = (expected_us as f32 + LATENCY_NOISE_US) * QUICKER_MAX;
            busier.calls() < CALLS_MIN || usual_max_us >= busier_times.usual() as f32
        }
    };

    is_plausible
        && helper.failures_in_row() <= busier.failures_in_row()
        && latency_ratio(helper, busier_times.expected(now_us), now_us) <= SLOWER_MIN
}

/// Returns how many times slower than `baseline_us` an endpoint is at least; 1 if it is not clearly
/// slower, or the baseline is 0, which means unknown.
fn latency_ratio(stats: &EndpointStats, baseline_us: u32, now_us: u64) -> f32 {
    let times = stats.response_times();
    let at_least_us = times.at_least(now_us) as f32;
    let ratio = (at_least_us + LATENCY_NOISE_US) / (baseline_us as f32 + LATENCY_NOISE_US);
    if baseline_us == 0 || ratio <= SLOWER_MIN {
        return 1.0;
    }

    // A queue makes a few calls slow for all callers at once. If they all stayed away for long, the
    // other endpoints would be overloaded in turn.
    let mean_max_us = SLOWER_MIN * baseline_us as f32;
    let may_be_queue =
        ratio < SLOWER_MAX && times.mean().is_some_and(|us| us as f32 <= mean_max_us);
    let half_life_us = if may_be_queue {
        QUEUE_HALF_LIFE_US
    } else {
        HALF_LIFE_US
    };

    // The ratio fades while the endpoint gets no call, so that it is tried again.
    let fading = (-(times.idle(now_us) as f32) / half_life_us).exp2();
    (ratio.min(SLOWER_MAX) * fading).max(1.0)
}
