//! The service quality of this process, measured where requests are served: latency, throughput and
//! failures over the last half minute, and resident memory.
//!
//! The window has six slots of five seconds, each with a count and a histogram. Pure: time is an
//! argument. Filled by [`super::InFlight`], sent with every heartbeat.

use std::time::Duration;

use callboard_proto::definition::Figures;
use callboard_proto::histogram::{Histogram, quantile_us};
use tokio::time::Instant;

const SLOT_COUNT: usize = 6;
const PERIOD_LENGTH: Duration = Duration::from_secs(5);

/// The service quality of the last half minute.
#[derive(Debug, Clone, Copy, Default, PartialEq)]
#[non_exhaustive]
pub struct Quality {
    /// Number of finished requests.
    pub requests: u64,
    /// Requests per second.
    pub throughput: f64,
    /// The share of failed requests, 0 to 1.
    pub error_rate: f64,
    /// The median duration.
    pub p50: Duration,
    /// The 99th percentile of the duration.
    pub p99: Duration,
}

/// Counts finished requests.
#[derive(Debug)]
pub(super) struct Meter {
    // The slot of period n has the index n % SLOT_COUNT.
    slots: [Slot; SLOT_COUNT],
    began: Option<Instant>,
}

#[derive(Debug, Clone)]
struct Slot {
    period: u64,
    requests: u64,
    failed: u64,
    durations: Histogram,
}

impl Slot {
    fn new() -> Self {
        Self {
            period: 0,
            requests: 0,
            failed: 0,
            durations: Histogram::preallocated(),
        }
    }

    fn begin(&mut self, period: u64) {
        self.period = period;
        self.requests = 0;
        self.failed = 0;
        self.durations.clear();
    }
}

impl Default for Meter {
    fn default() -> Self {
        Self {
            slots: std::array::from_fn(|_| Slot::new()),
            began: None,
        }
    }
}

impl Meter {
    /// Counts a request.
    pub(super) fn record(&mut self, took: Duration, failed: bool, now: Instant) {
        let period = self.period(now);
        let slot = &mut self.slots[(period % SLOT_COUNT as u64) as usize];
        // The slots are a ring: this one may still have the counts of an earlier round.
        if slot.period != period {
            slot.begin(period);
        }

        slot.requests += 1;
        slot.failed += u64::from(failed);
        slot.durations.record(took);
    }

    /// Returns the throughput, error rate and latency of the requests that this process served in
    /// the last half minute, for its heartbeats. `None` before the first request.
    pub(super) fn quality(&self, now: Instant) -> Option<Quality> {
        let began = self.began?;

        // This is a sliding window. Time is divided into numbered periods, and each slot counts the
        // requests of one period.
        let period = now.saturating_duration_since(began).as_secs() / PERIOD_LENGTH.as_secs();
        let oldest = period.saturating_sub(SLOT_COUNT as u64 - 1);

        // A slot is reused only when a request arrives. After a quiet time it still has the counts
        // of an old period, which must be skipped.
        let window = self
            .slots
            .iter()
            .filter(|slot| (oldest..=period).contains(&slot.period));
        let requests: u64 = window.clone().map(|slot| slot.requests).sum();
        let failed: u64 = window.clone().map(|slot| slot.failed).sum();

        // Divide by at least one second, because a rate over a shorter time is meaningless.
        let start = began + PERIOD_LENGTH * u32::try_from(oldest).unwrap_or(u32::MAX);
        let span = now
            .saturating_duration_since(start)
            .max(Duration::from_secs(1));

        let error_rate = if requests == 0 {
            0.0
        } else {
            failed as f64 / requests as f64
        };
        Some(Quality {
            requests,
            throughput: requests as f64 / span.as_secs_f64(),
            error_rate,
            p50: percentile(&window, requests, 0.5),
            p99: percentile(&window, requests, 0.99),
        })
    }

    /// Returns the number of the current period of five seconds, counted from the first request.
    fn period(&mut self, now: Instant) -> u64 {
        let began = *self.began.get_or_insert(now);
        now.saturating_duration_since(began).as_secs() / PERIOD_LENGTH.as_secs()
    }
}

/// Returns the duration within which this share of the `requests` of the window ended; zero without
/// a request.
fn percentile<'a>(
    window: &(impl Iterator<Item = &'a Slot> + Clone),
    requests: u64,
    share: f64,
) -> Duration {
    let count = |bucket| {
        window
            .clone()
            .map(|slot| slot.durations.count(bucket))
            .sum()
    };
    Duration::from_micros(quantile_us(share, requests, count).unwrap_or_default())
}

/// Combines the metrics that the application reports, which take precedence, with the measured
/// ones.
pub(super) fn figures(
    reported: Option<Figures>,
    measured: Option<Quality>,
    memory: Option<u64>,
) -> Option<Figures> {
    let reported = reported.unwrap_or_default();
    // Without a request the throughput is zero, but there is no latency and no error rate.
    let busy = measured.filter(|quality| quality.requests > 0);

    let figures = Figures {
        throughput: reported
            .throughput
            .or(measured.map(|quality| quality.throughput)),
        error_rate: reported
            .error_rate
            .or(busy.map(|quality| quality.error_rate)),
        // Limits apply to the latency of the slow requests.
        latency: reported
            .latency
            .or(busy.map(|quality| quality.p99.as_secs_f64())),
        memory: reported.memory.or(memory.map(|bytes| bytes as f64)),
        cpu: reported.cpu,
    };
    (figures != Figures::default()).then_some(figures)
}

#[cfg(test)]
mod tests {
    use super::*;

    const MS: Duration = Duration::from_millis(1);

    #[test]
    fn the_window_is_half_a_minute() {
        let mut meter = Meter::default();
        let start = Instant::now();
        assert_eq!(meter.quality(start), None);
        for second in 0..60u32 {
            for request in 0..10 {
                meter.record(
                    10 * MS,
                    request == 0,
                    start + Duration::from_secs(second.into()),
                );
            }
        }
        let quality = meter.quality(start + Duration::from_secs(60)).unwrap();
        assert_eq!(
            quality.requests, 250,
            "five complete slots and the current one"
        );
        assert!(
            (quality.throughput - 10.0).abs() < 0.01 && (quality.error_rate - 0.1).abs() < 0.01,
            "{quality:?}"
        );
        let later = meter.quality(start + Duration::from_secs(600)).unwrap();
        assert_eq!(
            (later.requests, later.throughput, later.error_rate),
            (0, 0.0, 0.0),
            "{later:?}"
        );
    }

    #[test]
    fn percentiles_separate_slow_requests() {
        let mut meter = Meter::default();
        let now = Instant::now();
        for _ in 0..95 {
            meter.record(MS, false, now);
        }
        for _ in 0..5 {
            meter.record(200 * MS, false, now);
        }
        let quality = meter.quality(now).unwrap();
        assert!(
            (MS..=MS * 5 / 4).contains(&quality.p50)
                && (200 * MS..=250 * MS).contains(&quality.p99),
            "{quality:?}"
        );
    }

    #[test]
    fn reported_figures_take_precedence() {
        let reported = Figures {
            latency: Some(7.0),
            ..Figures::default()
        };
        let measured = Quality {
            requests: 2,
            throughput: 1.0,
            error_rate: 0.5,
            p50: MS,
            p99: MS,
        };
        let both = figures(Some(reported), Some(measured), Some(5)).unwrap();
        assert_eq!(
            (both.latency, both.throughput, both.error_rate),
            (Some(7.0), Some(1.0), Some(0.5))
        );
        assert_eq!((both.memory, both.cpu), (Some(5.0), None));
        let idle = figures(None, Some(Quality::default()), None).unwrap();
        assert_eq!(
            (idle.throughput, idle.latency, idle.error_rate),
            (Some(0.0), None, None),
            "without a request there is no latency"
        );
        assert_eq!(figures(None, None, None), None);
    }
}
