//! The hash functions of the balancing policies, pinned: equal across processes, machines and
//! versions.
//!
//! - A key becomes 64 bits by XXH3-64 with seed 0 over its bytes: [`super::PickRequest::key`].
//! - The ketama ring is a ring of 32 bits; a key is looked up by the *low* 32 bits of its hash. To
//!   agree with nginx's `hash … consistent`, hash the key by [`crc32`] instead of XXH3.
//! - CRC-32 follows IEEE 802.3: reflected, polynomial 0xEDB88320, all ones before and after.
//! - Envoy hashes keys, points of its ring and places of its Maglev table by [`xx64`].
//! - Bits are mixed by the finaliser of SplitMix64 (Steele, Lea, Flood 2014, constants of
//!   Stafford's Mix13).
//!
//! The tests below and in `policy` hold golden vectors; a change here breaks every cache that
//! clients share.

/// The odd 64-bit number nearest to 2^64 divided by the golden ratio: SplitMix64's step.
pub(crate) const GOLDEN: u64 = 0x9E37_79B9_7F4A_7C15;

/// Hashes a key: XXH3-64, seed 0.
#[inline]
#[must_use]
pub fn key(bytes: &[u8]) -> u64 {
    twox_hash::XxHash3_64::oneshot(bytes)
}

/// Hashes a key as Envoy's `ring_hash` and `maglev` do: XXH64, seed 0.
#[inline]
#[must_use]
pub fn xx64(bytes: &[u8]) -> u64 {
    xx64_seeded(bytes, 0)
}

#[inline]
pub(crate) fn xx64_seeded(bytes: &[u8], seed: u64) -> u64 {
    twox_hash::XxHash64::oneshot(seed, bytes)
}

/// Hashes a key as nginx's ketama does: CRC-32 in the low half.
#[must_use]
pub fn crc32(bytes: &[u8]) -> u32 {
    crc32fast::hash(bytes)
}

/// Scrambles 64 bits; a bijection.
#[inline]
#[must_use]
pub(crate) const fn mix(mut word: u64) -> u64 {
    word = (word ^ (word >> 30)).wrapping_mul(0xBF58_476D_1CE4_E5B9);
    word = (word ^ (word >> 27)).wrapping_mul(0x94D0_49BB_1331_11EB);
    word ^ (word >> 31)
}

/// Scales 32 random bits to `0..n` (Lemire 2019, without the rejection: the bias is below n /
/// 2^32).
#[inline]
#[must_use]
pub(crate) fn below(random: u32, n: u32) -> u32 {
    ((u64::from(random) * u64::from(n)) >> 32) as u32
}

/// Hashes the ID and the node of an endpoint, for slow start and subsets.
pub(super) fn identity(id: &str, node: &str) -> u64 {
    mix(key(id.as_bytes()) ^ mix(key(node.as_bytes())))
}

/// The score of one endpoint for one key, in rendezvous hashing. The lowest `-log2(draw) / weight`
/// wins.
#[derive(Clone, Copy)]
pub(super) struct Score {
    /// 64 random bits, read as a fraction of 2^64.
    pub(super) draw: u64,
    /// Above 0.
    pub(super) weight: u32,
}

impl Score {
    #[inline]
    pub(super) fn beats(self, other: Self) -> bool {
        // The logarithm keeps the order of the draws, so equal weights do not need it.
        if self.weight == other.weight {
            return self.draw > other.draw;
        }
        // Both sides are multiplied by both weights, which avoids the divisions.
        self.cost() * u128::from(other.weight) < other.cost() * u128::from(self.weight)
    }

    /// Returns `-log2(draw / 2^64)` in fixed point.
    #[inline]
    fn cost(self) -> u128 {
        u128::from((64 << LOG2_BITS) - log2(self.draw.max(1)))
    }
}

/// The number of fractional bits in the result of [`log2`].
pub(crate) const LOG2_BITS: u32 = 32;
/// The number of bits that index the logarithm table; values between two entries are interpolated
/// linearly.
const LOG2_TABLE_BITS: u32 = 8;
const LOG2_TABLE: [u64; (1 << LOG2_TABLE_BITS) + 1] = log2_table();

/// Returns the binary logarithm of `x`, which is not 0, in units of 2^-32; monotonic, with an error
/// below 3e-6.
#[inline]
pub(crate) fn log2(x: u64) -> u64 {
    // x = 2^exponent × (1 + fraction), where the fraction is the bits after the leading one.
    let exponent = 63 - x.leading_zeros();
    let fraction = (x << (63 - exponent)) << 1;

    // The first bits of the fraction select two entries, and the next 32 a point between them.
    let entry = (fraction >> (64 - LOG2_TABLE_BITS)) as usize;
    let between = (fraction << LOG2_TABLE_BITS) >> 32;
    let low = LOG2_TABLE[entry];
    let high = LOG2_TABLE[entry + 1];

    (u64::from(exponent) << LOG2_BITS) + low + (((high - low) * between) >> 32)
}

/// Returns the logarithms of 1 + n/256, for n from 0 to 256.
const fn log2_table() -> [u64; (1 << LOG2_TABLE_BITS) + 1] {
    const STEPS: usize = 1 << LOG2_TABLE_BITS;

    let mut table = [0; STEPS + 1];
    let mut n = 0;
    while n < STEPS {
        table[n] = log2_below_two(((STEPS + n) as u64) << (62 - LOG2_TABLE_BITS));
        n += 1;
    }
    table[STEPS] = 1 << LOG2_BITS;
    table
}

/// Returns the logarithm of a number from 1 to below 2, which is given in units of 2^-62.
///
/// Squaring a number doubles its logarithm, which moves the next bit of the logarithm in front of
/// the point. That bit is 1 if the square is at least 2, and halving the square removes it.
const fn log2_below_two(mut number: u64) -> u64 {
    const TWO: u64 = 1 << 63;

    let mut logarithm = 0;
    let mut bits = 0;
    while bits < LOG2_BITS {
        number = ((number as u128 * number as u128) >> 62) as u64;
        logarithm <<= 1;
        if number >= TWO {
            number >>= 1;
            logarithm |= 1;
        }
        bits += 1;
    }
    logarithm
}

/// Mixes a word into a number from 0 to below 1.
#[inline]
pub(crate) fn fraction(word: u64) -> f32 {
    // No more bits than a float holds exactly, so that the result is never rounded up to 1.
    const BITS: u32 = f32::MANTISSA_DIGITS;
    (mix(word) >> (u64::BITS - BITS)) as f32 / (1u32 << BITS) as f32
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn golden_keys() {
        // The first is XXH3's published value for the empty input.
        assert_eq!(key(b""), 0x2D06_8005_38D3_94C2);
        assert_eq!(key(b"user:42"), 0x9FC1_E605_FA71_74AA);
        assert_eq!(
            (xx64(b""), xx64(b"a")),
            (0xEF46_DB37_51D8_E999, 0xD24E_C4F1_A98C_6E5B),
            "XXH64's published values"
        );
        assert_eq!(
            crc32(b"123456789"),
            0xCBF4_3926,
            "the check value of CRC-32"
        );
        assert_eq!(
            mix(GOLDEN),
            0xE220_A839_7B1D_CDAF,
            "SplitMix64(0), first output"
        );
    }

    #[test]
    fn golden_logarithms() {
        // From a second implementation, with arbitrary-precision integers.
        assert_eq!((log2(1), log2(2), log2(1 << 63)), (0, 1 << 32, 63 << 32));
        assert_eq!(
            (log2(3), log2(u64::MAX), log2(GOLDEN)),
            (0x1_95C0_1A39, 0x3F_FFFF_FFFF, 0x3F_4E46_0BC8)
        );
    }

    proptest! {
        #[test]
        fn the_logarithm_is_near_and_never_falls(x in 1u64.., step in 0u64..1 << 40) {
            let got = log2(x) as f64 / 2f64.powi(LOG2_BITS as i32);
            prop_assert!((got - (x as f64).log2()).abs() < 3.0e-6);
            prop_assert!(log2(x.saturating_add(step)) >= log2(x));
        }
    }
}
