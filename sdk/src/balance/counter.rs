//! The counter from which a pick takes its turn and its random bits.
//!
//! A counter that one thread or worker owns is advanced by a load and a store. A shared one needs
//! an atomic read-modify-write, which costs more than the rest of a pick.

use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

use super::hash;

/// A counter that gives each pick a sequence number, called its turn.
#[derive(Clone, Copy, Debug)]
pub(super) struct PickCounter<'a> {
    counter: &'a AtomicU64,
    exclusive: bool,
}

impl<'a> PickCounter<'a> {
    /// Counts on a counter that other threads may advance at the same time. Start it at a random
    /// value.
    #[inline]
    #[must_use]
    pub(super) const fn shared(counter: &'a AtomicU64) -> Self {
        Self {
            counter,
            exclusive: false,
        }
    }

    /// Counts on a counter that no other thread advances at the same time; if one does, two picks
    /// may get the same turn.
    #[inline]
    #[must_use]
    pub(super) const fn exclusive(counter: &'a AtomicU64) -> Self {
        Self {
            counter,
            exclusive: true,
        }
    }

    /// Takes a turn: one more than the last turn taken on this counter.
    #[inline]
    #[must_use]
    pub(super) fn turn(self) -> u64 {
        if !self.exclusive {
            return self.counter.fetch_add(1, Relaxed);
        }
        let turn = self.counter.load(Relaxed);
        self.counter.store(turn.wrapping_add(1), Relaxed);
        turn
    }

    /// Takes 64 random bits, good enough for balancing only: SplitMix64 over the turns.
    #[inline]
    #[must_use]
    pub(super) fn random(self) -> u64 {
        hash::mix(self.turn().wrapping_mul(hash::GOLDEN))
    }

    /// Returns the next turn without taking it.
    #[inline]
    pub(super) fn peek(self) -> u64 {
        self.counter.load(Relaxed)
    }
}
