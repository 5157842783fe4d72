//! Sorts points by hashes that are spread evenly: for millions of points in a third of the time of
//! a comparison sort.

use super::parallel;

/// Points per bucket of the last level, on average.
const BUCKET: usize = 8;
/// More buckets than 2^11 at once would not fit into the TLB.
const BITS_MAX: u32 = 11;

/// Returns the points sorted by hash, those with one hash by their order, and then changed by
/// `finish`.
pub(super) fn by_hash<T: Copy + Ord + Send + Sync>(
    mut points: Vec<T>,
    hash: impl Fn(&T) -> u64 + Sync,
    finish: impl Fn(&mut T) + Sync,
) -> Vec<T> {
    let mut sorted = points.clone();
    let len = points.len();
    let mut parts = Vec::new();
    let mut from = &mut *points;
    let mut to = &mut *sorted;
    for size in distribute(from, to, 0, &hash) {
        let (spare, bucket);
        (spare, from) = from.split_at_mut(size);
        (bucket, to) = to.split_at_mut(size);
        parts.push((bucket, spare));
    }
    parallel::for_each(parts, len, |(bucket, spare)| {
        sort_below(bucket, spare, bits(len), &hash);
        bucket.iter_mut().for_each(&finish);
    });
    sorted
}

/// Sorts points whose hashes have the first `equal` bits in common. `spare` has the same length.
fn sort_below<T: Copy + Ord>(
    points: &mut [T],
    spare: &mut [T],
    equal: u32,
    hash: &impl Fn(&T) -> u64,
) {
    if points.len() <= 128 * BUCKET || equal > u64::BITS - BITS_MAX {
        return points.sort_unstable();
    }
    let below = equal + bits(points.len());
    let mut start = 0;
    for size in distribute(points, spare, equal, hash) {
        let bucket = start..start + size;
        sort_below(&mut spare[bucket.clone()], &mut points[bucket], below, hash);
        start += size;
    }
    points.copy_from_slice(spare);
}

/// Copies points into buckets by the bits of their hashes that follow the first `equal`; returns
/// the buckets' sizes.
fn distribute<T: Copy>(
    from: &[T],
    to: &mut [T],
    equal: u32,
    hash: &impl Fn(&T) -> u64,
) -> Vec<usize> {
    let bits = bits(from.len());
    let bucket = |point: &T| {
        (hash(point) << equal)
            .checked_shr(u64::BITS - bits)
            .unwrap_or(0) as usize
    };
    let mut sizes = vec![0; 1 << bits];
    for point in from {
        sizes[bucket(point)] += 1;
    }
    let mut sum = 0;
    let mut next: Vec<usize> = sizes.iter().map(|size| (sum, sum += size).0).collect();
    for point in from {
        let place = &mut next[bucket(point)];
        to[*place] = *point;
        *place += 1;
    }
    sizes
}

/// The number of hash bits by which to distribute this many points.
fn bits(points: usize) -> u32 {
    (points / BUCKET).checked_ilog2().unwrap_or(0).min(BITS_MAX)
}

#[cfg(test)]
mod tests {
    use super::super::super::hash;
    use super::*;

    #[test]
    fn hashes_are_sorted_however_many_they_are_and_however_they_crowd() {
        for (len, keep) in [u64::MAX, u64::MAX >> 20, 0xFF, 0]
            .into_iter()
            .flat_map(|keep| {
                [
                    0,
                    1,
                    7,
                    8,
                    40_000,
                    if keep == u64::MAX { 1_100_000 } else { 2 },
                ]
                .map(|len| (len, keep))
            })
        {
            let points: Vec<(u64, u32)> = (0..len)
                .map(|n| (hash::mix(n.into()) & keep, n ^ 7))
                .collect();
            let mut expected = points.clone();
            expected.sort_unstable();
            let finished = expected
                .iter()
                .map(|(hash, owner)| (*hash, owner + 1))
                .collect::<Vec<_>>();
            assert!(
                by_hash(points, |(hash, _)| *hash, |(_, owner)| *owner += 1) == finished,
                "{len} {keep:x}"
            );
        }
    }
}
