//! nginx-compatible ring hash (`hash … consistent`, ketama), identical bit for bit.
//!
//! Each endpoint of weight w puts `points × w` points (160 per unit in nginx) on a ring of 32 bits.
//! Point j of `host:port` is CRC-32 over the bytes of `host`, one zero byte, the digits of `port`,
//! and the four bytes of point j−1, lowest first (zero before the first). A key is looked up by the
//! low 32 bits of its hash. Points with equal hashes are ordered by their endpoints' id, then node.

use super::super::endpoint_set::EndpointSet;
use super::parallel;
use super::ring::{POINTS_MAX, Ring};
use crate::endpoint::Endpoint;

/// Builds the ring with `per_unit` points per unit of weight; `None` for an empty set.
pub(super) fn ketama(set: &EndpointSet, per_unit: u32) -> Option<Ring> {
    let total_weight = set.total_weight();
    let owners = (0u64..)
        .zip(set.ordered())
        .map(|(rank, (_, weight, member))| {
            let count = point_count(weight, total_weight, per_unit);
            ((rank, member.endpoint()), count)
        })
        .collect();

    let words = parallel::points(owners, |(rank, endpoint), words| {
        hash_points(endpoint, rank, words);
    });
    let positions: Vec<u32> = set.ordered().map(|(position, ..)| position).collect();
    Ring::narrow(words, &positions)
}

/// Returns the number of points of an endpoint. If the ring would be too large, all endpoints
/// shrink alike, but each keeps a point.
fn point_count(weight: u32, total_weight: u64, per_unit: u32) -> usize {
    let per_unit = u64::from(per_unit.max(1));
    if total_weight.saturating_mul(per_unit) <= POINTS_MAX {
        return (u64::from(weight) * per_unit) as usize;
    }
    (u128::from(weight) * u128::from(POINTS_MAX) / u128::from(total_weight)).max(1) as usize
}

/// Fills in the points of one endpoint, each as its hash in the upper half above the rank.
fn hash_points(endpoint: &Endpoint, rank: u64, words: &mut [u64]) {
    let mut address_crc = crc32fast::Hasher::new();
    address_crc.update(format!("{}\0{}", endpoint.host(), endpoint.port()).as_bytes());

    // Each point continues the checksum of the address with the point before it.
    let mut point = 0u32;
    for word in words {
        let mut crc = address_crc.clone();
        crc.update(&point.to_le_bytes());
        point = crc.finalize();
        *word = (u64::from(point) << 32) | rank;
    }
}
