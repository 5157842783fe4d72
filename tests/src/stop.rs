//! Tells the threads of a test to end, also when the test fails.
//!
//! `thread::scope` waits for its threads even after a panic. If they loop until the last line of
//! the scope stops them, a failed assertion before that line makes the test hang.

use std::sync::atomic::{AtomicBool, Ordering};

/// The flag that looping threads read. Only a [`StopGuard`] sets it.
#[derive(Debug, Default)]
pub struct Stop(AtomicBool);

impl Stop {
    /// Whether the threads should end.
    pub fn is_set(&self) -> bool {
        self.0.load(Ordering::Acquire)
    }

    /// Returns a guard that sets the flag when it is dropped. Take it inside the scope.
    pub fn guard(&self) -> StopGuard<'_> {
        StopGuard(self)
    }
}

/// Sets its [`Stop`] when it is dropped.
#[derive(Debug)]
#[must_use = "the threads end as soon as the guard is dropped"]
pub struct StopGuard<'a>(&'a Stop);

impl Drop for StopGuard<'_> {
    fn drop(&mut self) {
        self.0.0.store(true, Ordering::Release);
    }
}

#[cfg(test)]
mod tests {
    use std::{panic, thread};

    use super::*;

    #[test]
    fn a_panic_in_the_scope_ends_its_threads() {
        let stop = Stop::default();

        let outcome = panic::catch_unwind(|| {
            thread::scope(|scope| {
                let _running = stop.guard();
                scope.spawn(|| {
                    while !stop.is_set() {
                        thread::yield_now();
                    }
                });

                assert!(stop.is_set(), "the flag is clear while the guard lives");
            });
        });

        assert!(outcome.is_err());
        assert!(stop.is_set());
    }
}
