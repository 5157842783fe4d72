//! The random order of answers, in which larger weights come first more often.
//!
//! Resolvers use the first address, so the order distributes the load. Weighted sampling without
//! replacement by exponential keys (Efraimidis and Spirakis, 2006): each row draws `-ln(u) /
//! weight`, and the smallest value comes first.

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

/// Sorts items in a random order determined by the seed; those of weight 0 come last.
pub(super) fn shuffle<T>(items: &mut Vec<T>, seed: u64, weight: impl Fn(&T) -> u16) {
    let mut random = Random(seed);
    let mut keyed = Vec::with_capacity(items.len());
    for item in items.drain(..) {
        let weight = weight(&item);
        // Items of weight 0 get a key, too, so that their order among themselves is random.
        let key = -random.unit().ln() / f64::from(weight.max(1));
        keyed.push(Keyed {
            is_last: weight == 0,
            key,
            item,
        });
    }

    keyed.sort_by(|a, b| {
        a.is_last
            .cmp(&b.is_last)
            .then_with(|| a.key.total_cmp(&b.key))
    });
    items.extend(keyed.into_iter().map(|keyed| keyed.item));
}

/// An item with its position in the random order.
struct Keyed<T> {
    is_last: bool,
    key: f64,
    item: T,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn first_place_is_shared_by_weight() {
        const ROUNDS: u64 = 20_000;
        let mut first = [0_u64; 4];
        for seed in 0..ROUNDS {
            let mut items = vec![(0, 1), (1, 3), (2, 6), (3, 0)];
            shuffle(&mut items, seed, |(_, weight)| *weight);
            first[items[0].0] += 1;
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
            let mut items: Vec<u16> = (0..50).collect();
            shuffle(&mut items, seed, |item| *item);
            items.sort_unstable();
            assert!(items.iter().copied().eq(0..50));
        }
    }
}
