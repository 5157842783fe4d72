//! Service-quality limits: an instance can respond and still be too slow or fail too often.
//!
//! Decides which metrics exceed their limits and how that worsens the status; limits never improve
//! it. Pure: latencies and metrics are arguments, in seconds, bytes, cores, requests per second and
//! shares. Used by the runner for each run, and by control nodes for the metrics of heartbeats.

use std::collections::VecDeque;
use std::fmt;

use callboard_proto::CheckStatus;
use callboard_proto::definition::{Figures, Limit, Limits};

/// Maximum window size in runs; larger ones are reduced to it.
pub(super) const WINDOW_MAX: u32 = 1000;

/// The latest latencies of a check.
#[derive(Debug, Clone)]
pub(super) struct Window {
    last: VecDeque<f64>,
    size: usize,
}

impl Window {
    /// Builds an empty window over the given number of runs, 1 to [`WINDOW_MAX`].
    #[must_use]
    pub(super) fn new(runs: u32) -> Window {
        Window {
            last: VecDeque::new(),
            size: runs.clamp(1, WINDOW_MAX) as usize,
        }
    }

    /// Adds the latency of a run in seconds, and drops the oldest one when the window is full.
    pub(super) fn push(&mut self, latency: f64) {
        if self.last.len() == self.size {
            self.last.pop_front();
        }
        self.last.push_back(latency);
    }

    /// Returns the percentile by nearest rank: the smallest latency that at least `percentile` % of
    /// the runs did not exceed; none without a run.
    #[must_use]
    pub(super) fn percentile(&self, percentile: f64) -> Option<f64> {
        let runs = self.last.len();
        if runs == 0 {
            return None;
        }
        // A saturating cast: invalid values become the first or last rank.
        let rank = (percentile / 100.0 * runs as f64).ceil() as usize;
        let mut sorted: Vec<f64> = self.last.iter().copied().collect();
        let (_, value, _) = sorted.select_nth_unstable_by(rank.clamp(1, runs) - 1, f64::total_cmp);
        Some(*value)
    }
}

/// The limits of one check with the latencies that they apply to.
#[derive(Debug, Clone)]
pub struct Quality {
    limits: Limits,
    window: Window,
}

impl Quality {
    /// Builds the state without latencies.
    #[must_use]
    pub fn new(limits: Limits) -> Quality {
        let window = Window::new(limits.latency.map_or(1, |latency| latency.window));
        Quality { limits, window }
    }

    /// Returns the limits.
    #[must_use]
    pub fn limits(&self) -> &Limits {
        &self.limits
    }

    /// Adds the latency of a run in seconds. A run without a response has no latency; its status
    /// counts.
    pub fn observe(&mut self, latency: f64) {
        if self.limits.latency.is_some() {
            self.window.push(latency);
        }
    }

    /// Returns the metrics that exceed their limits. Unknown metrics exceed none.
    ///
    /// `figures.latency` is ignored: latencies count when they are [observed](Quality::observe).
    #[must_use]
    pub fn breaches(&self, figures: &Figures) -> Vec<Breach> {
        let limits = &self.limits;
        let mut breaches = Vec::new();

        if let Some(latency) = limits.latency {
            let percentile = latency.percentile;
            let value = self.window.percentile(percentile);
            let figure = Figure::Latency { percentile };
            breaches.extend(Breach::of(figure, value, Some(latency.limit)));
        }

        for (figure, value, limit) in [
            (Figure::Memory, figures.memory, limits.memory),
            (Figure::Cpu, figures.cpu, limits.cpu),
            (
                Figure::Throughput,
                figures.throughput,
                limits.throughput_min,
            ),
            (Figure::ErrorRate, figures.error_rate, limits.error_rate),
        ] {
            breaches.extend(Breach::of(figure, value, limit));
        }
        breaches
    }

    /// Worsens a result by the limits. The output then begins with a line that names each metric
    /// and its limit, such as `latency p99 312ms > 200ms (critical)`.
    #[must_use]
    pub fn judge(
        &self,
        figures: &Figures,
        status: CheckStatus,
        output: String,
    ) -> (CheckStatus, String) {
        let breaches = self.breaches(figures);
        let Some(worst) = breaches.iter().map(|breach| breach.status).max() else {
            return (status, output);
        };

        let descriptions: Vec<String> = breaches.iter().map(Breach::to_string).collect();
        let summary = descriptions.join("; ");
        let output = if output.is_empty() {
            summary
        } else {
            format!("{summary}\n{output}")
        };
        (status.max(worst), output)
    }
}

/// A measured metric.
#[derive(Debug, Clone, Copy, PartialEq)]
pub enum Figure {
    /// A percentile of the latency, in seconds.
    Latency {
        /// The percentile, above 0 and at most 100.
        percentile: f64,
    },
    /// Resident memory, in bytes.
    Memory,
    /// CPU, in cores.
    Cpu,
    /// Requests per second; the only metric that must not be too low.
    Throughput,
    /// Share of failed requests, 0 to 1.
    ErrorRate,
}

impl Figure {
    fn is_beyond(self, value: f64, limit: f64) -> bool {
        if self == Figure::Throughput {
            value < limit
        } else {
            value > limit
        }
    }
}

/// A metric that exceeds its limit.
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct Breach {
    /// The metric.
    pub figure: Figure,
    /// Its value.
    pub value: f64,
    /// The worst limit that it exceeds.
    pub limit: f64,
    /// The resulting status: warning or critical.
    pub status: CheckStatus,
}

impl Breach {
    /// Returns the worst breach of a limit; none if the value is within it, or either is missing.
    fn of(figure: Figure, value: Option<f64>, limit: Option<Limit>) -> Option<Breach> {
        let value = value?;
        let limit = limit?;

        let (limit, status) = match (limit.critical, limit.warning) {
            (Some(critical), _) if figure.is_beyond(value, critical) => {
                (critical, CheckStatus::Critical)
            }
            (_, Some(warning)) if figure.is_beyond(value, warning) => {
                (warning, CheckStatus::Warning)
            }
            _ => return None,
        };
        Some(Breach {
            figure,
            value,
            limit,
            status,
        })
    }
}

impl fmt::Display for Breach {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.figure {
            Figure::Latency { percentile } => write!(f, "latency p{percentile}")?,
            Figure::Memory => f.write_str("memory")?,
            Figure::Cpu => f.write_str("cpu")?,
            Figure::Throughput => f.write_str("throughput")?,
            Figure::ErrorRate => f.write_str("error rate")?,
        }

        // Use more digits if the value and the limit would look the same, as in "200ms > 200ms".
        let text = |number, digits| format_with_unit(self.figure, number, digits);
        let digits = [3, 6]
            .into_iter()
            .find(|&digits| text(self.value, digits) != text(self.limit, digits))
            .unwrap_or(17);
        let value = text(self.value, digits);
        let limit = text(self.limit, digits);

        let sign = if self.figure == Figure::Throughput {
            '<'
        } else {
            '>'
        };
        write!(f, " {value} {sign} {limit} ({})", self.status)
    }
}

/// Formats a metric with its unit.
fn format_with_unit(figure: Figure, value: f64, digits: usize) -> String {
    const TIME_UNITS: &[(f64, &str)] = &[(1.0, "s"), (1e-3, "ms"), (1e-6, "µs")];
    const SIZE_UNITS: &[(f64, &str)] = &[
        (1_073_741_824.0, "GiB"),
        (1_048_576.0, "MiB"),
        (1024.0, "KiB"),
        (1.0, "B"),
    ];

    match figure {
        Figure::Latency { .. } => format_scaled(value, TIME_UNITS, digits),
        Figure::Memory => format_scaled(value, SIZE_UNITS, digits),
        Figure::Cpu => format!("{} cores", significant(value, digits)),
        Figure::Throughput => format!("{}/s", significant(value, digits)),
        Figure::ErrorRate => format!("{}%", significant(value * 100.0, digits)),
    }
}

/// Formats a value in the largest unit that it reaches, or else in the smallest. `units` are in
/// descending order.
fn format_scaled(value: f64, units: &[(f64, &str)], digits: usize) -> String {
    let reached = units.iter().find(|(size, _)| value.abs() >= *size);
    let (size, unit) = reached.or(units.last()).copied().unwrap_or((1.0, ""));
    format!("{}{unit}", significant(value / size, digits))
}

/// Formats a number with this many significant digits, without trailing zeros. All digits before
/// the decimal point stay.
fn significant(value: f64, digits: usize) -> String {
    let before_point = if value.abs() < 1.0 {
        1
    } else {
        (value.abs().log10() as usize).saturating_add(1)
    };
    let text = format!("{value:.*}", digits.saturating_sub(before_point));

    if !text.contains('.') {
        return text;
    }
    text.trim_end_matches('0').trim_end_matches('.').to_owned()
}

#[cfg(test)]
mod tests {
    use CheckStatus::{Critical, Passing, Warning};
    use callboard_proto::definition::LatencyLimit;
    use proptest::prelude::*;

    use super::*;

    fn limit(warning: f64, critical: f64) -> Option<Limit> {
        Some(Limit {
            warning: Some(warning),
            critical: Some(critical),
        })
    }

    fn limits() -> Limits {
        Limits {
            latency: Some(LatencyLimit {
                percentile: 99.0,
                window: 3,
                limit: limit(0.1, 0.2).unwrap(),
            }),
            memory: limit(256e6, 512.0 * 1_048_576.0),
            cpu: limit(1.0, 1.5),
            throughput_min: limit(10.0, 5.0),
            error_rate: limit(0.01, 0.05),
            pid: None,
        }
    }

    #[track_caller]
    fn check(latencies: &[f64], figures: Figures, status: CheckStatus, output: &str) {
        let mut quality = Quality::new(limits());
        for &latency in latencies {
            quality.observe(latency);
        }
        assert_eq!(
            quality.judge(&figures, Passing, String::new()),
            (status, output.to_owned())
        );
    }

    #[test]
    fn a_breach_names_the_figure_and_the_limit() {
        let none = Figures::default();
        check(&[], none, Passing, "");
        check(&[0.05], none, Passing, "");
        check(
            &[0.312, 0.1],
            none,
            Critical,
            "latency p99 312ms > 200ms (critical)",
        );
        check(
            &[0.312, 0.15, 0.1, 0.1],
            none,
            Warning,
            "latency p99 150ms > 100ms (warning)",
        );
        check(
            &[0.2001],
            none,
            Critical,
            "latency p99 200.1ms > 200ms (critical)",
        );
        check(
            &[1.5],
            none,
            Critical,
            "latency p99 1.5s > 200ms (critical)",
        );
        let memory = Figures {
            memory: Some(600.0 * 1_048_576.0),
            ..none
        };
        check(&[], memory, Critical, "memory 600MiB > 512MiB (critical)");
        check(
            &[],
            Figures {
                cpu: Some(1.25),
                ..none
            },
            Warning,
            "cpu 1.25 cores > 1 cores (warning)",
        );
        check(
            &[],
            Figures {
                throughput: Some(7.0),
                ..none
            },
            Warning,
            "throughput 7/s < 10/s (warning)",
        );
        check(
            &[],
            Figures {
                error_rate: Some(0.123),
                ..none
            },
            Critical,
            "error rate 12.3% > 5% (critical)",
        );
        let two = Figures {
            throughput: Some(0.0),
            error_rate: Some(0.02),
            ..none
        };
        check(
            &[],
            two,
            Critical,
            "throughput 0/s < 5/s (critical); error rate 2% > 1% (warning)",
        );
    }

    #[test]
    fn the_output_of_the_probe_is_kept() {
        let quality = Quality::new(limits());
        let slow = Figures {
            error_rate: Some(1.0),
            ..Figures::default()
        };
        let (status, output) = quality.judge(&slow, Warning, "HTTP GET".into());
        assert_eq!(
            (status, output.as_str()),
            (Critical, "error rate 100% > 5% (critical)\nHTTP GET")
        );
    }

    proptest! {
        #[test]
        fn limits_only_worsen(
            status in prop_oneof![Just(Passing), Just(Warning), Just(Critical)],
            latencies in proptest::collection::vec(0.0..1.0f64, 0..8),
            (memory, cpu, throughput, error_rate) in proptest::option::of((0.0..1e9f64, 0.0..3.0f64, 0.0..20.0f64, 0.0..1.0f64))
                .prop_map(|figures| match figures {
                    Some((a, b, c, d)) => (Some(a), Some(b), Some(c), Some(d)),
                    None => (None, None, None, None),
                }),
        ) {
            let mut quality = Quality::new(limits());
            for &latency in &latencies {
                quality.observe(latency);
            }
            let figures = Figures { throughput, error_rate, latency: None, memory, cpu };
            let (after, output) = quality.judge(&figures, status, "output".into());
            prop_assert!(after >= status);
            prop_assert!(output.ends_with("output"));
            let breaches = quality.breaches(&figures);
            prop_assert_eq!(after, breaches.iter().map(|breach| breach.status).fold(status, CheckStatus::max));
            prop_assert_eq!(breaches.is_empty(), output == "output");
        }

        #[test]
        fn a_percentile_is_a_member_with_its_share_below(
            latencies in proptest::collection::vec(0.0..1.0f64, 1..60),
            runs in 1u32..40,
            percentile in 0.01..=100.0f64,
        ) {
            let mut window = Window::new(runs);
            for &latency in &latencies {
                window.push(latency);
            }
            let seen = &latencies[latencies.len().saturating_sub(runs as usize)..];
            let value = window.percentile(percentile).unwrap();
            prop_assert!(seen.contains(&value));
            let share = |count: usize| count as f64 * 100.0 / seen.len() as f64;
            prop_assert!(share(seen.iter().filter(|&&one| one <= value).count()) >= percentile - 1e-9);
            prop_assert!(share(seen.iter().filter(|&&one| one < value).count()) < percentile + 1e-9);
        }

        #[test]
        fn invalid_figures_do_not_panic(value in proptest::num::f64::ANY, limit in proptest::num::f64::ANY) {
            for figure in [Figure::Latency { percentile: 50.0 }, Figure::Memory, Figure::Cpu, Figure::ErrorRate] {
                let text = Breach { figure, value, limit, status: Warning }.to_string();
                prop_assert!(text.ends_with("(warning)"));
            }
        }
    }
}
