//! Consistent hashing over the slots that the registry assigns: DxHash (Dong and Wang 2021), with
//! nested arrays.
//!
//! A key walks its own sequence of slots until it meets a slot with an endpoint. Which endpoint
//! that is depends on the slots in use only, not on history, the order of responses or other
//! clients. An endpoint that leaves gives up its own keys and no others; one that joins takes its
//! share of all keys and moves nothing else. This holds for all sizes of the array, because the
//! sequences are nested: without the slots above some power of two, a sequence is the one of the
//! smaller array. (With DxHash's own sequences half of all keys move whenever the array doubles.)
//!
//! Layout, equal in all processes and versions; `mix`, `GOLDEN` and `below` are those of
//! [`super::super::hash`]:
//! - Level 0 is slot 0; level l > 0 has the slots from 2^(l-1) to below 2^l: as many as all levels
//!   below it together.
//! - Word i of a key is `mix(key + (i + 1) × GOLDEN)`.
//! - A step goes down from the highest level with an endpoint. At level l, visited for the i-th
//!   time (from 0), bit l of word i says whether to stop; level 0 always stops. The place there is
//!   `word i × STEPS[l]`, with STEPS[l] being `mix(l + 1) | 1`. The slot is the first of the level
//!   plus `below(high half of the place, size of the level)`.
//! - A slot of weight w accepts if the leading b bits of `mix(place)` are below w, where 2^b is the
//!   least power of two that is not below the highest weight. So doubling all weights changes
//!   nothing, and a changed weight moves keys from or to its own endpoint; others move only where
//!   the highest weight passes a power of two.
//! - After [`STEPS_MAX`] steps without success, rendezvous hashing decides, over keys `mix(slot +
//!   1)`. That happens where fewer than one in fifty slots is used; those keys move when the array
//!   doubles.
//!
//! A step without success costs about 5 ns. There are on average (size of the array × highest
//! weight) / (sum of weights) steps, both rounded up to powers of two: below 2 where slots have no
//! gaps and weights are equal.

use super::super::endpoint_set::EndpointSet;
use super::super::hash;
use super::super::picker::{PickContext, Picker};
use super::super::request::PickRequest;

/// The exclusive upper bound of slots. This hash cannot be used if an endpoint has a larger slot,
/// or none.
const SLOTS_MAX: u32 = 1 << 20;
/// The number of levels of an array with `SLOTS_MAX` slots.
const LEVELS: usize = 21;
/// The maximum number of steps for one key.
const STEPS_MAX: u8 = 250;
/// Steps taken without going down level by level; one key in 50 takes more where slots have no
/// gaps.
const QUICK: usize = 4;
/// Marks a slot without an endpoint.
const EMPTY: u32 = u32::MAX;

const STEPS: [u64; LEVELS] = steps();

const fn steps() -> [u64; LEVELS] {
    let mut steps = [0; LEVELS];
    let mut at = 0;
    while at < LEVELS {
        steps[at] = hash::mix(at as u64 + 1) | 1;
        at += 1;
    }
    steps
}

/// Looks keys up among slots.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct DxHash {
    /// Positions by slot.
    slots: Box<[u32]>,
    /// Weights by slot; empty when all weights are 1.
    weights: Box<[u32]>,
    /// The levels up to the highest one with an endpoint, as bits.
    levels: u32,
    /// By how much a word is shifted to be compared with a weight.
    unit_shift: u32,
}

impl DxHash {
    /// Builds the picker for a set in which each endpoint has a slot of its own; otherwise `None`.
    pub(super) fn new(set: &EndpointSet) -> Option<Self> {
        let snapshot = set.snapshot();
        let mut highest = None;
        let mut heaviest = 1;
        for (position, weight) in set.weighted() {
            highest = highest.max(Some(
                snapshot
                    .slot(position as usize)
                    .filter(|slot| *slot < SLOTS_MAX)?,
            ));
            heaviest = heaviest.max(weight);
        }
        let size = highest? as usize + 1;
        let mut slots = vec![EMPTY; size.next_power_of_two()];
        let mut weights = if heaviest > 1 {
            vec![0; slots.len()]
        } else {
            Vec::new()
        };
        for (position, weight) in set.weighted() {
            let slot = snapshot.slot(position as usize)?;
            if std::mem::replace(&mut slots[slot as usize], position) != EMPTY {
                return None;
            }
            if let Some(own) = weights.get_mut(slot as usize) {
                *own = weight;
            }
        }
        let levels = (2 << level(highest?)) - 1;
        let unit_shift = 64 - level(heaviest - 1);
        Some(Self {
            slots: slots.into(),
            weights: weights.into(),
            levels,
            unit_shift,
        })
    }

    /// Returns the position of the first endpoint in the key's sequence that `allows` accepts.
    #[inline]
    fn owner(&self, key: u64, allows: impl Fn(usize) -> bool) -> Option<usize> {
        // The first step succeeds for most keys where slots have no gaps.
        let first = word(key, 0);
        let level = (first as u32 & self.levels | 1).ilog2();
        if let Some(position) = self
            .accepting(level, first)
            .filter(|position| allows(*position))
        {
            return Some(position);
        }
        self.quick_steps(key, allows)
    }

    #[inline(never)]
    fn quick_steps(&self, key: u64, allows: impl Fn(usize) -> bool) -> Option<usize> {
        // The first steps without going down level by level: the words of the key are combined, as
        // bits, by how often each level was visited, and the highest level that stops is
        // the highest bit.
        let mut words = [0; QUICK];
        let mut once = 0u32;
        let mut twice = 0u32;
        let mut thrice = 0u32;
        for number in 0..QUICK {
            words[number] = word(key, number as u8);
            let [new, second, third, fourth] = words.map(|word| word as u32);
            let coins =
                new & !once | second & once & !twice | third & twice & !thrice | fourth & thrice;
            let level = (coins & self.levels | 1).ilog2();
            let visit = (once >> level & 1) + (twice >> level & 1) + (thrice >> level & 1);
            if let Some(position) = self
                .accepting(level, words[visit as usize])
                .filter(|position| allows(*position))
            {
                return Some(position);
            }
            let passed = u32::MAX << level;
            thrice |= twice & passed;
            twice |= once & passed;
            once |= passed;
        }
        self.steps(key, allows)
    }

    /// Follows the sequence from the beginning, level by level.
    #[inline(never)]
    fn steps(&self, key: u64, allows: impl Fn(usize) -> bool) -> Option<usize> {
        let mut visits = [0; LEVELS];
        for _ in 0..STEPS_MAX {
            let (level, word) = descend(self.levels, &mut visits, key);
            if let Some(position) = self
                .accepting(level, word)
                .filter(|position| allows(*position))
            {
                return Some(position);
            }
        }
        self.rendezvous(key, allows)
    }

    /// Returns the endpoint of the slot at which a word stops on a level, if the slot accepts.
    #[inline]
    fn accepting(&self, level: u32, word: u64) -> Option<usize> {
        let place = place(level, word);
        let slot = slot(level, place);
        let position = self.slots[slot];
        let heavy = || match self.weights.get(slot) {
            Some(weight) => hash::mix(place) >> self.unit_shift < u64::from(*weight),
            None => true,
        };
        (position != EMPTY && heavy()).then_some(position as usize)
    }

    fn rendezvous(&self, key: u64, allows: impl Fn(usize) -> bool) -> Option<usize> {
        let rows = self
            .slots
            .iter()
            .enumerate()
            .filter(|(_, position)| **position != EMPTY);
        let mut best: Option<((u64, u32), u32)> = None;
        for (slot, position) in rows {
            let draw = hash::mix(key ^ hash::mix(slot as u64 + 1));
            let own = (draw, self.weights.get(slot).copied().unwrap_or(1));
            let wins = best.is_none_or(|(held, _)| hash::outdraws(own, held));
            if wins && allows(*position as usize) {
                best = Some((own, *position));
            }
        }
        best.map(|(_, position)| position as usize)
    }
}

impl Picker for DxHash {
    #[inline]
    fn pick(
        &self,
        set: &EndpointSet,
        request: &PickRequest<'_>,
        context: &mut PickContext<'_>,
    ) -> Option<usize> {
        let key = request.hashed().unwrap_or_else(|| context.random());
        self.owner(key, |position| context.allows(set, request, position))
    }
}

/// Goes down from the highest of the levels, given as bits, to the one that stops; returns that
/// level and its word.
#[inline]
fn descend(levels: u32, visits: &mut [u8], seed: u64) -> (u32, u64) {
    let mut level = levels.ilog2();
    loop {
        let visit = &mut visits[level as usize];
        let word = word(seed, *visit);
        *visit += 1;
        if level == 0 || word >> level & 1 == 1 {
            return (level, word);
        }
        level -= 1;
    }
}

#[inline]
fn word(seed: u64, number: u8) -> u64 {
    hash::mix(seed.wrapping_add((u64::from(number) + 1).wrapping_mul(hash::GOLDEN)))
}

/// Returns the place of a word on a level.
#[inline]
fn place(level: u32, word: u64) -> u64 {
    word.wrapping_mul(STEPS[level as usize])
}

/// Returns the slot of a place: the first of the level plus `below(high half of the place, size of
/// the level)`, where both are the same power of two, or 0 and 1.
#[inline]
fn slot(level: u32, place: u64) -> usize {
    ((1 << 32 | place >> 32) >> (33 - level)) as usize
}

/// Returns the level of a slot.
#[inline]
fn level(number: u32) -> u32 {
    32 - number.leading_zeros()
}

#[cfg(test)]
#[path = "dx_hash_tests.rs"]
mod tests;
