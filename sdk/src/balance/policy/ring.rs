//! Consistent hashing on a ring: a key belongs to the first point at or above its hash, past the
//! last point to the first.
//!
//! Where the points are is decided in `ketama` and `envoy_ring`. This file makes the look-up read
//! one cache line, where a binary search would read many.
//!
//! The ring is cut into equal *arcs*, and each arc has one *line* of sixteen words. A word stands
//! for one point: its *place* within the arc in the upper bits, and its owner in the lower ones.
//! The unused words of a line have the highest place, and the owner of the first point after the
//! arc:
//!
//! ```text
//! ring   ──|───a─────c───────b──|────d───      a, b, c, d: points, named by their owners
//!                 ↑ key, at place 30
//! line     | 15,a | 45,c | 85,b | max,d | max,d | … |
//! ```
//!
//! The number of words below the key's place, here 1, is the index of the word with its owner.
//! The sorted points are searched instead in two rare cases: the bits left for places do not tell
//! the key from a point, or an arc has more points than its line has room for.

use std::ops::Range;

use super::super::endpoint_set::EndpointSet;
use super::super::hash;
use super::super::picker::{PickContext, Picker};
use super::super::request::PickRequest;
use super::{parallel, sort};

/// The maximum number of points on a ring, which take 1.6 GB. Beyond that the points of all
/// endpoints shrink alike.
pub(super) const POINTS_MAX: u64 = 1 << 26;
/// Words of a line.
const WORDS: usize = 16;
/// Points per line on average. One line in 120 has more points than words.
const POINTS_PER_LINE: usize = 8;
/// Words have 31 bits, so that the highest bit of a difference says which of two is less.
const WORD_BITS: u32 = 31;
/// Marks a line without room for all points of its arc.
const OVERFULL: u32 = u32::MAX >> (u32::BITS - WORD_BITS);
/// The maximum number of points visited after the key's own to find an allowed endpoint.
const WALK_MAX: usize = 512;
/// The bits of a narrow point that hold its hash.
const NARROW_HASH: u64 = u64::MAX << 32;

/// Picks by the hash of a key.
#[derive(Debug)]
pub(super) struct Ring {
    lines: Box<[Line]>,
    /// The bits of a word that hold the place within the arc; the others hold the owner.
    place_mask: u32,
    /// Whether a key at the place of a point always has the hash of that point.
    is_exact: bool,
    points: Points,
}

/// The points of one arc, in order.
#[derive(Clone, Copy, Debug)]
#[repr(align(64))]
struct Line([u32; WORDS]);

/// All points, in order.
#[derive(Debug)]
enum Points {
    /// A ring of 32 bits: the hash above the owner's position.
    Narrow(Box<[u64]>),
    /// A ring of 64 bits: hash and the owner's position.
    Wide(Box<[(u64, u32)]>),
}

impl Points {
    fn len(&self) -> usize {
        match self {
            Self::Narrow(words) => words.len(),
            Self::Wide(points) => points.len(),
        }
    }

    /// Returns hash (that of a narrow ring in the upper half) and owner; after the last point comes
    /// the first.
    #[inline]
    fn at(&self, number: usize) -> (u64, u32) {
        let number = if number < self.len() {
            number
        } else {
            number - self.len()
        };
        match self {
            Self::Narrow(words) => (words[number] & NARROW_HASH, words[number] as u32),
            Self::Wide(points) => points[number],
        }
    }

    /// Returns the number of the first point at or above a key; one past the last if there is none.
    fn first_from(&self, key: u64) -> usize {
        match self {
            Self::Narrow(words) => words.partition_point(|word| (*word & NARROW_HASH) < key),
            Self::Wide(points) => points.partition_point(|(hash, _)| *hash < key),
        }
    }
}

impl Ring {
    /// Builds a ring of 32 bits from words of a hash above the owner's rank. `positions` are the
    /// owners by rank: of two points with one hash the lower rank comes first. `None` without
    /// points.
    pub(super) fn narrow(words: Vec<u64>, positions: &[u32]) -> Option<Self> {
        // Ranks decide ties in the sort. After it, each is replaced by its position.
        let sorted = sort::by_hash(
            words,
            |word| *word,
            |word| {
                let rank = *word as u32;
                *word = (*word & NARROW_HASH) | u64::from(positions[rank as usize]);
            },
        );
        Self::new(Points::Narrow(sorted.into()), positions)
    }

    /// Builds a ring of 64 bits from hashes with the owner's rank; otherwise as [`Self::narrow`].
    pub(super) fn wide(points: Vec<(u64, u32)>, positions: &[u32]) -> Option<Self> {
        let sorted = sort::by_hash(
            points,
            |(hash, _)| *hash,
            |(_, owner)| *owner = positions[*owner as usize],
        );
        Self::new(Points::Wide(sorted.into()), positions)
    }

    fn new(points: Points, positions: &[u32]) -> Option<Self> {
        if points.len() == 0 {
            return None;
        }

        // Owners get the bits that they need, and places all others. There is room for one more
        // than the highest owner, so that no word equals `OVERFULL`.
        let highest_owner = positions.iter().max()?;
        let owner_bits = u32::BITS - (highest_owner + 1).leading_zeros();
        let place_mask = u32::MAX.checked_shl(owner_bits).unwrap_or(0) & OVERFULL;
        let lines = build_lines(&points, place_mask);

        // From one hash of 32 bits to the next, the offset in the arc grows by the number of lines.
        // If that is more than the bits that a place drops, no two hashes have the same place.
        let dropped_offset_max = !(place_mask << (u32::BITS - WORD_BITS)) as usize;
        let is_exact = matches!(points, Points::Narrow(_)) && lines.len() > dropped_offset_max;

        Some(Self {
            lines,
            place_mask,
            is_exact,
            points,
        })
    }

    /// Returns the position of a key's owner; a ring of 32 bits has its keys in the upper half.
    #[inline]
    fn owner(&self, key: u64) -> usize {
        let (line, offset) = arc(key, self.lines.len());
        let place = place(offset, self.place_mask);
        let Line(words) = &self.lines[line];

        // Counts by the sign of differences, which takes few instructions: instructions that wait
        // for a cache miss keep the CPU from fetching the next line.
        let words_below = words
            .iter()
            .map(|word| word.wrapping_sub(place) >> WORD_BITS)
            .sum::<u32>() as usize;
        // The last word is never below a place; the remainder lets the compiler drop the bounds
        // check.
        let word = words[words_below % WORDS];

        // At the same place as a point, the key may lie just before it or just after it.
        if word == OVERFULL || (!self.is_exact && word & self.place_mask == place) {
            return self.search(key);
        }
        (word & !self.place_mask) as usize
    }

    /// Returns the position of the owner of a call's hash.
    #[inline]
    pub(super) fn owner_of(&self, hash: u64) -> usize {
        self.owner(self.key_of(hash))
    }

    /// Returns the points of one round from a call's hash, as distance and owner's position.
    pub(super) fn round(&self, hash: u64) -> impl Iterator<Item = (u64, usize)> {
        let key = self.key_of(hash);
        let first = self.points.first_from(key);
        (first..first + self.points.len()).map(move |number| {
            let (point, owner) = self.points.at(number);
            (point.wrapping_sub(key), owner as usize)
        })
    }

    /// Returns where a call's hash lies on the ring. A ring of 32 bits uses its low half.
    #[inline]
    fn key_of(&self, hash: u64) -> u64 {
        if self.is_narrow() { hash << 32 } else { hash }
    }

    #[inline]
    pub(super) fn is_narrow(&self) -> bool {
        matches!(self.points, Points::Narrow(_))
    }

    /// Returns all points in order, as hash and owner.
    #[cfg(test)]
    pub(super) fn all(&self) -> impl Iterator<Item = (u64, u32)> {
        (0..self.points.len()).map(|number| self.points.at(number))
    }

    /// As [`Self::owner`], by a binary search of all points.
    #[cold]
    #[inline(never)]
    fn search(&self, key: u64) -> usize {
        let (_, owner) = self.points.at(self.points.first_from(key));
        owner as usize
    }
}

impl Picker for Ring {
    /// Goes on round the ring where the owner is not allowed, so its keys spread over all
    /// endpoints.
    #[inline]
    fn pick(
        &self,
        set: &EndpointSet,
        request: &PickRequest<'_>,
        context: &mut PickContext<'_>,
    ) -> Option<usize> {
        // A call without a key may go to any endpoint.
        let hash = request.hashed().unwrap_or_else(|| context.random());
        let owner = self.owner_of(hash);
        if context.allows(set, request, owner) {
            return Some(owner);
        }

        let first = self.points.first_from(self.key_of(hash));
        for number in first..first + WALK_MAX.min(self.points.len()) {
            let (_, owner) = self.points.at(number);
            if context.allows(set, request, owner as usize) {
                return Some(owner as usize);
            }
        }

        context.first_allowed(set, request, hash::below(hash as u32, set.len()))
    }
}

/// Builds the line of every arc, on all cores for a large ring.
fn build_lines(points: &Points, place_mask: u32) -> Box<[Line]> {
    /// Lines that one thread fills at a time.
    const PART: usize = 1 << 12;

    let arcs = points.len().div_ceil(POINTS_PER_LINE);
    let mut lines = vec![Line([0; WORDS]); arcs].into_boxed_slice();

    let parts = lines.chunks_mut(PART).enumerate().collect();
    parallel::for_each(parts, points.len(), |(part, lines)| {
        // Only the first point of a part takes a search. Each further arc begins where the one
        // before it ends.
        let first_arc = part * PART;
        let mut end = points.first_from(arc_start(first_arc, arcs));
        for (this_arc, line) in (first_arc..).zip(lines) {
            let start = end;
            while end < points.len() {
                let (hash, _) = points.at(end);
                let (arc_of_point, _) = arc(hash, arcs);
                if arc_of_point != this_arc {
                    break;
                }
                end += 1;
            }
            *line = build_line(points, start..end, arcs, place_mask);
        }
    });
    lines
}

/// Builds the line of one arc, which has the points with the given numbers.
#[inline]
fn build_line(points: &Points, numbers: Range<usize>, arcs: usize, place_mask: u32) -> Line {
    // A key beyond the last point of the arc belongs to the next point on the ring.
    let (_, next_owner) = points.at(numbers.end);
    let mut words = [place_mask | next_owner; WORDS];

    let is_overfull = numbers.len() >= WORDS;
    for (word, number) in words.iter_mut().zip(numbers) {
        let (hash, owner) = points.at(number);
        let (_, offset) = arc(hash, arcs);
        *word = place(offset, place_mask) | owner;
    }

    if is_overfull {
        words[WORDS - 1] = OVERFULL;
    }
    Line(words)
}

/// Returns the arc of a hash, and its offset in the arc as a fraction of 2^32.
#[inline]
fn arc(hash: u64, arcs: usize) -> (usize, u32) {
    // The hash as a fraction of the ring, times the number of arcs: in fixed point, the whole part
    // is the arc.
    let scaled = (hash >> 32) * arcs as u64;
    ((scaled >> 32) as usize, scaled as u32)
}

/// Returns the least hash in an arc: the inverse of [`arc`].
fn arc_start(number: usize, arcs: usize) -> u64 {
    ((number as u64) << 32).div_ceil(arcs as u64) << 32
}

/// Shortens an offset in an arc to a place, as words hold it.
#[inline]
fn place(offset: u32, place_mask: u32) -> u32 {
    (offset >> (u32::BITS - WORD_BITS)) & place_mask
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use proptest::prelude::*;

    use super::*;

    /// Clustered hashes, which cause overfull lines, ties and wrap-around; owners of different bit
    /// widths.
    fn hashes() -> impl Strategy<Value = BTreeMap<u64, u32>> {
        let near = (
            0u64..40,
            prop_oneof![Just(0u64), Just(1 << 31), Just(u64::MAX >> 32)],
            0u64..3,
        );
        let near = near.prop_map(|(step, base, low)| {
            (base.saturating_add(step).min(u64::MAX >> 32)) << 32 | low
        });
        // Points at even places differ from the next ones in the last bit of a place.
        let even = any::<u32>().prop_map(|hash| u64::from(hash & !15) << 32);
        let hash = prop_oneof![near, even, any::<u64>()];
        // With few owners the whole hash of 32 bits is in the lines.
        let owners = prop_oneof![Just(3u32), Just(6), Just(1000), Just(1_000_000)];
        owners.prop_flat_map(move |owners| {
            proptest::collection::btree_map(hash.clone(), 0..owners, 1..200)
        })
    }

    proptest! {
        #[test]
        fn a_look_up_finds_what_a_search_finds(points in hashes(), keys in proptest::collection::vec(any::<u64>(), 30)) {
            let positions: Vec<u32> = (0..=points.values().copied().max().unwrap()).collect();
            let due = |points: &BTreeMap<u64, u32>, key: u64| {
                *points.range(key..).chain(points.range(..key)).map(|(_, owner)| owner).next().unwrap() as usize
            };
            let upper: BTreeMap<u64, u32> = points.iter().map(|(hash, owner)| (hash >> 32 << 32, *owner)).collect();
            let words = upper.iter().map(|(hash, owner)| hash | u64::from(*owner)).collect();
            let narrow = Ring::narrow(words, &positions).unwrap();
            let wide = Ring::wide(points.clone().into_iter().collect(), &positions).unwrap();
            let steps = [1, 1 << 32].map(|step: u64| [step.wrapping_neg(), step]).concat();
            let beside = points.keys().flat_map(|hash| steps.iter().chain([&0]).map(|step| hash.wrapping_add(*step)));
            for key in beside.chain(keys).chain([0, u64::MAX]) {
                prop_assert_eq!(wide.owner(key), due(&points, key));
                prop_assert_eq!(wide.search(key), due(&points, key));
                let key = key >> 32 << 32;
                prop_assert_eq!(narrow.owner(key), due(&upper, key));
                prop_assert_eq!(narrow.search(key), due(&upper, key));
            }
        }
    }
}
