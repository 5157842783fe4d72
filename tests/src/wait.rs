//! Waits for a state by polling, with a time limit. Suites never sleep for a fixed time and hope
//! that something has happened.

use std::time::{Duration, Instant};

/// The polling interval grows with the wait, so that a long one leaves the CPU to other tests.
const FIRST_PAUSE: Duration = Duration::from_millis(10);
const LONGEST_PAUSE: Duration = Duration::from_millis(100);

/// Polls `look` until it returns `Some`, and panics with `what` after `limit`.
///
/// # Panics
/// When the limit passes: the suite cannot continue without the state.
pub fn until<T>(what: &str, limit: Duration, mut look: impl FnMut() -> Option<T>) -> T {
    match within(limit, &mut look) {
        Some(found) => found,
        None => panic!("not reached within {limit:?}: {what}"),
    }
}

/// Polls `look` until it returns true. See [`until`].
///
/// # Panics
/// When the limit passes.
pub fn until_true(what: &str, limit: Duration, mut look: impl FnMut() -> bool) {
    until(what, limit, || look().then_some(()));
}

/// Polls `look` until it returns `Some`; `None` after `limit`.
pub fn within<T>(limit: Duration, mut look: impl FnMut() -> Option<T>) -> Option<T> {
    let start = Instant::now();
    loop {
        // Taken before the look, so that a last one follows if this thread stalls past the limit.
        let waited = start.elapsed();
        if let Some(found) = look() {
            return Some(found);
        }
        if waited >= limit {
            return None;
        }
        std::thread::sleep((waited / 20).clamp(FIRST_PAUSE, LONGEST_PAUSE));
    }
}
