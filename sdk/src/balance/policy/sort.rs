//! Sorts points by hashes that are spread evenly: for millions of points in a third of the time of
//! a comparison sort.
//!
//! It is a radix sort from the highest bits down. The leading bits of a hash select a bucket, and
//! each bucket is sorted by the bits that follow, until it is small enough for a comparison sort.

use super::parallel;

/// Points per bucket of the last level, on average.
const BUCKET: usize = 8;
/// More buckets than 2^11 at once would not fit into the TLB.
const BITS_MAX: u32 = 11;
/// Up to this many points are sorted by comparison.
const COMPARISON_SORT_MAX: usize = 128 * BUCKET;

/// Returns the points sorted by hash, those with one hash by their order, and then changed by
/// `finish`.
pub(super) fn by_hash<T: Copy + Ord + Send + Sync>(
    mut points: Vec<T>,
    hash: impl Fn(&T) -> u64 + Sync,
    finish: impl Fn(&mut T) + Sync,
) -> Vec<T> {
    let len = points.len();
    let mut sorted = points.clone();
    let sizes = distribute(&points, &mut sorted, 0, &hash);

    // The input has been copied, so each bucket gets a part of it as scratch space.
    let mut parts = Vec::new();
    let mut buckets = &mut *sorted;
    let mut scratch = &mut *points;
    for size in sizes {
        let (bucket, later_buckets) = buckets.split_at_mut(size);
        let (bucket_scratch, later_scratch) = scratch.split_at_mut(size);
        parts.push((bucket, bucket_scratch));
        buckets = later_buckets;
        scratch = later_scratch;
    }

    parallel::for_each(parts, len, |(bucket, scratch)| {
        sort_bucket(bucket, scratch, radix_bits(len), &hash);
        for point in bucket {
            finish(point);
        }
    });
    sorted
}

/// Sorts points whose hashes have the first `common_bits` in common. `scratch` has the same length.
fn sort_bucket<T: Copy + Ord>(
    points: &mut [T],
    scratch: &mut [T],
    common_bits: u32,
    hash: &impl Fn(&T) -> u64,
) {
    let are_bits_used_up = common_bits > u64::BITS - BITS_MAX;
    if points.len() <= COMPARISON_SORT_MAX || are_bits_used_up {
        points.sort_unstable();
        return;
    }

    // The smaller buckets are in `scratch`, so the two slices swap roles on the next level.
    let sizes = distribute(points, scratch, common_bits, hash);
    let common_bits = common_bits + radix_bits(points.len());
    let mut start = 0;
    for size in sizes {
        let end = start + size;
        sort_bucket(
            &mut scratch[start..end],
            &mut points[start..end],
            common_bits,
            hash,
        );
        start = end;
    }
    points.copy_from_slice(scratch);
}

/// Copies points into buckets by the bits of their hashes that follow the first `common_bits`;
/// returns the buckets' sizes.
fn distribute<T: Copy>(
    from: &[T],
    to: &mut [T],
    common_bits: u32,
    hash: &impl Fn(&T) -> u64,
) -> Vec<usize> {
    let bits = radix_bits(from.len());
    let mut sizes = vec![0; 1 << bits];
    for point in from {
        sizes[bucket_of(hash(point), common_bits, bits)] += 1;
    }

    // Each bucket is filled from where the ones before it end.
    let mut next_free = Vec::with_capacity(sizes.len());
    let mut start = 0;
    for size in &sizes {
        next_free.push(start);
        start += size;
    }

    for point in from {
        let index = &mut next_free[bucket_of(hash(point), common_bits, bits)];
        to[*index] = *point;
        *index += 1;
    }
    sizes
}

/// Returns the `bits` of a hash that follow its first `common_bits`.
#[inline]
fn bucket_of(hash: u64, common_bits: u32, bits: u32) -> usize {
    // With no bits there is one bucket, and the shift would overflow.
    let remaining = hash << common_bits;
    remaining.checked_shr(u64::BITS - bits).unwrap_or(0) as usize
}

/// The number of hash bits by which to distribute this many points.
fn radix_bits(points: usize) -> u32 {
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
