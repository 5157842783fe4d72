//! Envoy-compatible ring hash (`ring_hash`), identical bit for bit.
//!
//! Point j of `host:port` on a ring of 64 bits is XXH64, seed 0, over those bytes, `_` and the
//! digits of j. The lightest endpoint has a whole number of points, the least with which the ring
//! has its minimum size; the others have points in proportion to their weights, counted in the
//! order of id and node.

use super::super::endpoint_set::EndpointSet;
use super::super::hash;
use super::parallel;
use super::ring::{POINTS_MAX, Ring};
use crate::endpoint::Endpoint;

/// Builds the ring with the given minimum and maximum number of points; `None` for an empty set.
pub(super) fn envoy_ring(set: &EndpointSet, points_min: u32, points_max: u32) -> Option<Ring> {
    let points_max = u64::from(points_max).min(POINTS_MAX);
    lay_out(set, points_min.into(), points_max, |endpoint| {
        endpoint.authority().as_bytes().to_vec()
    })
}

/// Builds a ring on which the points of an endpoint are hashes of its `name`.
pub(super) fn lay_out(
    set: &EndpointSet,
    points_min: u64,
    points_max: u64,
    name: impl Fn(&Endpoint) -> Vec<u8> + Sync,
) -> Option<Ring> {
    let total_weight = set.total_weight() as f64;
    let lowest_weight = set.weighted().map(|(_, weight)| weight).min()?;
    let lowest_share = f64::from(lowest_weight) / total_weight;

    // The smallest ring on which the lightest endpoint has a whole number of points.
    let lightest_points = (lowest_share * points_min as f64).ceil();
    let ring_size = (lightest_points / lowest_share).min(points_max as f64);

    // Running sums of fractions in Envoy's order, so that both round alike.
    let mut owners = Vec::new();
    let mut points_due = 0.0;
    let mut points_placed = 0;
    for (rank, (_, weight, member)) in (0u32..).zip(set.ordered()) {
        points_due += ring_size * (f64::from(weight) / total_weight);
        let count = (f64::ceil(points_due) as usize).saturating_sub(points_placed);
        points_placed += count;
        owners.push(((rank, member.endpoint()), count));
    }

    let points = parallel::points(owners, |(rank, endpoint), points| {
        hash_points(name(endpoint), rank, points);
    });
    let positions: Vec<u32> = set.ordered().map(|(position, ..)| position).collect();
    Ring::wide(points, &positions)
}

/// Fills in the points of one endpoint: the hashes of `name_0`, `name_1` and so on, with its rank.
fn hash_points(name: Vec<u8>, rank: u32, points: &mut [(u64, u32)]) {
    let mut text = name;
    text.push(b'_');
    let prefix_len = text.len();

    for (number, point) in (0..).zip(points) {
        text.truncate(prefix_len);
        push_digits(&mut text, number);
        *point = (hash::xx64(&text), rank);
    }
}

fn push_digits(text: &mut Vec<u8>, number: u32) {
    if number >= 10 {
        push_digits(text, number / 10);
    }
    text.push(b'0' + (number % 10) as u8);
}
