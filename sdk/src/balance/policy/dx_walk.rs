//! The sequence of slots of one key in `dx_hash`, and the time of each step in it.
//!
//! Weights need a time that stays the same when the array doubles, so counting steps will not do.
//! But the visits to one level do not depend on the levels above it. Level l is visited 2^l times
//! as often as level 0, so `visits / 2^l` is the same clock on every level, only finer on a higher
//! one. The time is read on the lowest level that has had [`VISITS_MIN`] visits:
//!
//! ```text
//! level     0   1   2   3   4   5   6
//! visits    1   1   4   9  15  35  66      the time is 35 / 2^5
//! ```
//!
//! That level may lie above the array. Its coins are then tossed only to count its visits.

use super::super::hash;

/// The number of levels that have a coin: the bits of a word.
const LEVELS: usize = u64::BITS as usize;
/// The visits from which a level tells the time. With fewer, shares follow weights less closely;
/// with more, a pick takes longer.
const VISITS_MIN: u32 = 32;

/// How far a key has come in its sequence.
pub(super) struct Walk {
    key: u64,
    /// The highest level of the array.
    top: usize,
    visits: [u32; LEVELS],
    /// For each level above the array, the visits that went on to the level below.
    descents: [u32; LEVELS],
}

impl Walk {
    pub(super) fn new(key: u64, highest_level: u32) -> Self {
        Self {
            key,
            top: highest_level as usize,
            visits: [0; LEVELS],
            descents: [0; LEVELS],
        }
    }

    /// Takes one step: goes down from the highest level until a coin says stop. Returns the level
    /// that stops, and the word of that visit.
    #[inline]
    pub(super) fn step(&mut self) -> (u32, u64) {
        let mut level = self.top;
        loop {
            let word = self.visit(level);
            if stops(level, word) {
                return (level as u32, word);
            }
            level -= 1;
        }
    }

    /// Reports whether the walk has all but certainly been to every slot: it has missed a given one
    /// for one key in 2^32.
    pub(super) fn is_exhausted(&self) -> bool {
        self.visits[0] >= VISITS_MIN
    }

    /// Returns the time of the last step, in units of 2^-63 visits to level 0. It never falls.
    pub(super) fn time(&mut self) -> u128 {
        let mut level = 0;
        while self.visits[level] < VISITS_MIN && level < LEVELS - 1 {
            level += 1;
            if level > self.top {
                self.catch_up(level);
            }
        }

        // The clock waits here for the level below, which takes over at this very time.
        let visits = self.visits[level].min(2 * VISITS_MIN);
        u128::from(visits) << (LEVELS - 1 - level)
    }

    /// Visits a level above the array until that accounts for every visit to the level below it.
    fn catch_up(&mut self, level: usize) {
        while self.descents[level] < self.visits[level - 1] {
            let word = self.visit(level);
            self.descents[level] += u32::from(!stops(level, word));
        }
    }

    /// Counts a visit to a level, and returns its word.
    #[inline]
    fn visit(&mut self, level: usize) -> u64 {
        let word = word(self.key, self.visits[level]);
        self.visits[level] += 1;
        word
    }
}

/// Returns the key's random word for a visit to a level. The first visit is number 0.
#[inline]
pub(super) fn word(key: u64, visit: u32) -> u64 {
    hash::mix(key.wrapping_add((u64::from(visit) + 1).wrapping_mul(hash::GOLDEN)))
}

#[inline]
fn stops(level: usize, word: u64) -> bool {
    let coin = (word >> level) & 1;
    level == 0 || coin == 1
}
