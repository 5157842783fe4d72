//! Consistent hashing on a ring: a key belongs to the first point at or above its hash, past the
//! last point to the first.
//!
//! A look-up reads one cache line. The ring is cut into equal arcs, one line each. A line holds a
//! word for each point of its arc (the place within the arc, above the number of its owner), then
//! the owner of the first point after the arc. Where the bits left for places do not tell the key
//! from a point, or an arc has more points than a line has words, the sorted points are searched.
//! Where the points are is decided in `ketama` and `envoy_ring`.

use std::array::from_fn;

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

/// Picks by the hash of a key.
#[derive(Debug)]
pub(super) struct Ring {
    lines: Box<[Line]>,
    /// The bits of a word that hold the place within the arc; the others hold the owner.
    place_bits: u32,
    /// Whether two points at one place have the same hash.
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
            Self::Narrow(words) => (words[number] >> 32 << 32, words[number] as u32),
            Self::Wide(points) => points[number],
        }
    }

    /// Returns the number of the first point at or above a key; one past the last if there is none.
    fn first_from(&self, key: u64) -> usize {
        match self {
            Self::Narrow(words) => words.partition_point(|word| *word >> 32 << 32 < key),
            Self::Wide(points) => points.partition_point(|(hash, _)| *hash < key),
        }
    }
}

impl Ring {
    /// Builds a ring of 32 bits from words of a hash above the owner's rank. `positions` are the
    /// owners by rank: of two points with one hash the lower rank comes first. `None` without
    /// points.
    pub(super) fn narrow(words: Vec<u64>, positions: &[u32]) -> Option<Self> {
        let place = |word: &mut u64| {
            *word = *word >> 32 << 32 | u64::from(positions[*word as u32 as usize])
        };
        Self::new(
            Points::Narrow(sort::by_hash(words, |word| *word, place).into()),
            positions,
        )
    }

    /// Builds a ring of 64 bits from hashes with the owner's rank; otherwise as [`Self::narrow`].
    pub(super) fn wide(points: Vec<(u64, u32)>, positions: &[u32]) -> Option<Self> {
        let place = |(_, rank): &mut (u64, u32)| *rank = positions[*rank as usize];
        Self::new(
            Points::Wide(sort::by_hash(points, |(hash, _)| *hash, place).into()),
            positions,
        )
    }

    fn new(points: Points, positions: &[u32]) -> Option<Self> {
        if points.len() == 0 {
            return None;
        }
        let highest_owner = positions.iter().max()?;
        // One more than the highest owner, so that no word equals `OVERFULL`.
        let place_bits = u32::MAX
            .checked_shl(u32::BITS - (highest_owner + 1).leading_zeros())
            .unwrap_or(0)
            & OVERFULL;
        let lines = lines(&points, place_bits);
        // From one hash of 32 bits to the next, the place moves by the number of lines.
        let step = !(place_bits << (u32::BITS - WORD_BITS)) as usize;
        let is_exact = matches!(points, Points::Narrow(_)) && lines.len() > step;
        Some(Self {
            lines,
            place_bits,
            is_exact,
            points,
        })
    }

    /// Returns the position of a key's owner; a ring of 32 bits has its keys in the upper half.
    #[inline]
    fn owner(&self, key: u64) -> usize {
        let (line, within) = arc(key, self.lines.len());
        let place = place(within, self.place_bits);
        let Line(words) = &self.lines[line];
        // Counts by the sign of differences, which takes few instructions: instructions that wait
        // for a cache miss keep the CPU from fetching the next line.
        let below = words
            .iter()
            .map(|word| word.wrapping_sub(place) >> WORD_BITS)
            .sum::<u32>() as usize;
        // The last word is never below a place; the remainder lets the compiler drop the bounds
        // check.
        let word = words[below % WORDS];
        if word == OVERFULL || (!self.is_exact && word & self.place_bits == place) {
            return self.search(key);
        }
        (word & !self.place_bits) as usize
    }

    /// Returns the position of the owner of a call's hash.
    #[inline]
    pub(super) fn owner_of(&self, hash: u64) -> usize {
        self.owner(if self.is_narrow() { hash << 32 } else { hash })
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

    #[cold]
    #[inline(never)]
    fn search(&self, key: u64) -> usize {
        self.points.at(self.points.first_from(key)).1 as usize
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
        let first = self
            .points
            .first_from(if self.is_narrow() { hash << 32 } else { hash });
        let mut onward = (first..first + WALK_MAX.min(self.points.len()))
            .map(|number| self.points.at(number).1 as usize);
        onward
            .find(|position| context.allows(set, request, *position))
            .or_else(|| context.first_allowed(set, request, hash::below(hash as u32, set.len())))
    }
}

fn lines(points: &Points, place_bits: u32) -> Box<[Line]> {
    /// Lines that one thread fills at a time.
    const PART: usize = 1 << 12;
    let len = points.len().div_ceil(POINTS_PER_LINE);
    let mut lines = vec![Line([0; WORDS]); len].into_boxed_slice();
    let parts = lines.chunks_mut(PART).enumerate().collect();
    parallel::for_each(parts, points.len(), |(part, lines)| {
        let first = part * PART;
        // The least hash in the first line of the part.
        let mut next =
            points.first_from((first as u64).wrapping_shl(32).div_ceil(len as u64) << 32);
        for (line, words) in (first..).zip(lines) {
            let start = next;
            while next < points.len() && arc(points.at(next).0, len).0 == line {
                next += 1;
            }
            let count = next - start;
            let after = points.at(next).1;
            *words = Line(from_fn(|nth| match start + nth {
                _ if nth == WORDS - 1 && count >= WORDS => OVERFULL,
                point if point < next => {
                    let (hash, owner) = points.at(point);
                    place(arc(hash, len).1, place_bits) | owner
                }
                _ => place_bits | after,
            }));
        }
    });
    lines
}

/// Returns the line of a hash, and how far into the arc it is, as a fraction of 32 bits.
#[inline]
fn arc(hash: u64, lines: usize) -> (usize, u32) {
    let scaled = (hash >> 32) * lines as u64;
    ((scaled >> 32) as usize, scaled as u32)
}

/// Returns how far into an arc a hash is, as words hold it.
#[inline]
fn place(within: u32, place_bits: u32) -> u32 {
    within >> (u32::BITS - WORD_BITS) & place_bits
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
