//! One probe result as two words: the load that an endpoint reported, and its rank among the
//! results.
//!
//! Each word is read and written whole, so no reader sees half a result. The result is written
//! once, when it arrives; the rank is what picks compare and update. Used by `probe_pool`.
//!
//! The highest bits are on the left, and widths are in parentheses:
//!
//! ```text
//! result | position (22) | uses (6) | time (10) | in flight (14) | latency (12) |
//! rank   | last (1) | in flight (15) | latency (12) | place (4) | uses left (6) | position (22) |
//! ```
//!
//! The *position* is that of the endpoint in its snapshot, and the *place* is that of the result in
//! the pool. A rank has its criteria in the order of their importance, so the better of two results
//! is simply the lower number.

use super::Load;

/// How long a result is used.
pub(super) const AGE_MAX_MS: u64 = 1000;
/// The cap on the requests in flight of a result.
pub(super) const FLIGHT_MAX: u32 = (1 << FLIGHT_BITS) - 1;
/// The cap on the picks that may use one result.
pub(super) const USES_MAX: u32 = (1 << USES_BITS) - 1;
/// The exclusive upper bound of positions in the pool. The highest value that fits is reserved for
/// [`Rank::NONE`].
pub(super) const POSITIONS_MAX: usize = (1 << POSITION_BITS) - 1;
/// The number of places in the pool.
pub(super) const PLACES_MAX: usize = 1 << PLACE_BITS;

const LATENCY_BITS: u32 = 12;
const FLIGHT_BITS: u32 = 14;
const TIME_BITS: u32 = 10;
const USES_BITS: u32 = 6;
const POSITION_BITS: u32 = 22;
const PLACE_BITS: u32 = 4;
/// Times are stored in ticks of this length, so they wrap after 4.096 s.
const TICK_MS: u64 = 4;
const TIME_MASK: u64 = (1 << TIME_BITS) - 1;
/// The bits of precision in an encoded latency; see [`encode`].
pub(super) const MANTISSA_BITS: u32 = 7;

/// The load that an endpoint reported, when it did, and how many picks may use the report.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct ProbeResult(pub(super) u64);

impl ProbeResult {
    const FLIGHT_SHIFT: u32 = LATENCY_BITS;
    const TIME_SHIFT: u32 = Self::FLIGHT_SHIFT + FLIGHT_BITS;
    const USES_SHIFT: u32 = Self::TIME_SHIFT + TIME_BITS;
    const POSITION_SHIFT: u32 = Self::USES_SHIFT + USES_BITS;

    pub(super) fn new(position: usize, load: Load, now_ms: u64, uses: u32) -> Self {
        let word = (position as u64) << Self::POSITION_SHIFT
            | u64::from(uses.min(USES_MAX)) << Self::USES_SHIFT
            | ticks(now_ms) << Self::TIME_SHIFT
            | u64::from(load.in_flight.min(FLIGHT_MAX)) << Self::FLIGHT_SHIFT;
        Self(word | u64::from(encode(load.latency)))
    }

    pub(super) fn position(self) -> usize {
        (self.0 >> Self::POSITION_SHIFT) as usize
    }

    /// Returns the latency as [`encode`] writes it; 0 when the server does not know it yet.
    pub(super) fn latency(self) -> u32 {
        field(self.0, 0, LATENCY_BITS)
    }

    pub(super) fn in_flight(self) -> u32 {
        field(self.0, Self::FLIGHT_SHIFT, FLIGHT_BITS)
    }

    pub(super) fn uses(self) -> u32 {
        field(self.0, Self::USES_SHIFT, USES_BITS)
    }

    /// Returns the age, exact to one tick. An age of more than 4.096 s wraps.
    pub(super) fn age_ms(self, now_ms: u64) -> u64 {
        let arrived = u64::from(field(self.0, Self::TIME_SHIFT, TIME_BITS));
        let age_ticks = ticks(now_ms).wrapping_sub(arrived) & TIME_MASK;
        age_ticks * TICK_MS
    }

    /// Returns the last millisecond of the clock at which a result of the given age may be used.
    pub(super) fn usable_until_ms(age_ms: u64, now_ms: u64) -> u64 {
        // Ages grow by whole ticks, so a result lasts to the end of its last tick.
        let this_tick_ms = now_ms - now_ms % TICK_MS;
        let last_tick_ms = (this_tick_ms + AGE_MAX_MS).saturating_sub(age_ms);
        last_tick_ms | (TICK_MS - 1)
    }
}

/// The order in which results are used, lowest first. Overloaded and slow endpoints come last.
/// Otherwise the requests in flight decide, then the latency, then the place.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Rank(pub(super) u64);

impl Rank {
    /// The rank of a place without a usable result: after all others.
    pub(super) const NONE: Self = Self(u64::MAX);

    const USES_SHIFT: u32 = POSITION_BITS;
    const PLACE_SHIFT: u32 = Self::USES_SHIFT + USES_BITS;
    const LATENCY_SHIFT: u32 = Self::PLACE_SHIFT + PLACE_BITS;
    const FLIGHT_SHIFT: u32 = Self::LATENCY_SHIFT + LATENCY_BITS;
    /// One bit more than in a result, so that the calls that picks add do not overflow.
    const LAST_SHIFT: u32 = Self::FLIGHT_SHIFT + FLIGHT_BITS + 1;
    /// One more in flight, one use less.
    const PICK: u64 = (1 << Self::FLIGHT_SHIFT) - (1 << Self::USES_SHIFT);

    /// Ranks a result in a place, with `uses` left and the current number of requests in flight.
    pub(super) fn new(
        result: ProbeResult,
        place: usize,
        uses: u32,
        in_flight: u32,
        comes_last: bool,
    ) -> Self {
        let word = u64::from(comes_last) << Self::LAST_SHIFT
            | u64::from(in_flight.min(FLIGHT_MAX)) << Self::FLIGHT_SHIFT
            | u64::from(result.latency()) << Self::LATENCY_SHIFT
            | (place as u64) << Self::PLACE_SHIFT
            | u64::from(uses) << Self::USES_SHIFT;
        Self(word | result.position() as u64)
    }

    #[inline]
    pub(super) fn position(self) -> usize {
        field(self.0, 0, POSITION_BITS) as usize
    }

    #[inline]
    pub(super) fn place(self) -> usize {
        field(self.0, Self::PLACE_SHIFT, PLACE_BITS) as usize
    }

    pub(super) fn latency(self) -> u32 {
        field(self.0, Self::LATENCY_SHIFT, LATENCY_BITS)
    }

    #[inline]
    pub(super) fn uses(self) -> u32 {
        field(self.0, Self::USES_SHIFT, USES_BITS)
    }

    /// Returns a sort key that is like the rank, but counts the requests in flight per weight.
    #[inline]
    pub(super) fn per_weight(self, weight: u32) -> impl Ord + use<> {
        let comes_last = self.0 >> Self::LAST_SHIFT != 0;
        let in_flight = field(self.0, Self::FLIGHT_SHIFT, FLIGHT_BITS + 1) as f32 / weight as f32;
        // The bits of positive floats are in the order of the numbers.
        (comes_last, in_flight.to_bits(), self)
    }

    /// Returns the rank after a pick: one more in flight, one use less; [`Self::NONE`] after the
    /// last use.
    #[inline]
    pub(super) fn picked(self) -> Self {
        if self.uses() <= 1 {
            Self::NONE
        } else {
            Self(self.0.wrapping_add(Self::PICK))
        }
    }
}

#[inline]
fn field(word: u64, shift: u32, bits: u32) -> u32 {
    let mask = (1 << bits) - 1;
    ((word >> shift) & mask) as u32
}

/// Returns a time as a result stores it.
fn ticks(now_ms: u64) -> u64 {
    (now_ms / TICK_MS) & TIME_MASK
}

/// Writes microseconds as a floating-point number of 12 bits that keeps their order.
///
/// The highest eight bits of the time are kept, and each dropped bit adds 128. So times below 256
/// are exact, and from there on a doubling adds 128: 256 µs is 256, 512 µs is 384, 1024 µs is 512.
pub(super) fn encode(micros: u32) -> u32 {
    let width = u32::BITS - micros.leading_zeros();
    let dropped_bits = width.saturating_sub(MANTISSA_BITS + 1);
    (dropped_bits << MANTISSA_BITS) + (micros >> dropped_bits)
}

/// Reads what [`encode`] wrote, in microseconds.
pub(super) fn decode(encoded: u32) -> u32 {
    const LEADING_ONE: u32 = 1 << MANTISSA_BITS;
    if encoded < 2 * LEADING_ONE {
        return encoded;
    }

    // The leading one of the eight bits was added to the exponent.
    let dropped_bits = (encoded >> MANTISSA_BITS) - 1;
    let mantissa = encoded & (LEADING_ONE - 1);
    (LEADING_ONE + mantissa) << dropped_bits
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn a_latency_keeps_its_order_and_a_hundredth(a in any::<u32>(), b in any::<u32>()) {
            prop_assert!(a > b || encode(a) <= encode(b));
            prop_assert!(encode(a) < 1 << LATENCY_BITS);
            let back = decode(encode(a));
            prop_assert!(back <= a && a - back <= a / 128, "{a} became {back}");
        }

        #[test]
        fn what_is_said_is_read_again(
            position in 0..POSITIONS_MAX, in_flight in 0..=FLIGHT_MAX, latency in any::<u32>(),
            now in 0u64..1 << 40, uses in 0..=USES_MAX, later in 0u64..4000,
        ) {
            let result = ProbeResult::new(position, Load { in_flight, latency }, now, uses);
            prop_assert_eq!((result.position(), result.in_flight(), result.uses()), (position, in_flight, uses));
            prop_assert_eq!(result.latency(), encode(latency));
            let age = result.age_ms(now + later);
            prop_assert!(age.abs_diff(later) < 4, "{age} for {later}");
            let until = ProbeResult::usable_until_ms(age, now + later);
            prop_assert!(result.age_ms(until) <= AGE_MAX_MS && result.age_ms(until + 1) > AGE_MAX_MS);
        }

        #[test]
        fn a_pick_counts_up_to_the_last_use(
            position in 0..POSITIONS_MAX, in_flight in 0..=FLIGHT_MAX, uses in 1..=USES_MAX,
            place in 0..PLACES_MAX, comes_last in any::<bool>(),
        ) {
            let result = ProbeResult::new(position, Load { in_flight, latency: 1000 }, 0, uses);
            let mut rank = Rank::new(result, place, uses, in_flight, comes_last);
            for left in (1..=uses).rev() {
                prop_assert_eq!((rank.position(), rank.place(), rank.uses()), (position, place, left));
                let next = rank.picked();
                prop_assert!(next > rank);
                rank = next;
            }
            prop_assert_eq!(rank, Rank::NONE);
        }
    }
}
