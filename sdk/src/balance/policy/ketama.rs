//! nginx-compatible ring hash (`hash … consistent`, ketama), identical bit for bit.
//!
//! Each endpoint of weight w puts `points × w` points (160 per unit in nginx) on a ring of 32 bits.
//! Point j of `host:port` is CRC-32 over the bytes of `host`, one zero byte, the digits of `port`,
//! and the four bytes of point j−1, lowest first (zero before the first). A key is looked up by the
//! low 32 bits of its hash. Points with equal hashes are ordered by their endpoints' id, then node.

use super::super::endpoint_set::EndpointSet;
use super::parallel;
use super::ring::{POINTS_MAX, Ring};

/// Builds the ring with `per_unit` points per unit of weight; `None` for an empty set.
pub(super) fn ketama(set: &EndpointSet, per_unit: u32) -> Option<Ring> {
    let per_unit = u64::from(per_unit.max(1));
    let total: u64 = set.weights().iter().map(|weight| u64::from(*weight)).sum();
    let points = |weight: u32| match total.saturating_mul(per_unit) <= POINTS_MAX {
        true => u64::from(weight) * per_unit,
        false => (u128::from(weight) * u128::from(POINTS_MAX) / u128::from(total)).max(1) as u64,
    };
    let owners = (0u64..).zip(set.ordered());
    let owners = owners
        .map(|(rank, (_, weight, member))| ((rank, member.endpoint()), points(weight) as usize))
        .collect();
    let words = parallel::points(owners, |(rank, endpoint), words: &mut [u64]| {
        let mut name = crc32fast::Hasher::new();
        name.update(format!("{}\0{}", endpoint.host(), endpoint.port()).as_bytes());
        let mut point = 0u32;
        for word in words {
            let mut crc = name.clone();
            crc.update(&point.to_le_bytes());
            point = crc.finalize();
            *word = u64::from(point) << 32 | rank;
        }
    });
    let positions: Vec<u32> = set.ordered().map(|(position, ..)| position).collect();
    Ring::narrow(words, &positions)
}
