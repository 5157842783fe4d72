//! An adaptive concurrency limit: takes latencies, returns a limit.
//!
//! The algorithm is Netflix's Gradient2 with its constants: the limit follows the ratio of the
//! long-term latency to the current one, held between a half and one, plus room for a short queue,
//! smoothed. There are two differences. The long-term latency falls faster than it rises, and
//! hardly rises while the limit is reached, so that overload does not become normal. And a window
//! with lost calls reduces the limit by at least a tenth. Pure. Used by `limiter`.

/// The factor of the limit after lost calls (AIMD).
const BACKOFF: f64 = 0.9;
/// The lowest factor by which latency reduces the limit in one step.
const GRADIENT_MIN: f64 = 0.5;
/// How much slower the long-term latency rises while calls reach the limit.
const RISE_FACTOR_AT_LIMIT: f64 = 0.1;
/// The weight of a window whose latency is below the long-term one.
const FALL_WEIGHT: f64 = 0.2;

/// Settings of the concurrency limit.
#[derive(Debug, Clone, Copy, PartialEq)]
#[non_exhaustive]
pub struct LimitSettings {
    /// The initial limit.
    pub initial: u32,
    /// The lowest limit.
    pub min: u32,
    /// The highest limit.
    pub max: u32,
    /// How many times the long-term latency a call may take before the limit shrinks.
    pub tolerance: f64,
    /// How many calls may wait at the server in addition to those it works on.
    pub queue: f64,
    /// The weight of a new limit against the old one.
    pub smoothing: f64,
    /// The number of windows over which the long-term latency is averaged.
    pub long_windows: u32,
}

impl Default for LimitSettings {
    fn default() -> Self {
        Self {
            initial: 20,
            min: 20,
            max: 200,
            tolerance: 1.5,
            queue: 4.0,
            smoothing: 0.2,
            long_windows: 600,
        }
    }
}

impl LimitSettings {
    /// Sets [`initial`](field@Self::initial).
    #[must_use]
    pub fn initial(mut self, initial: u32) -> Self {
        self.initial = initial;
        self
    }

    /// Sets [`min`](field@Self::min).
    #[must_use]
    pub fn min(mut self, min: u32) -> Self {
        self.min = min;
        self
    }

    /// Sets [`max`](field@Self::max).
    #[must_use]
    pub fn max(mut self, max: u32) -> Self {
        self.max = max;
        self
    }

    /// Sets [`tolerance`](field@Self::tolerance).
    #[must_use]
    pub fn tolerance(mut self, tolerance: f64) -> Self {
        self.tolerance = tolerance;
        self
    }

    /// Sets [`queue`](field@Self::queue).
    #[must_use]
    pub fn queue(mut self, queue: f64) -> Self {
        self.queue = queue;
        self
    }

    /// Sets [`smoothing`](field@Self::smoothing).
    #[must_use]
    pub fn smoothing(mut self, smoothing: f64) -> Self {
        self.smoothing = smoothing;
        self
    }

    /// Sets [`long_windows`](field@Self::long_windows).
    #[must_use]
    pub fn long_windows(mut self, long_windows: u32) -> Self {
        self.long_windows = long_windows;
        self
    }
}

/// The measurements of one time window.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(crate) struct LatencyWindow {
    /// The mean latency in microseconds, above 0.
    pub took: f64,
    /// The highest number of concurrent calls.
    pub in_flight: u32,
    /// Whether a call was lost: it timed out, or the server was overloaded.
    pub lost: bool,
}

/// The state of an adaptive limit.
#[derive(Debug, Clone)]
pub(crate) struct Gradient {
    settings: LimitSettings,
    limit: f64,
    /// The latency without a queue, as far as it is known; 0 before the first window.
    long_term_us: f64,
}

impl Gradient {
    /// Builds the initial state. If the bounds contradict each other, the lower one counts.
    #[must_use]
    pub(crate) fn new(settings: LimitSettings) -> Self {
        let min = settings.min.max(1);
        let settings = LimitSettings {
            min,
            max: settings.max.max(min),
            ..settings
        };
        let limit = f64::from(settings.initial.clamp(settings.min, settings.max));
        Self {
            settings,
            limit,
            long_term_us: 0.0,
        }
    }

    /// Returns the limit.
    #[must_use]
    pub(crate) fn limit(&self) -> u32 {
        self.limit as u32
    }

    /// Applies the measurements of one window and returns the new limit.
    pub(crate) fn update(&mut self, window: LatencyWindow) -> u32 {
        if !window.took.is_finite() || window.took <= 0.0 {
            return self.limit();
        }
        self.update_long_term(window);

        let settings = self.settings;
        let mut next = self.limit;

        // If calls stay far below the limit, their latency says nothing about it.
        if f64::from(window.in_flight) >= self.limit / 2.0 {
            // Below 1 if calls take longer than tolerated, which means that they queue.
            let gradient = settings.tolerance * self.long_term_us / window.took;
            let wanted = self.limit * gradient.clamp(GRADIENT_MIN, 1.0) + settings.queue;
            next = self.limit * (1.0 - settings.smoothing) + wanted * settings.smoothing;
        }
        if window.lost {
            next = next.min(self.limit * BACKOFF);
        }

        self.limit = next.clamp(settings.min.into(), settings.max.into());
        self.limit()
    }

    /// Adds a window to the exponential moving average of the latency.
    fn update_long_term(&mut self, window: LatencyWindow) {
        if self.long_term_us == 0.0 {
            self.long_term_us = window.took;
        }

        let mut weight = 2.0 / (f64::from(self.settings.long_windows) + 1.0);
        // The limit permits a queue, whose latency must hardly raise the long-term one.
        if f64::from(window.in_flight) >= self.limit.floor() {
            weight *= RISE_FACTOR_AT_LIMIT;
        }
        if window.took < self.long_term_us {
            weight = FALL_WEIGHT.max(weight);
        }

        self.long_term_us += (window.took - self.long_term_us) * weight;
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    /// A server that works on `capacity` calls at the same time, each for `service` microseconds,
    /// and queues the others.
    struct Server {
        capacity: f64,
        service: f64,
    }

    impl Server {
        fn serve(&self, in_flight: u32) -> LatencyWindow {
            let took = self.service * (f64::from(in_flight) / self.capacity).max(1.0);
            LatencyWindow {
                took,
                in_flight,
                lost: false,
            }
        }
    }

    fn settle(gradient: &mut Gradient, server: &Server, demand: u32, windows: usize) -> u32 {
        for _ in 0..windows {
            let in_flight = gradient.limit().min(demand);
            gradient.update(server.serve(in_flight));
        }
        gradient.limit()
    }

    #[test]
    fn the_limit_settles_near_the_capacity_of_the_server() {
        for capacity in [40.0, 60.0, 100.0] {
            let mut gradient = Gradient::new(LimitSettings {
                max: 1000,
                ..LimitSettings::default()
            });
            let server = Server {
                capacity,
                service: 10_000.0,
            };
            let limit = f64::from(settle(&mut gradient, &server, 10_000, 200));
            assert!(
                limit >= capacity && limit <= 2.2 * capacity,
                "{limit} for {capacity}"
            );
            let later = f64::from(settle(&mut gradient, &server, 10_000, 1_800));
            assert!(
                later <= 2.5 * capacity,
                "the limit stays there for half an hour: {later} for {capacity}"
            );
        }
    }

    #[test]
    fn the_limit_follows_the_speed_of_the_server() {
        let mut gradient = Gradient::new(LimitSettings {
            max: 1000,
            ..LimitSettings::default()
        });
        let mut server = Server {
            capacity: 100.0,
            service: 10_000.0,
        };
        let before = settle(&mut gradient, &server, 10_000, 200);
        server.capacity = 25.0;
        let during = settle(&mut gradient, &server, 10_000, 60);
        assert!(during < before / 2, "{during} of {before}");
        server.capacity = 100.0;
        let after = settle(&mut gradient, &server, 10_000, 200);
        assert!(after >= 100, "{after} after {during}");
    }

    #[test]
    fn a_limit_that_is_not_reached_stays() {
        let mut gradient = Gradient::new(LimitSettings::default());
        let server = Server {
            capacity: 100.0,
            service: 10_000.0,
        };
        assert_eq!(settle(&mut gradient, &server, 5, 500), 20);
    }

    #[test]
    fn lost_calls_reduce_the_limit() {
        let mut gradient = Gradient::new(LimitSettings {
            initial: 100,
            ..LimitSettings::default()
        });
        assert_eq!(
            gradient.update(LatencyWindow {
                took: 10.0,
                in_flight: 100,
                lost: true
            }),
            90
        );
    }

    proptest! {
        #[test]
        fn the_limit_stays_within_its_bounds(
            min in 0u32..50, max in 0u32..500, initial in 0u32..1000,
            windows in proptest::collection::vec((0.0f64..1e9, 0u32..2000, any::<bool>()), 0..100)
        ) {
            let mut gradient = Gradient::new(LimitSettings { min, max, initial, ..LimitSettings::default() });
            for (took, in_flight, lost) in windows {
                let before = gradient.limit();
                let limit = gradient.update(LatencyWindow { took, in_flight, lost });
                prop_assert!(limit >= min.max(1) && limit <= max.max(min).max(1));
                prop_assert!(f64::from(limit) <= f64::from(before) + 2.0, "a window adds less than a queue");
            }
        }
    }
}
