//! Measures the load of this server: the requests in flight, and how long requests take at that
//! load.
//!
//! One reporter serves one instance. Each request is held as a [`Serving`] until its response and
//! body have ended. `layer` and `responder` report the load.

use std::sync::Arc;
use std::sync::atomic::AtomicU32;
use std::sync::atomic::Ordering::Relaxed;

use super::bound::admits;
use super::samples::Samples;
use crate::endpoint::{Clock, Load, Streams};

/// Measures the load of one instance; clones measure together.
#[derive(Clone, Debug, Default)]
pub struct LoadReporter {
    shared: Arc<Shared>,
}

#[derive(Debug, Default)]
struct Shared {
    clock: Clock,
    in_flight: AtomicU32,
    streams: Streams,
    samples: Samples,
}

/// One request in progress. It counts until it is dropped, and its duration is recorded then.
#[derive(Debug)]
#[must_use = "the request counts only while this is held"]
pub struct Serving {
    shared: Arc<Shared>,
    /// Requests in flight when it arrived, including itself.
    load: u32,
    /// When it arrived, by the reporter's clock.
    started_us: u64,
    /// Whether its duration is recorded.
    is_sampled: bool,
}

impl LoadReporter {
    /// Builds a reporter with the clock of the process.
    #[must_use]
    pub fn new() -> Self {
        Self::default()
    }

    /// Builds a reporter with a given clock, for tests and simulations.
    #[must_use]
    pub fn with_clock(clock: Clock) -> Self {
        Self {
            shared: Arc::new(Shared {
                clock,
                ..Shared::default()
            }),
        }
    }

    /// Starts a request.
    pub fn begin(&self) -> Serving {
        let before = self.shared.in_flight.fetch_add(1, Relaxed);
        self.serving(before)
    }

    /// Starts a request if no more than `bound` are in flight, including itself; otherwise returns
    /// none. An idle server accepts any request. Concurrent requests cannot exceed the bound
    /// together.
    pub fn begin_within(&self, bound: u32) -> Option<Serving> {
        let more = |in_flight| admits(in_flight, bound).then(|| in_flight + 1);
        self.shared
            .in_flight
            .try_update(Relaxed, Relaxed, more)
            .ok()
            .map(|before| self.serving(before))
    }

    fn serving(&self, before: u32) -> Serving {
        let shared = Arc::clone(&self.shared);
        // The server does not know what its caller expects, so any request may be a stream.
        let started_us = shared.clock.micros();
        shared.streams.begin(started_us);

        Serving {
            load: before.saturating_add(1),
            started_us,
            shared,
            is_sampled: true,
        }
    }

    /// Returns how many of the requests in flight are streams, which [`Self::load`] leaves out.
    #[must_use]
    pub(crate) fn streams(&self) -> u32 {
        self.shared.streams_at(self.shared.clock.micros())
    }

    /// Returns the current load: the requests in flight without streams, and the duration of recent requests that
    /// arrived at a similar load; 0 µs while nothing is known.
    #[must_use]
    pub fn load(&self) -> Load {
        self.shared.load(Samples::estimate)
    }
}

impl Shared {
    fn streams_at(&self, now_us: u64) -> u32 {
        match self.streams.count(|| now_us) {
            0 => 0,
            long if self.samples.are_usual_work(long, now_us / 1000) => 0,
            long => long,
        }
    }

    fn load(&self, estimate: impl Fn(&Samples, u32, u64) -> u32) -> Load {
        let in_flight = self.in_flight.load(Relaxed);
        let now_us = self.clock.micros();

        // The estimate is for the next request, which would be in flight too.
        let next_load = in_flight.saturating_add(1);
        let latency = estimate(&self.samples, next_load, now_us / 1000);
        Load {
            in_flight: in_flight.saturating_sub(self.streams_at(now_us)),
            latency,
        }
    }
}

impl Serving {
    /// Excludes the request from the durations, because failures are often fast.
    pub fn fail(&mut self) {
        self.is_sampled = false;
    }

    /// Returns the load without this request, which will have ended by the time that its caller
    /// uses the report.
    pub(super) fn load_of_others(&self) -> Load {
        let mut load = self.shared.load(Samples::recent_estimate);
        load.in_flight = load.in_flight.saturating_sub(1);
        load
    }
}

impl Drop for Serving {
    fn drop(&mut self) {
        self.shared.in_flight.fetch_sub(1, Relaxed);
        self.shared.streams.end(self.started_us);
        if self.is_sampled {
            let now_us = self.shared.clock.micros();
            let took_us = u32::try_from(now_us.saturating_sub(self.started_us)).unwrap_or(u32::MAX);
            self.shared.samples.note(self.load, took_us, now_us / 1000);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[test]
    fn concurrent_requests_stay_within_the_bound() {
        let reporter = LoadReporter::new();
        let held: Vec<Serving> = std::thread::scope(|scope| {
            let threads: Vec<_> = (0..4)
                .map(|_| {
                    scope.spawn(|| {
                        (0..50)
                            .filter_map(|_| reporter.begin_within(7))
                            .collect::<Vec<_>>()
                    })
                })
                .collect();
            threads
                .into_iter()
                .flat_map(|thread| thread.join().unwrap())
                .collect()
        });
        assert_eq!((held.len(), reporter.load().in_flight), (7, 7));
        assert!(reporter.begin_within(8).is_some());
        drop(held);
        assert!(reporter.begin_within(7).is_some());
    }

    #[test]
    fn streams_are_no_load_but_the_slow_requests_of_a_slow_server_are() {
        // The duration of the usual request, and the load of ten that are open for two seconds.
        for (usual_ms, expected) in [(5, 0), (300, 0), (4000, 10)] {
            let clock = Clock::manual();
            let reporter = LoadReporter::with_clock(clock.clone());
            let earlier: Vec<Serving> = (0..10).map(|_| reporter.begin()).collect();
            clock.advance(Duration::from_millis(usual_ms));
            drop(earlier);

            let _open: Vec<Serving> = (0..10).map(|_| reporter.begin()).collect();
            assert_eq!(reporter.load().in_flight, 10);
            clock.advance(Duration::from_secs(2));
            assert_eq!(reporter.load().in_flight, expected, "{usual_ms} ms");
        }
    }

    #[test]
    fn the_end_of_one_stream_does_not_make_the_others_load() {
        let clock = Clock::manual();
        let reporter = LoadReporter::with_clock(clock.clone());
        let mut open: Vec<Serving> = (0..10).map(|_| reporter.begin()).collect();
        clock.advance(Duration::from_secs(600));
        open.pop();
        assert_eq!(reporter.load().in_flight, 0);
    }

    #[test]
    fn the_load_has_requests_in_flight_and_recent_durations() {
        let clock = Clock::manual();
        let reporter = LoadReporter::with_clock(clock.clone());
        assert_eq!(
            reporter.load(),
            Load {
                in_flight: 0,
                latency: 0
            }
        );
        for _ in 0..3 {
            let serving = reporter.clone().begin();
            assert_eq!(reporter.load().in_flight, 1);
            clock.advance(Duration::from_millis(10));
            drop(serving);
        }
        assert_eq!(
            reporter.load(),
            Load {
                in_flight: 0,
                latency: 10_000
            }
        );
        for _ in 0..9 {
            reporter.begin().fail();
        }
        assert_eq!(
            reporter.load(),
            Load {
                in_flight: 0,
                latency: 10_000
            },
            "failures are not measured"
        );
    }
}
