//! The commit from which the program was built.
//!
//! The binary passes it in at its start. As a constant here, every commit would compile this crate
//! and those above it again.

use std::sync::OnceLock;

static COMMIT: OnceLock<&'static str> = OnceLock::new();

/// Records the commit. Only the first call has an effect.
pub fn set(commit: &'static str) {
    COMMIT.get_or_init(|| commit);
}

/// The abbreviated commit, or `unknown`.
#[must_use]
pub fn get() -> &'static str {
    COMMIT.get().copied().unwrap_or("unknown")
}
