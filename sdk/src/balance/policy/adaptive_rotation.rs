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
/// Added to both response times before they are compared, in microseconds: smaller differences are
/// noise.
const LATENCY_NOISE: f32 = 500.0;
/// The latency ratio up to which an endpoint counts as equal to a peer.
const SLOWER_MIN: f32 = 2.0;
/// The cap on the latency ratio, which bounds the time until the endpoint is tried again.
const SLOWER_MAX: f32 = 6.0;
/// An endpoint that is this many times quicker than another usually is takes none of its calls.
const QUICKER_MAX: f32 = 8.0;
/// The number of calls that show the usual time of an endpoint.
const CALLS_MIN: u64 = 8;
/// The half-life of the ratio while the endpoint gets no call, in microseconds.
const HALF_LIFE: f32 = 7_500_000.0;
/// An endpoint counts as equally busy up to this factor times a peer's calls in flight, plus one.
const BUSIER_MIN: f32 = 1.5;

/// Picks by turns, response times and calls in flight.
#[derive(Debug)]
pub(super) struct AdaptiveRotation(Rotation);

impl AdaptiveRotation {
    /// Builds the picker; `None` for an empty set.
    pub(super) fn new(set: &EndpointSet, seed: u64) -> Option<Self> {
        weighted_round_robin(set, seed).map(|rotation| Self(rotation.with_moving_start()))
    }
}

impl Picker for AdaptiveRotation {
    fn pick(
        &self,
        set: &EndpointSet,
        request: &PickRequest<'_>,
        context: &mut PickContext<'_>,
    ) -> Option<usize> {
        let now = set.snapshot().ejections().clock().micros();
        let mut better = None;
        for _ in 0..TURNS_MAX {
            let position = self.0.pick(set, request, context)?;
            // Peek, because taking a turn would make the rotation skip an endpoint.
            let random = context.peek_random();
            let peers = set.around(hash::below(random as u32, set.len()));
            let peers =
                peers.filter(|peer| *peer != position && context.allows(set, request, *peer));
            let mut sample = [(0, 0); PEERS];
            let mut len = 0;
            for peer in peers.take(PEERS) {
                sample[len] = (set.stats(peer)?.response_times().expected(now), peer);
                len += 1;
            }
            sample[..len].sort_unstable();
            better = gives_way(set, position, &sample[..len], now, hash::fraction(random));
            if better.is_none() {
                return Some(position);
            }
        }
        better
    }
}

/// Returns the peer to which an endpoint loses its turn. `peers` has their expected response times
/// in order, with their positions; `luck` is random, from 0 to 1.
fn gives_way(
    set: &EndpointSet,
    position: usize,
    peers: &[(u32, usize)],
    now: u64,
    luck: f32,
) -> Option<usize> {
    let own = set.stats(position)?;
    let known = &peers[peers.partition_point(|(expected, _)| *expected == 0)..];
    if let Some(&(quickest, peer)) = known.first() {
        // Where most endpoints have become slow, the median is no standard, but the endpoint's
        // usual time is.
        let median = set
            .stats(known[known.len() / 2].1)?
            .response_times()
            .mean()?;
        let standard = Some(own.response_times().usual())
            .filter(|usual| *usual > 0)
            .unwrap_or(median);
        if luck >= (SLOWER_MIN / slower(own, standard.min(median).max(quickest), now)).powi(6) {
            return Some(peer);
        }
    }
    peers.iter().map(|(_, peer)| *peer).find(|peer| {
        set.stats(*peer).is_some_and(|other| {
            is_busier(
                set,
                (position, own.in_flight()),
                (*peer, other.in_flight()),
                BUSIER_MIN,
            ) && may_relieve(other, own, now)
        })
    })
}

/// Compares two positions with their calls in flight: whether the first has more per weight than
/// `factor` times the second, plus one call of the lighter one.
pub(super) fn is_busier(
    set: &EndpointSet,
    one: (usize, u64),
    other: (usize, u64),
    factor: f32,
) -> bool {
    let weight = set.weight_at(one.0) as f32;
    let other_weight = set.weight_at(other.0) as f32;
    one.1 as f32 * other_weight > factor * other.1 as f32 * weight + weight.max(other_weight)
}

/// Reports whether `helper` may take calls from a busier endpoint. It may be idle only because it
/// fails fast, is avoided for being slow, has never responded, or is too quick to be doing the same
/// work.
pub(super) fn may_relieve(helper: &EndpointStats, busier: &EndpointStats, now: u64) -> bool {
    let times = helper.response_times();
    let other = busier.response_times();
    let is_plausible = match times.expected(now) {
        0 => times.at_least(now) as f32 <= LATENCY_NOISE,
        expected => {
            busier.calls() < CALLS_MIN
                || (expected as f32 + LATENCY_NOISE) * QUICKER_MAX >= other.usual() as f32
        }
    };
    is_plausible
        && helper.failures_in_row() <= busier.failures_in_row()
        && slower(helper, other.expected(now), now) <= SLOWER_MIN
}

/// Returns how many times slower than `expected` an endpoint is at least; 1 if it is not slower, or
/// that is unknown.
fn slower(own: &EndpointStats, expected: u32, now: u64) -> f32 {
    let own = own.response_times();
    let ratio = (own.at_least(now) as f32 + LATENCY_NOISE) / (expected as f32 + LATENCY_NOISE);
    if expected == 0 || ratio <= SLOWER_MIN {
        return 1.0;
    }
    (ratio.min(SLOWER_MAX) * (-(own.idle(now) as f32) / HALF_LIFE).exp2()).max(1.0)
}
