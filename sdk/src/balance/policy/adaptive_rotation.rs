//! Weighted round robin that skips an endpoint which is clearly slower or busier than its peers: the core of the
//! default policy.
//!
//! Endpoints that are about equally fast keep their turns, so their shares are those of their weights at any rate. An
//! endpoint is compared with a few others, by what this process saw of its own calls. A slower one keeps its turn by a
//! chance that falls steeply with the ratio and rises again while it is not called, so that its recovery is noticed.

use super::super::endpoint_set::EndpointSet;
use super::super::hash;
use super::super::picker::{PickContext, Picker};
use super::super::request::PickRequest;
use super::rotation::Rotation;
use super::weighted_round_robin::weighted_round_robin;
use crate::endpoint::EndpointStats;

/// The number of peers with which an endpoint is compared.
const PEERS: usize = 3;
/// The maximum number of turns per pick; after that, the call goes to the peer that beat the last candidate.
const TURNS_MAX: u32 = 4;
/// Added to both response times before they are compared, in microseconds: smaller differences are noise.
const LATENCY_NOISE: f32 = 500.0;
/// The latency ratio up to which an endpoint counts as equal to a peer.
const SLOWER_MIN: f32 = 2.0;
/// The cap on the latency ratio, which bounds the time until the endpoint is tried again.
const SLOWER_MAX: f32 = 6.0;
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
    fn pick(&self, set: &EndpointSet, request: &PickRequest<'_>, context: &mut PickContext<'_>) -> Option<usize> {
        let now = set.snapshot().ejections().clock().micros();
        let mut better = None;
        for _ in 0..TURNS_MAX {
            let position = self.0.pick(set, request, context)?;
            // Peek, because taking a turn would make the rotation skip an endpoint.
            let random = context.peek_random();
            let peers = set.around(hash::below(random as u32, set.len()));
            let peers = peers.filter(|peer| *peer != position && context.allows(set, request, *peer));
            let luck = (random >> 40) as f32 / (1u32 << 24) as f32;
            better = peers.take(PEERS).find(|peer| gives_way(set, position, *peer, now, luck));
            if better.is_none() {
                return Some(position);
            }
        }
        better
    }
}

/// Reports whether an endpoint loses its turn because of a peer. `luck` is random, from 0 to 1.
fn gives_way(set: &EndpointSet, position: usize, peer: usize, now: u64, luck: f32) -> bool {
    let (Some(own), Some(other)) = (set.stats(position), set.stats(peer)) else { return false };
    is_busier(set, (position, own.in_flight()), (peer, other.in_flight()), BUSIER_MIN) && may_relieve(other, own, now)
        || luck >= (SLOWER_MIN / slower(own, other, now)).powi(6)
}

/// Compares two positions with their calls in flight: whether the first has more per weight than `factor` times the second,
/// plus one call of the lighter one.
pub(super) fn is_busier(set: &EndpointSet, one: (usize, u64), other: (usize, u64), factor: f32) -> bool {
    let (weight, other_weight) = (set.weight_at(one.0) as f32, set.weight_at(other.0) as f32);
    one.1 as f32 * other_weight > factor * other.1 as f32 * weight + weight.max(other_weight)
}

/// Reports whether `helper` may take calls from a busier endpoint. It may be idle only because it fails fast, is
/// avoided for being slow, or has never responded.
pub(super) fn may_relieve(helper: &EndpointStats, busier: &EndpointStats, now: u64) -> bool {
    let times = helper.response_times();
    let is_unproven = times.expected(now) == 0 && times.at_least(now) as f32 > LATENCY_NOISE;
    !is_unproven && helper.failures_in_row() <= busier.failures_in_row() && slower(helper, busier, now) <= SLOWER_MIN
}

/// Returns how many times slower an endpoint is than a peer at least; 1 if it is not slower, or the peer has never
/// responded.
fn slower(own: &EndpointStats, peer: &EndpointStats, now: u64) -> f32 {
    let (own, expected) = (own.response_times(), peer.response_times().expected(now));
    let ratio = (own.at_least(now) as f32 + LATENCY_NOISE) / (expected as f32 + LATENCY_NOISE);
    if expected == 0 || ratio <= SLOWER_MIN {
        return 1.0;
    }
    (ratio.min(SLOWER_MAX) * (-(own.idle(now) as f32) / HALF_LIFE).exp2()).max(1.0)
}
