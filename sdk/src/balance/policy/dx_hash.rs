//! Consistent hashing over the slots that the registry assigns: DxHash (Dong and Wang 2021), with
//! nested arrays.
//!
//! # The idea
//!
//! A key walks its own random sequence of slots until it meets a slot with an endpoint. Which
//! endpoint that is depends on the slots in use only, not on history, the order of responses or
//! other clients. An endpoint that leaves gives up its own keys and no others; one that joins takes
//! its share of all keys and moves nothing else.
//!
//! With DxHash's own sequences, half of all keys move whenever the array doubles. Here the
//! sequences are nested: without the slots above some power of two, a sequence is the one of the
//! smaller array. For this, the array is divided into *levels*, each as large as all below it:
//!
//! ```text
//! slot    | 0 | 1 | 2 3 | 4 5 6 7 | 8 9 10 11 12 13 14 15 |
//! level   | 0 | 1 |  2  |    3    |           4           |
//! ```
//!
//! Each step of the walk starts at the highest level and tosses a coin: stop at a random slot of
//! this level, or go down one level and toss again. So all slots are equally likely. Each level
//! counts its own visits, and its n-th coin and slot depend on the key and n alone. A new level on
//! top therefore only inserts steps:
//!
//! ```text
//! a key's sequence with  8 slots:       5   2          7   0 …
//! the same key's with   16 slots:   12  5   2   9  14  7   0 …
//! ```
//!
//! # The layout
//!
//! It is equal in all processes and versions; `mix`, `GOLDEN` and `below` are those of
//! [`super::super::hash`]:
//! - Level 0 is slot 0; level l > 0 has the slots from 2^(l-1) to below 2^l.
//! - Word i of a key is `mix(key + (i + 1) × GOLDEN)`.
//! - A step goes down from the highest level with an endpoint. At level l, visited for the i-th
//!   time (from 0), bit l of word i says whether to stop; level 0 always stops. The place there is
//!   `word i × MULTIPLIERS[l]`, with `MULTIPLIERS[l]` being `mix(l + 1) | 1`. The slot is the first
//!   of the level plus `below(high half of the place, size of the level)`.
//! - Among equal weights, the first endpoint in the sequence owns the key. Otherwise the one with
//!   the lowest time per weight does (`race`), with the times of `dx_walk`. So only the ratios of
//!   weights count, and a changed weight moves keys only from or to its own endpoint.
//! - After [`STEPS_MAX`] steps without an endpoint, rendezvous hashing decides, over keys
//!   `mix(slot + 1)`. That happens where fewer than one in fifty slots is used; those keys move
//!   when the array doubles.
//!
//! # The cost
//!
//! A step without success costs about 5 ns. There are on average (size of the array) / (number of
//! endpoints) steps: below 2 where slots have no gaps. If the first endpoint is not one of the
//! heaviest, the walk is repeated with times, which takes a few hundred coins more.
//!
//! [`DxHash::walk`] follows the layout literally. The first steps have a shortcut with the same
//! result: one word holds a coin for every level, so the level that stops is its highest set bit.

use super::super::endpoint_set::EndpointSet;
use super::super::hash::{self, Score};
use super::super::picker::{PickContext, Picker};
use super::super::request::PickRequest;
use super::dx_slots::{self, EMPTY};
use super::dx_walk::{Walk, word};
use super::race::{self, Arrival};

/// The number of levels of an array with `SLOTS_MAX` slots.
const LEVELS: usize = 21;
/// The maximum number of steps to the first endpoint of a key.
const STEPS_MAX: u8 = 250;
/// Steps taken without going down level by level; one key in 50 takes more where slots have no
/// gaps.
const QUICK_STEPS: usize = 4;

/// An odd number for each level, so that one word gives unrelated places on different levels.
const MULTIPLIERS: [u64; LEVELS] = multipliers();

const fn multipliers() -> [u64; LEVELS] {
    let mut multipliers = [0; LEVELS];
    let mut level = 0;
    while level < LEVELS {
        multipliers[level] = hash::mix(level as u64 + 1) | 1;
        level += 1;
    }
    multipliers
}

/// Looks keys up among slots.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct DxHash {
    /// Positions by slot.
    slots: Box<[u32]>,
    /// Weights by position; empty when all weights are equal.
    weights: Box<[u32]>,
    highest_weight: u32,
    /// One bit for each level, up to the highest one with an endpoint.
    level_mask: u32,
}

impl DxHash {
    /// Builds the lookup table of this consistent hash: an array from slot to endpoint. A slot is a
    /// small number that the registry assigns to an instance, so all clients build the same array.
    /// In a lookup, a key visits its own random sequence of slots until it finds an endpoint.
    ///
    /// Returns `None` if the set is empty, or if an endpoint has no slot, a slot that is too large,
    /// or the same slot as another one.
    pub(super) fn new(set: &EndpointSet) -> Option<Self> {
        let mut slots = dx_slots::place(set)?;
        let highest_slot = slots.len().checked_sub(1)? as u32;
        let highest_weight = set.weighted().map(|(_, weight)| weight).max()?;

        // The array consists of levels that double in size (slot 0, 1, 2-3, 4-7, …). A lookup may
        // land on any slot of the highest level, so the size is rounded up to a power of two.
        slots.resize(slots.len().next_power_of_two(), EMPTY);

        let weights = if set.is_equal() { &[] } else { set.weights() };
        let highest_level = bit_width(highest_slot);
        Some(Self {
            slots: slots.into(),
            weights: weights.into(),
            highest_weight,
            // One bit for each level in use.
            level_mask: (1 << (highest_level + 1)) - 1,
        })
    }

    /// Returns the position of the key's owner among the endpoints that `allows` accepts.
    #[inline]
    fn owner(&self, key: u64, allows: impl Fn(usize) -> bool) -> Option<usize> {
        let Some(first) = self.first(key, &allows) else {
            return self.rendezvous(key, allows);
        };

        // Only a heavier endpoint can overtake the first.
        if self.weight(first) == self.highest_weight {
            return Some(first);
        }
        self.race(key, allows).or(Some(first))
    }

    #[inline]
    fn weight(&self, position: usize) -> u32 {
        let weight = self.weights.get(position);
        weight.copied().unwrap_or(self.highest_weight)
    }

    /// Returns the position of the first endpoint in the key's sequence that `allows` accepts.
    #[inline]
    fn first(&self, key: u64, allows: impl Fn(usize) -> bool) -> Option<usize> {
        // The first step succeeds for most keys where slots have no gaps. It is the first visit to
        // every level, so all its coins are in word 0.
        let first_word = word(key, 0);
        let level = self.stopping_level(first_word as u32);
        if let Some(position) = self.endpoint_at(level, first_word)
            && allows(position)
        {
            return Some(position);
        }

        self.quick_steps(key, allows)
    }

    /// Returns the position of the first endpoint in the key's pseudo-random sequence of slots that
    /// `allows` permits. This is an optimization of [`Self::walk`] and must return the same result,
    /// or clients would disagree about the owner.
    ///
    /// The slots are grouped into *levels* of doubling size (slot 0, 1, 2-3, 4-7, …). One *step*
    /// chooses one slot: it *visits* the levels from the top down, and stops at the first whose
    /// *coin*, a pseudo-random bit, is 1. On visit n (from 0) to level l, the coin is bit l of the
    /// hash `word(key, n)`. `walk` tosses the coins one at a time. This function gathers the coins
    /// of all levels in one integer, whose highest set bit is the level that stops.
    ///
    /// Never inlined, so that [`Self::first`], which settles most keys in one step, stays small.
    #[inline(never)]
    fn quick_steps(&self, key: u64, allows: impl Fn(usize) -> bool) -> Option<usize> {
        let mut words = [0; QUICK_STEPS];
        // Bit l of each mask is set if level l has been visited at least that often.
        let mut visited_once = 0u32;
        let mut visited_twice = 0u32;
        let mut visited_thrice = 0u32;

        for step in 0..QUICK_STEPS {
            words[step] = word(key, step as u32);

            // A level with n visits so far takes its coin from `words[n]`.
            let coins = (words[0] as u32 & !visited_once)
                | (words[1] as u32 & visited_once & !visited_twice)
                | (words[2] as u32 & visited_twice & !visited_thrice)
                | (words[3] as u32 & visited_thrice);
            let level = self.stopping_level(coins);
            let visits = ((visited_once >> level) & 1)
                + ((visited_twice >> level) & 1)
                + ((visited_thrice >> level) & 1);
            // The hash that supplied the coin also selects the slot within the level.
            if let Some(position) = self.endpoint_at(level, words[visits as usize])
                && allows(position)
            {
                return Some(position);
            }

            // That slot gave no endpoint. Count a visit to its level and to all levels above it.
            let visited = u32::MAX << level;
            visited_thrice |= visited_twice & visited;
            visited_twice |= visited_once & visited;
            visited_once |= visited;
        }

        // Few keys get this far. `walk` starts over, and so repeats the steps above.
        self.walk(key, allows)
    }

    /// Follows the key's sequence from the beginning, level by level.
    #[inline(never)]
    fn walk(&self, key: u64, allows: impl Fn(usize) -> bool) -> Option<usize> {
        let mut walk = Walk::new(key, self.level_mask.ilog2());
        for _ in 0..STEPS_MAX {
            let (level, word) = walk.step();
            if let Some(position) = self.endpoint_at(level, word)
                && allows(position)
            {
                return Some(position);
            }
        }
        None
    }

    /// Follows the key's sequence until no heavier endpoint can win any more.
    #[inline(never)]
    fn race(&self, key: u64, allows: impl Fn(usize) -> bool) -> Option<usize> {
        let mut walk = Walk::new(key, self.level_mask.ilog2());
        let arrivals = std::iter::from_fn(|| self.next_arrival(&mut walk));
        race::winner(arrivals, self.highest_weight, allows)
    }

    /// Walks on to the next slot with an endpoint.
    fn next_arrival(&self, walk: &mut Walk) -> Option<Arrival> {
        while !walk.is_exhausted() {
            let (level, word) = walk.step();
            if let Some(position) = self.endpoint_at(level, word) {
                return Some(Arrival {
                    position,
                    time: walk.time(),
                    weight: self.weight(position),
                });
            }
        }
        None
    }

    /// Returns the level at which a step stops, given the coin of level l in bit l.
    #[inline]
    fn stopping_level(&self, coins: u32) -> u32 {
        const LEVEL_0_ALWAYS_STOPS: u32 = 1;
        ((coins & self.level_mask) | LEVEL_0_ALWAYS_STOPS).ilog2()
    }

    /// Returns the position of the endpoint at which a word stops on a level. `None` if that slot
    /// is empty.
    #[inline]
    fn endpoint_at(&self, level: u32, word: u64) -> Option<usize> {
        let place = word.wrapping_mul(MULTIPLIERS[level as usize]);
        let position = self.slots[slot_on(level, place)];
        (position != EMPTY).then_some(position as usize)
    }

    /// Decides by rendezvous hashing, for a key whose walk met no endpoint. Visits all slots.
    #[inline(never)]
    fn rendezvous(&self, key: u64, allows: impl Fn(usize) -> bool) -> Option<usize> {
        let mut best: Option<(Score, u32)> = None;
        for (slot, &position) in self.slots.iter().enumerate() {
            if position == EMPTY {
                continue;
            }

            let score = Score {
                draw: hash::mix(key ^ hash::mix(slot as u64 + 1)),
                weight: self.weight(position as usize),
            };
            let is_better = best.is_none_or(|(best_score, _)| score.beats(best_score));
            if is_better && allows(position as usize) {
                best = Some((score, position));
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

/// Returns the slot of a place on a level.
///
/// In binary, the slots of level l are a one followed by l − 1 bits: level 3 is 100 to 111. So the
/// slot is the leading l bits of a one followed by the place. For level 0 that leaves slot 0.
#[inline]
fn slot_on(level: u32, place: u64) -> usize {
    let one_and_32_bits = (1 << 32) | (place >> 32);
    (one_and_32_bits >> (33 - level)) as usize
}

/// Returns the number of bits that a number needs. For a slot, this is its level.
#[inline]
fn bit_width(number: u32) -> u32 {
    u32::BITS - number.leading_zeros()
}

#[cfg(test)]
#[path = "dx_hash_tests.rs"]
mod tests;
