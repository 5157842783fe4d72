//! Counts concurrent calls and refuses those above the adaptive limit.
//!
//! Acquiring and releasing a permit takes two atomic operations. About once a second the end of a
//! call passes the measurements to [`Gradient`]. Used by clients per service, and by servers in
//! `load_shed`.

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicU32, AtomicU64};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

use super::limit::{Gradient, LatencyWindow, LimitSettings};

/// The minimum length of a window.
const WINDOW_US: u64 = 1_000_000;
/// The minimum number of calls in a window.
const CALLS_MIN: u32 = 10;

/// A limit on concurrent calls; clones share it.
#[derive(Debug, Clone)]
pub struct Limiter {
    shared: Arc<Shared>,
}

#[derive(Debug)]
struct Shared {
    limit: AtomicU32,
    in_flight: AtomicU32,
    refused: AtomicU64,
    gradient: Mutex<Gradient>,
    /// The origin of `window_end_us`.
    created: Instant,

    // The measurements of the current window.
    window_end_us: AtomicU64,
    calls: AtomicU32,
    latency_sum_us: AtomicU64,
    in_flight_peak: AtomicU32,
    has_lost_call: AtomicBool,
}

impl Limiter {
    /// Builds a limiter with the initial limit.
    #[must_use]
    pub fn new(settings: LimitSettings) -> Self {
        let gradient = Gradient::new(settings);
        Self {
            shared: Arc::new(Shared {
                limit: AtomicU32::new(gradient.limit()),
                in_flight: AtomicU32::new(0),
                refused: AtomicU64::new(0),
                gradient: Mutex::new(gradient),
                created: Instant::now(),
                window_end_us: AtomicU64::new(WINDOW_US),
                calls: AtomicU32::new(0),
                latency_sum_us: AtomicU64::new(0),
                in_flight_peak: AtomicU32::new(0),
                has_lost_call: AtomicBool::new(false),
            }),
        }
    }

    /// Returns the limit.
    #[must_use]
    pub fn limit(&self) -> u32 {
        self.shared.limit.load(Relaxed)
    }

    /// Returns the number of concurrent calls.
    #[must_use]
    pub fn in_flight(&self) -> u32 {
        self.shared.in_flight.load(Relaxed)
    }

    /// Returns the total number of refused calls.
    #[must_use]
    pub fn refused(&self) -> u64 {
        self.shared.refused.load(Relaxed)
    }

    /// Acquires a permit for a call; none when the limit is reached. A permit that is dropped
    /// without [`Permit::done`] is not measured.
    #[must_use]
    pub fn enter(&self) -> Option<Permit> {
        let shared = &self.shared;
        let limit = self.limit();

        let entered = shared.in_flight.try_update(Relaxed, Relaxed, |in_flight| {
            (in_flight < limit).then_some(in_flight + 1)
        });
        let Ok(in_flight_before) = entered else {
            shared.refused.fetch_add(1, Relaxed);
            // A refusal shows that calls reach the limit.
            shared.in_flight_peak.fetch_max(limit, Relaxed);
            return None;
        };

        shared
            .in_flight_peak
            .fetch_max(in_flight_before + 1, Relaxed);
        Some(Permit {
            shared: Arc::clone(shared),
            begun: Instant::now(),
        })
    }
}

/// Counts one call while it is held.
#[derive(Debug)]
#[must_use = "the call is counted only while this is held"]
pub struct Permit {
    shared: Arc<Shared>,
    begun: Instant,
}

impl Permit {
    /// Records that the call has its response, or was `lost`: it timed out, or the server was
    /// overloaded. The permit is held until it is dropped.
    pub fn done(&self, lost: bool) {
        let now = Instant::now();
        self.shared
            .record(now.duration_since(self.begun), lost, now);
    }
}

impl Drop for Permit {
    fn drop(&mut self) {
        self.shared.in_flight.fetch_sub(1, Relaxed);
    }
}

impl Shared {
    /// Adds a call to the current window, and updates the limit if that completes the window.
    fn record(&self, latency: Duration, lost: bool, now: Instant) {
        self.latency_sum_us
            .fetch_add(micros(latency).max(1), Relaxed);
        let calls = self.calls.fetch_add(1, Relaxed) + 1;
        if lost {
            self.has_lost_call.store(true, Relaxed);
        }

        let now_us = micros(now.duration_since(self.created));
        if calls < CALLS_MIN || now_us < self.window_end_us.load(Relaxed) {
            return;
        }

        // Only one call ends a window. Another may be doing so now, or have just done so.
        let Some(mut gradient) = self.gradient.try_lock() else {
            return;
        };
        if now_us < self.window_end_us.load(Relaxed) {
            return;
        }

        self.window_end_us.store(now_us + WINDOW_US, Relaxed);
        self.limit
            .store(gradient.update(self.take_window()), Relaxed);
    }

    /// Returns the measurements of the current window, and begins those of the next.
    fn take_window(&self) -> LatencyWindow {
        let latency_sum_us = self.latency_sum_us.swap(0, Relaxed);
        let calls = self.calls.swap(0, Relaxed);
        let still_in_flight = self.in_flight.load(Relaxed);

        LatencyWindow {
            took: latency_sum_us as f64 / f64::from(calls.max(1)),
            in_flight: self.in_flight_peak.swap(still_in_flight, Relaxed),
            lost: self.has_lost_call.swap(false, Relaxed),
        }
    }
}

fn micros(duration: Duration) -> u64 {
    u64::try_from(duration.as_micros()).unwrap_or(u64::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn limiter(initial: u32) -> Limiter {
        Limiter::new(LimitSettings {
            initial,
            min: 1,
            ..LimitSettings::default()
        })
    }

    #[tokio::test(start_paused = true)]
    async fn calls_above_the_limit_are_refused() {
        let limiter = limiter(2);
        let first = limiter.enter();
        let second = limiter.enter();
        assert!(first.is_some() && second.is_some() && limiter.enter().is_none());
        drop(first);
        assert_eq!((limiter.in_flight(), limiter.refused()), (1, 1));
        assert!(limiter.enter().is_some());
    }

    #[tokio::test(start_paused = true)]
    async fn the_limit_changes_after_a_window() {
        let limiter = limiter(10);
        let round = async |time| {
            let permits: Vec<Permit> = (0..10).filter_map(|_| limiter.enter()).collect();
            tokio::time::advance(Duration::from_millis(time)).await;
            for permit in &permits {
                permit.done(false);
            }
        };
        for _ in 0..12 {
            round(100).await;
        }
        let grown = limiter.limit();
        assert_eq!(grown, 10, "one window adds less than one: 0.8");
        for _ in 0..30 {
            round(100).await;
        }
        assert!(limiter.limit() > grown, "{}", limiter.limit());
        let before = limiter.limit();
        for _ in 0..5 {
            round(2_000).await;
        }
        assert!(limiter.limit() < before, "{} of {before}", limiter.limit());
    }
}
