//! Smooth weighted round robin: each endpoint in turn by weight, evenly interleaved.
//!
//! One slot of the round for each unit of an endpoint's share, spread as evenly as the shares
//! allow.

use std::cmp::Reverse;

use super::super::endpoint_set::EndpointSet;
use super::super::hash;
use super::rotation::{Rotation, shuffled};

/// Slots that a round may always have, which is the inverse of its precision.
const SLOTS_MIN: u64 = 4096;
/// The number of slots per endpoint above which precision is given up to save memory.
const SLOTS_PER_ENDPOINT: u64 = 4;
/// Slots to which a round may grow, so that a very light endpoint still gets one.
const SLOTS_FOR_LIGHT: u64 = 65_536;

/// Builds the rotation; `None` for an empty set.
pub(super) fn weighted_round_robin(set: &EndpointSet, seed: u64) -> Option<Rotation> {
    let (positions, weights): (Vec<u32>, Vec<u32>) = shuffled(set, seed).unzip();
    let order = interleave(&shares(&weights), seed as u32);
    Rotation::new(
        order
            .into_iter()
            .map(|rank| positions[rank as usize])
            .collect(),
    )
}

/// Returns the number of slots in a round for each weight, exact to less than one slot.
fn shares(weights: &[u32]) -> Vec<u32> {
    let total: u64 = weights.iter().map(|weight| u64::from(*weight)).sum();
    let Some(lightest) = weights.iter().copied().filter(|weight| *weight > 0).min() else {
        return vec![0; weights.len()];
    };

    // The exact round is the weights divided by their common divisor. It may be too long.
    let divisor = weights.iter().copied().fold(0, gcd).max(1);
    let usual_slots = SLOTS_MIN.max(weights.len() as u64 * SLOTS_PER_ENDPOINT);
    if total / u64::from(divisor) <= usual_slots {
        return weights.iter().map(|weight| weight / divisor).collect();
    }

    let slots_for_lightest = total.div_ceil(u64::from(lightest)).min(SLOTS_FOR_LIGHT);
    apportion(weights, total, usual_slots.max(slots_for_lightest))
}

/// Divides `slots` among weights that add up to `total`, by the method of the largest remainder.
fn apportion(weights: &[u32], total: u64, slots: u64) -> Vec<u32> {
    let mut shares = Vec::with_capacity(weights.len());
    let mut claims = Vec::with_capacity(weights.len());
    for (rank, weight) in weights.iter().enumerate() {
        let exact = u128::from(slots) * u128::from(*weight);
        let share = (exact / u128::from(total)) as u32;
        let remainder = (exact % u128::from(total)) as u64;
        shares.push(share);

        // Endpoints that would get no slot come before all remainders; the bound of one slot still
        // holds.
        let is_starved = share == 0 && *weight != 0;
        claims.push((Reverse((is_starved, remainder)), rank));
    }

    // Rounding down has left some slots over. They go to the strongest claims.
    let left_over = slots - shares.iter().map(|share| u64::from(*share)).sum::<u64>();
    claims.sort_unstable();
    for (_, rank) in claims.into_iter().take(left_over as usize) {
        shares[rank] += 1;
    }
    shares
}

/// Orders the slots of a round, and returns the index in `shares` of each slot's endpoint.
///
/// The j-th of k slots of an endpoint belongs at (j + phase) / k of the round. Phases step by the
/// golden ratio, which keeps any number of them well apart, so that with weights 5, 1, 1 the two
/// light endpoints are not neighbours: `a b a a a c a`.
fn interleave(shares: &[u32], seed: u32) -> Vec<u32> {
    const PHASE_STEP: u32 = (hash::GOLDEN >> 32) as u32;

    // Phases and places are fractions of 2^32. A slot is its place above its endpoint's rank, so
    // that sorting the numbers sorts by place.
    let mut slots = Vec::with_capacity(shares.iter().map(|share| *share as usize).sum());
    for (rank, share) in (0u32..).zip(shares) {
        let phase = u64::from(seed.wrapping_add(rank.wrapping_mul(PHASE_STEP)));
        for nth in 0..u64::from(*share) {
            // Below 2^32, since nth < share.
            let place = ((nth << 32) | phase) / u64::from(*share);
            slots.push((place << 32) | u64::from(rank));
        }
    }

    slots.sort_unstable();
    slots.into_iter().map(|slot| slot as u32).collect()
}

fn gcd(a: u32, b: u32) -> u32 {
    if b == 0 { a } else { gcd(b, a % b) }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn small_weights_are_exact_and_well_mixed() {
        assert_eq!(shares(&[5, 1, 1]), [5, 1, 1]);
        assert_eq!(shares(&[100, 200, 300]), [1, 2, 3]);
        let order = interleave(&[5, 1, 1], 0x8000_0000);
        assert_eq!(order, [0, 1, 0, 0, 0, 2, 0]);
    }

    #[test]
    fn a_very_light_endpoint_still_gets_a_slot() {
        let shares = shares(&[65_535, 65_534, 1]);
        assert!(shares[2] == 1 && shares[0] >= shares[1]);
    }

    proptest! {
        #[test]
        fn a_share_is_exact_to_one_in_4096(weights in proptest::collection::vec(1u32..100_000, 1..60)) {
            let shares = shares(&weights);
            let slots: u64 = shares.iter().map(|share| u64::from(*share)).sum();
            let total: u64 = weights.iter().map(|weight| u64::from(*weight)).sum();
            for (share, weight) in shares.iter().zip(&weights) {
                let got = f64::from(*share) / slots as f64;
                let due = f64::from(*weight) / total as f64;
                prop_assert!((got - due).abs() <= 1.0 / 4096.0, "{got} for {due}");
            }
        }

        #[test]
        fn the_order_holds_every_share_and_spreads_it(
            shares in proptest::collection::vec(1u32..50, 1..20), seed: u32,
        ) {
            let order = interleave(&shares, seed);
            let slots = order.len() as f64;
            for (rank, share) in shares.iter().enumerate() {
                let at: Vec<usize> = (0..order.len()).filter(|i| order[*i] as usize == rank).collect();
                prop_assert_eq!(at.len(), *share as usize);
                // Between two turns of one endpoint, each other one gets at most its share and one
                // more.
                let due = slots / f64::from(*share);
                for pair in at.windows(2) {
                    prop_assert!((pair[1] - pair[0]) as f64 <= due + shares.len() as f64);
                }
            }
        }
    }
}
