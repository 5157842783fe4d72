//! The seed of randomized tests. It is fixed, so that every run tries the same cases.

/// The environment variable with another seed. `cargo verify long random` sets it.
pub const VARIABLE: &str = "CALLBOARD_SEED";

/// The environment variable with the number of seeds that a long step tries.
pub const COUNT_VARIABLE: &str = "CALLBOARD_SEEDS";

/// Returns the seed, which is 1 by default.
///
/// # Panics
/// When [`VARIABLE`] is not a number.
#[must_use]
pub fn seed() -> u64 {
    number(VARIABLE).unwrap_or(1)
}

/// Returns the number of seeds to try.
///
/// # Panics
/// When [`COUNT_VARIABLE`] is not a number.
#[must_use]
pub fn count(default: u64) -> u64 {
    number(COUNT_VARIABLE).unwrap_or(default)
}

fn number(variable: &str) -> Option<u64> {
    let text = std::env::var(variable).ok()?;
    let parsed = text.parse();
    Some(parsed.unwrap_or_else(|_| panic!("{variable}={text:?}: expected a number")))
}
