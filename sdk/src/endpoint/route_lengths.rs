//! Learns which routes of a service have short calls, and which have long ones, such as
//! subscriptions and long polls.
//!
//! A call that waits for its response may be a long poll, or a sign of a stuck endpoint. Only the
//! other calls of its route tell which. The table has a fixed size: a route displaces another one
//! in its slot, which is then new again. Threads may overwrite each other's updates, which loses one
//! observation.

use std::sync::atomic::{AtomicU8, AtomicU32, AtomicU64, Ordering::Relaxed};

use super::streams::LONG_CALL_US;

const SLOTS: usize = 64;
/// The score of a route follows its calls: a short one takes 1, and a long one adds [`LONG_STEP`].
/// So a route is long if more than a third of its calls are.
const SHORTEST: u8 = 1;
const LONGEST: u8 = 9;
const LONG_STEP: u8 = 2;
/// The score of a route none of whose calls has ended.
const NO_SCORE: u8 = 0;
/// After so many new routes in a row were short, the next one is presumed to be. Such a service has
/// values in its paths, and no route comes twice.
const NEW_SHORT_ROUTES_MIN: u8 = 16;

/// How long the calls of a route are.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Length {
    Short,
    /// Its first calls have just begun.
    Unknown,
    /// Its first calls have been open for long, and none has ended.
    Endless,
    Long,
}

/// What is expected of one call.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Expected {
    /// The hash of its route.
    pub(crate) route: u32,
    pub(crate) length: Length,
}

impl Expected {
    /// Reports whether the call competes with streams, so that its pick counts them.
    pub(crate) fn is_long(self) -> bool {
        matches!(self.length, Length::Endless | Length::Long)
    }
}

/// The lengths of the routes of one service.
#[derive(Debug)]
pub(crate) struct RouteLengths {
    slots: Box<[AtomicU64; SLOTS]>,
    /// The route that was last found to be short; 0 if there was none.
    last_short: AtomicU32,
    new_short_routes: AtomicU8,
}

/// The content of a slot.
#[derive(Clone, Copy)]
struct Slot {
    route: u32,
    /// When its first call began, in 24 bits that wrap.
    since_ms: u32,
    score: u8,
}

impl Slot {
    const TIME_MASK: u32 = (1 << 24) - 1;

    fn read(word: &AtomicU64) -> Self {
        let bits = word.load(Relaxed);
        Self {
            route: (bits >> 32) as u32,
            since_ms: (bits as u32) >> 8,
            score: bits as u8,
        }
    }

    fn write(self, word: &AtomicU64) {
        let low = (self.since_ms << 8) | u32::from(self.score);
        word.store((u64::from(self.route) << 32) | u64::from(low), Relaxed);
    }

    fn is_short(self) -> bool {
        (SHORTEST..=SHORTEST.midpoint(LONGEST)).contains(&self.score)
    }
}

impl Default for RouteLengths {
    fn default() -> Self {
        Self {
            slots: Box::new([const { AtomicU64::new(0) }; SLOTS]),
            last_short: AtomicU32::new(0),
            new_short_routes: AtomicU8::new(0),
        }
    }
}

impl RouteLengths {
    /// Returns what to expect of a call whose route has this hash. Asks for the time only until a
    /// call of the route has ended.
    #[inline]
    pub(crate) fn expect(&self, route_hash: u64, now_ms: impl FnOnce() -> u64) -> Expected {
        // 0 stands for no route.
        let route = (route_hash as u32).max(1);
        let slot = Slot::read(self.word_of(route));

        let length = if slot.route != route {
            self.add(route, now_ms() as u32)
        } else if slot.is_short() {
            Length::Short
        } else if slot.score != NO_SCORE {
            Length::Long
        } else if (now_ms() as u32).wrapping_sub(slot.since_ms) & Slot::TIME_MASK
            < LONG_CALL_US / 1000
        {
            Length::Unknown
        } else {
            Length::Endless
        };
        Expected { route, length }
    }

    fn add(&self, route: u32, now_ms: u32) -> Length {
        let new = Slot {
            route,
            since_ms: now_ms,
            score: NO_SCORE,
        };
        new.write(self.word_of(route));

        if self.new_short_routes.load(Relaxed) >= NEW_SHORT_ROUTES_MIN {
            Length::Short
        } else {
            Length::Unknown
        }
    }

    /// Records a call that has had a response, and has ended.
    #[inline]
    pub(crate) fn learn(&self, Expected { route, .. }: Expected, was_long: bool) {
        let word = self.word_of(route);
        let slot = Slot::read(word);
        let is_first = slot.route != route || slot.score == NO_SCORE;

        let score = match (is_first, was_long) {
            (true, false) => SHORTEST,
            (true, true) => LONGEST,
            (false, false) => (slot.score - 1).max(SHORTEST),
            (false, true) => (slot.score + LONG_STEP).min(LONGEST),
        };
        // The usual call writes nothing, because all threads read these words.
        if !is_first && score == slot.score {
            return;
        }

        let learned = Slot {
            route,
            score,
            ..slot
        };
        learned.write(word);
        if learned.is_short() {
            self.last_short.store(route, Relaxed);
        }
        if is_first {
            let in_row = self.new_short_routes.load(Relaxed).saturating_add(1);
            self.new_short_routes
                .store(if was_long { 0 } else { in_row }, Relaxed);
        }
    }

    /// Reports whether a long wait of this call would be a sign of a slow endpoint. On a route with
    /// long calls it is one only if the service has no short ones, by which to compare its endpoints.
    #[inline]
    pub(crate) fn judges_wait(&self, expected: Expected) -> bool {
        let last_short = self.last_short.load(Relaxed);
        expected.length == Length::Short || last_short == 0 || last_short == expected.route
    }

    fn word_of(&self, route: u32) -> &AtomicU64 {
        &self.slots[route as usize % SLOTS]
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const POLL: u64 = 1;
    const READ: u64 = 2;

    fn call(lengths: &RouteLengths, route: u64, was_long: bool) -> Length {
        let expected = lengths.expect(route, || 0);
        lengths.learn(expected, was_long);
        expected.length
    }

    #[test]
    fn a_route_whose_calls_stay_open_is_long_before_any_ends() {
        let lengths = RouteLengths::default();
        let at = |now_ms: u64| lengths.expect(POLL, || now_ms).length;
        // The times are around the wrap of their 24 bits.
        let start = (1 << 24) - 10;
        assert_eq!(
            [at(start), at(start + 999), at(start + 1000)],
            [Length::Unknown, Length::Unknown, Length::Endless]
        );
    }

    #[test]
    fn stalls_leave_a_route_short_and_quick_replies_leave_a_poll_long() {
        let lengths = RouteLengths::default();
        call(&lengths, READ, false);
        call(&lengths, POLL, true);
        for nth in 0..100 {
            assert_eq!(call(&lengths, READ, nth % 5 == 0), Length::Short);
            assert_eq!(call(&lengths, POLL, nth % 2 == 0), Length::Long);
        }
    }

    #[test]
    fn long_waits_are_judged_unless_another_route_is_short() {
        let lengths = RouteLengths::default();
        call(&lengths, POLL, true);
        let poll = lengths.expect(POLL, || 0);
        assert!(lengths.judges_wait(poll));

        call(&lengths, READ, false);
        assert!(!lengths.judges_wait(poll));
        assert!(lengths.judges_wait(lengths.expect(READ, || 0)));
    }

    #[test]
    fn ever_new_routes_are_presumed_to_be_as_short_as_the_last_ones() {
        let lengths = RouteLengths::default();
        let seen: Vec<Length> = (1..500).map(|route| call(&lengths, route, false)).collect();
        assert!(seen[16..].iter().all(|length| *length == Length::Short));
    }
}
