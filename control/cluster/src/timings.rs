//! How long operations of one kind take: per interval of ten seconds, and since the start.
//!
//! Consul shows the last complete interval. Recorded wherever an operation ends, read by
//! `telemetry`.

use std::sync::LazyLock;
use std::time::{Duration, Instant};

use callboard_proto::histogram::Histogram;
use parking_lot::Mutex;

/// The length of an interval, in seconds.
pub const SLICE_SECONDS: u64 = 10;

/// The first interval begins with the first use.
static START: LazyLock<Instant> = LazyLock::new(Instant::now);

/// The durations of one kind of operation, in milliseconds.
#[derive(Debug, Default)]
pub struct Timings(Mutex<Window>);

impl Timings {
    /// Records an operation that ends now.
    pub fn record(&self, begun: Instant) {
        self.record_between(begun, Instant::now());
    }

    /// Records an operation that has just ended.
    pub fn record_between(&self, begun: Instant, ended: Instant) {
        let millis = ended.duration_since(begun).as_secs_f64() * 1000.0;
        self.0.lock().observe(
            ended.duration_since(*START).as_secs() / SLICE_SECONDS,
            millis,
        );
    }

    /// Records a duration in milliseconds.
    pub fn record_millis(&self, millis: f64) {
        self.0
            .lock()
            .observe(START.elapsed().as_secs() / SLICE_SECONDS, millis);
    }

    /// Returns the present values.
    pub fn read(&self) -> Reading {
        let mut window = self.0.lock();
        let last = window.last(START.elapsed().as_secs() / SLICE_SECONDS);
        let values = if window.slice == 0 {
            &window.current_values
        } else {
            &window.last_values
        };
        Reading {
            last,
            total: window.total(),
            quantiles: window.quantiles(),
            values: values.kept.clone(),
        }
    }
}

/// The statistics of one kind of operation.
#[derive(Debug, Default)]
pub struct Reading {
    /// The last interval.
    pub last: Sample,
    /// The time since the start.
    pub total: Sample,
    /// [`QUANTILES`] of the last interval.
    pub quantiles: [f64; QUANTILES.len()],
    /// Values of the last interval, evenly chosen.
    pub values: Vec<f32>,
}

/// The time until the interval after the present one begins.
pub fn until_next_interval() -> Duration {
    let elapsed = START.elapsed();
    Duration::from_secs((elapsed.as_secs() / SLICE_SECONDS + 1) * SLICE_SECONDS) - elapsed
}

/// The quantiles that are shown.
pub const QUANTILES: [f64; 3] = [0.5, 0.9, 0.99];

/// A sample of the values, whose step doubles so that memory is bounded.
#[derive(Debug, Default)]
struct Subsample {
    kept: Vec<f32>,
    seen: u64,
    doublings: u32,
}

impl Subsample {
    const MAX: usize = 32;

    fn add(&mut self, value: f64) {
        if self.seen.is_multiple_of(1 << self.doublings) {
            if self.kept.len() == Self::MAX {
                let mut places = 0..;
                self.kept.retain(|_| {
                    places
                        .next()
                        .is_some_and(|place: usize| place.is_multiple_of(2))
                });
                self.doublings += 1;
            }
            // The place after an even number of kept values is a multiple of the doubled step as
            // well.
            self.kept.push(value as f32);
        }
        self.seen += 1;
    }
}

/// The statistics of some observations.
#[derive(Debug, Clone, Copy, Default, PartialEq)]
pub struct Sample {
    /// The number of operations.
    pub count: u64,
    /// The sum of their durations.
    pub sum: f64,
    squares: f64,
    /// The shortest duration.
    pub min: f64,
    /// The longest duration.
    pub max: f64,
}

impl Sample {
    /// Statistics that were computed elsewhere.
    pub fn of(count: u64, sum: f64, min: f64, max: f64) -> Sample {
        Sample {
            count,
            sum,
            squares: if count == 0 {
                0.0
            } else {
                sum * sum / count as f64
            },
            min,
            max,
        }
    }

    fn add(&mut self, value: f64) {
        self.min = if self.count == 0 {
            value
        } else {
            self.min.min(value)
        };
        self.max = if self.count == 0 {
            value
        } else {
            self.max.max(value)
        };
        self.count += 1;
        self.sum += value;
        self.squares += value * value;
    }

    /// The mean duration.
    pub fn mean(&self) -> f64 {
        if self.count == 0 {
            0.0
        } else {
            self.sum / self.count as f64
        }
    }

    /// The sample standard deviation.
    pub fn deviation(&self) -> f64 {
        if self.count < 2 {
            return 0.0;
        }
        let count = self.count as f64;
        // Rounding may give a slightly negative variance.
        ((self.squares - self.sum * self.sum / count) / (count - 1.0))
            .max(0.0)
            .sqrt()
    }
}

/// The intervals of one metric.
#[derive(Debug, Default)]
pub(crate) struct Window {
    slice: u64,
    current: Sample,
    last: Sample,
    total: Sample,
    current_spread: Histogram,
    last_spread: Histogram,
    current_values: Subsample,
    last_values: Subsample,
}

impl Window {
    pub(crate) fn observe(&mut self, slice: u64, value: f64) {
        self.advance(slice);
        self.current.add(value);
        self.total.add(value);
        let took = Duration::try_from_secs_f64(value / 1000.0);
        self.current_spread.record(took.unwrap_or_default());
        self.current_values.add(value);
    }

    /// The last complete interval, or the first one while it is still running.
    pub(crate) fn last(&mut self, slice: u64) -> Sample {
        self.advance(slice);
        if self.slice == 0 {
            self.current
        } else {
            self.last
        }
    }

    /// The quantiles of what [`Window::last`] returns; not a number without values.
    fn quantiles(&self) -> [f64; QUANTILES.len()] {
        let spread = if self.slice == 0 {
            &self.current_spread
        } else {
            &self.last_spread
        };
        let millis = |micros: u64| micros as f64 / 1000.0;
        QUANTILES.map(|share| spread.quantile_us(share).map_or(f64::NAN, millis))
    }

    /// Everything since the start.
    pub(crate) fn total(&self) -> Sample {
        self.total
    }

    fn advance(&mut self, slice: u64) {
        if slice > self.slice {
            let current = (
                std::mem::take(&mut self.current),
                std::mem::take(&mut self.current_spread),
                std::mem::take(&mut self.current_values),
            );
            (self.last, self.last_spread, self.last_values) = if slice == self.slice + 1 {
                current
            } else {
                Default::default()
            };
            self.slice = slice;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn quantiles_are_near_the_values() {
        let mut window = Window::default();
        assert!(window.quantiles().iter().all(|quantile| quantile.is_nan()));
        (1..=1000).for_each(|millis| window.observe(0, f64::from(millis)));
        for (quantile, exact) in window.quantiles().into_iter().zip([500.0, 900.0, 990.0]) {
            assert!(
                (exact..=exact * 1.2).contains(&quantile),
                "{quantile} for {exact}"
            );
        }
        window.observe(1, 0.0);
        assert!(window.quantiles()[0] > 1.0, "the complete interval");
        window.last(2);
        assert_eq!(window.quantiles()[0], 0.0);
    }

    #[test]
    fn values_are_chosen_evenly_from_the_interval() {
        let check = |count: u64, kept: usize, step: u64| {
            let mut window = Window::default();
            (0..count).for_each(|value| window.observe(0, value as f64));
            window.last(1);
            let chosen = &window.last_values;
            assert_eq!(
                (chosen.kept.len(), 1_u64 << chosen.doublings),
                (kept, step),
                "{count} values"
            );
            assert!(
                chosen
                    .kept
                    .iter()
                    .zip(0..)
                    .all(|(value, place)| *value == (place * step) as f32),
                "{chosen:?}"
            );
        };
        check(0, 0, 1);
        check(32, 32, 1);
        check(33, 17, 2);
        check(64, 32, 2);
        check(1000, 32, 32);
    }

    #[test]
    fn a_complete_interval_is_shown_until_the_next_is_complete() {
        let mut window = Window::default();
        window.observe(0, 1.0);
        assert_eq!(window.last(0).count, 1);
        window.observe(0, 3.0);
        window.observe(1, 7.0);
        let last = window.last(1);
        assert_eq!(
            (last.count, last.sum, last.min, last.max, last.mean()),
            (2, 4.0, 1.0, 3.0, 2.0)
        );
        assert!((last.deviation() - 2.0_f64.sqrt()).abs() < 1e-9);
        assert_eq!(window.last(2).sum, 7.0);
        assert_eq!(window.last(9), Sample::default());
        assert_eq!(window.total().count, 3);
        // A clock that goes backwards loses no observation.
        window.observe(3, 1.0);
        assert_eq!(window.last(10).count, 1);
    }
}
