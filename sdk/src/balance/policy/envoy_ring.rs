//! Envoy-compatible ring hash (`ring_hash`), identical bit for bit.
//!
//! Point j of `host:port` on a ring of 64 bits is XXH64, seed 0, over those bytes, `_` and the
//! digits of j. The lightest endpoint has a whole number of points, the least with which the ring
//! has its minimum size; the others have points in proportion to their weights, counted in the
//! order of id and node. Hashing over slots falls back to the same ring by id and node instead of
//! the address.

use super::super::endpoint_set::EndpointSet;
use super::super::hash;
use super::parallel;
use super::ring::{POINTS_MAX, Ring};
use crate::endpoint::Endpoint;

/// Points per endpoint of a ring by id: its balance and disruption are those of nginx's ring.
const POINTS_BY_ID: u64 = 160;

/// Builds the ring with the given minimum and maximum number of points; `None` for an empty set.
pub(super) fn envoy_ring(set: &EndpointSet, points_min: u32, points_max: u32) -> Option<Ring> {
    let points_max = u64::from(points_max).min(POINTS_MAX);
    lay_out(set, points_min.into(), points_max, |endpoint| {
        endpoint.authority().as_bytes().to_vec()
    })
}

/// Builds a ring by id and node, with a zero byte between them.
pub(super) fn ring_by_id(set: &EndpointSet) -> Option<Ring> {
    lay_out(
        set,
        u64::from(set.len()) * POINTS_BY_ID,
        POINTS_MAX,
        |endpoint| {
            let (id, node) = endpoint.identity();
            [id.as_bytes(), &[0], node.as_bytes()].concat()
        },
    )
}

fn lay_out(
    set: &EndpointSet,
    min: u64,
    max: u64,
    name: impl Fn(&Endpoint) -> Vec<u8> + Sync,
) -> Option<Ring> {
    let total: u64 = set.weights().iter().map(|weight| u64::from(*weight)).sum();
    let share = |weight: u32| f64::from(weight) / total as f64;
    let lightest = share(set.weighted().map(|(_, weight)| weight).min()?);
    let scale = ((lightest * min as f64).ceil() / lightest).min(max as f64);
    // Running sums of fractions in Envoy's order, so that both round alike.
    let mut target = 0.0;
    let mut placed = 0;
    let owners = (0u32..)
        .zip(set.ordered())
        .map(|(rank, (_, weight, member))| {
            target += scale * share(weight);
            let before = placed;
            placed = placed.max(f64::ceil(target) as usize);
            ((rank, member.endpoint()), placed - before)
        });
    let points = parallel::points(owners.collect(), |(rank, endpoint), points| {
        let mut text = name(endpoint);
        text.push(b'_');
        let len = text.len();
        for (number, point) in (0..).zip(points) {
            text.truncate(len);
            push_digits(&mut text, number);
            *point = (hash::xx64(&text), rank);
        }
    });
    let positions: Vec<u32> = set.ordered().map(|(position, ..)| position).collect();
    Ring::wide(points, &positions)
}

fn push_digits(text: &mut Vec<u8>, number: u32) {
    if number >= 10 {
        push_digits(text, number / 10);
    }
    text.push(b'0' + (number % 10) as u8);
}
