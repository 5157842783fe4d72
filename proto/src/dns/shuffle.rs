//! The random order of answers, in which larger weights come first more often.
//!
//! Resolvers use the first address, so the order distributes the load. Weighted sampling without
//! replacement by exponential keys (Efraimidis and Spirakis, 2006): each row draws `-ln(u) /
//! weight`, and the smallest value comes first.

use std::cmp::Reverse;
use std::collections::BinaryHeap;

/// A small random number generator (SplitMix64, Steele et al., 2014); not suitable for secrets.
struct Random(u64);

impl Random {
    fn word(&mut self) -> u64 {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mut z = self.0;
        z = (z ^ (z >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        z = (z ^ (z >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        z ^ (z >> 31)
    }

    /// Returns a number from (0, 1].
    fn unit(&mut self) -> f64 {
        // A double has 53 bits of precision.
        const STEPS: f64 = (1_u64 << 53) as f64;
        ((self.word() >> 11) + 1) as f64 / STEPS
    }
}

/// Returns items in a random order determined by the seed; those of weight 0 come last. A reply
/// takes only the first few, so each is found when it is asked for.
pub(super) fn shuffled<T>(
    items: &[T],
    seed: u64,
    weight: impl Fn(&T) -> u16,
) -> impl Iterator<Item = &T> {
    let mut random = Random(seed);
    let places = items.iter().enumerate().map(|(position, item)| {
        let weight = weight(item);
        // Items of weight 0 get a key, too, so that their order among themselves is random.
        let key = (random.unit().ln() / f64::from(weight.max(1))).abs();
        // Positive numbers have the order of their bits.
        Reverse((weight == 0, key.to_bits(), position))
    });

    let mut places: BinaryHeap<_> = places.collect();
    std::iter::from_fn(move || places.pop().map(|Reverse((.., position))| &items[position]))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn first_place_is_shared_by_weight() {
        const ROUNDS: u64 = 20_000;
        let mut first = [0_u64; 4];
        for seed in 0..ROUNDS {
            let items = [(0, 1), (1, 3), (2, 6), (3, 0)];
            let mut order = shuffled(&items, seed, |(_, weight)| *weight);
            first[order.next().unwrap().0] += 1;
        }
        // Seeds are fixed, so the counts are too; the bounds document the intended distribution.
        assert_eq!(first[3], 0, "weight 0 comes last");
        for (place, weight) in [(0, 1), (1, 3), (2, 6)] {
            let expect = ROUNDS * weight / 10;
            assert!(first[place].abs_diff(expect) < ROUNDS / 50, "{first:?}");
        }
    }

    #[test]
    fn a_shuffle_keeps_every_item() {
        for seed in 0..100 {
            let items: Vec<u16> = (0..50).collect();
            let mut order: Vec<u16> = shuffled(&items, seed, |item| *item).copied().collect();
            order.sort_unstable();
            assert_eq!(order, items);
        }
    }
}
