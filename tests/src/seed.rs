//! The seed of randomized tests. It is fixed, so that every run tries the same cases.

/// The environment variable with another seed. `cargo verify long random` sets it.
pub const VARIABLE: &str = "CALLBOARD_SEED";

/// Returns the seed, which is 1 by default.
///
/// # Panics
/// When [`VARIABLE`] is not a number.
#[must_use]
pub fn seed() -> u64 {
    let Ok(text) = std::env::var(VARIABLE) else {
        return 1;
    };
    text.parse()
        .unwrap_or_else(|_| panic!("{VARIABLE}={text:?}: expected a number"))
}
