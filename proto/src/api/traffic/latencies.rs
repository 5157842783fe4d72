//! The narrow buckets of `Latencies`: each ends 9 % above its beginning, from 16 µs to 18 minutes.

/// The number of buckets.
pub const BUCKETS: usize = 208;
const PER_DOUBLING: f32 = 8.0;
const FIRST_US: f32 = 16.0;

/// Returns the bucket of a time. The first and the last also have the times beyond them.
#[must_use]
pub fn bucket(micros: u32) -> u8 {
    let position = (micros as f32 / FIRST_US).log2() * PER_DOUBLING;
    position.clamp(0.0, BUCKETS as f32 - 1.0) as u8
}

/// Returns the time at which a bucket begins, in microseconds.
#[must_use]
pub fn beginning_us(bucket: u8) -> f32 {
    FIRST_US * (f32::from(bucket) / PER_DOUBLING).exp2()
}
