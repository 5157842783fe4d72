//! The calls to both versions, in windows of time. Only calls of one window are compared with each
//! other.

use std::collections::VecDeque;
use std::fmt;
use std::time::{Duration, Instant};

use callboard_proto::api::traffic::{EndpointCalls, INTERVAL_MS};

/// A window ends after this time, once the old version has enough calls to be a baseline.
const WINDOW: Duration = Duration::from_millis(INTERVAL_MS as u64);
const BASELINE_CALLS: f64 = 20.0;
/// The number of windows that are kept.
const KEPT: usize = 720;

/// The calls to one version.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Calls {
    pub(crate) all: f64,
    pub(crate) failed: f64,
    /// The good calls with a latency, and the sum of the logarithms of their milliseconds.
    pub(crate) timed: f64,
    pub(crate) logarithms: f64,
}

impl Calls {
    pub(crate) fn of(row: &EndpointCalls) -> Self {
        let failed = row.errors.saturating_add(row.unanswered) as f64;
        // A call may begin in one summary and fail in the next.
        let mut calls = Self {
            all: (row.calls as f64).max(failed),
            failed,
            ..Self::default()
        };
        if let Some(micros) = row.typical_us {
            calls.timed = calls.good();
            calls.logarithms = calls.timed * (f64::from(micros.max(1)) / 1000.0).ln();
        }
        calls
    }

    pub(crate) fn add(&mut self, other: Self) {
        self.all += other.all;
        self.failed += other.failed;
        self.timed += other.timed;
        self.logarithms += other.logarithms;
    }

    pub(crate) fn good(self) -> f64 {
        self.all - self.failed
    }

    pub(crate) fn is_down(self) -> bool {
        self.failed > self.good()
    }

    /// The geometric mean, which a few slow calls do not distort.
    pub(crate) fn latency_ms(self) -> Option<f64> {
        (self.timed > 0.0).then(|| (self.logarithms / self.timed).exp())
    }
}

impl fmt::Display for Calls {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} of {} calls failed", self.failed, self.all)?;
        self.latency_ms()
            .map_or(Ok(()), |latency| write!(f, ", {latency:.1} ms"))
    }
}

/// The calls to both versions in the same time.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Window {
    pub(crate) old: Calls,
    pub(crate) new: Calls,
}

impl Window {
    pub(crate) fn add(&mut self, other: &Self) {
        self.old.add(other.old);
        self.new.add(other.new);
    }
}

impl fmt::Display for Window {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "new: {}; old: {}", self.new, self.old)
    }
}

#[derive(Debug)]
pub(crate) struct Evidence {
    /// Newest first, and never empty.
    pub(crate) windows: VecDeque<Window>,
    window_began: Instant,
    /// The calls of the present step.
    pub(crate) step: Window,
    pub(crate) step_began: Instant,
}

impl Evidence {
    pub(crate) fn new(now: Instant) -> Self {
        Self {
            windows: [Window::default()].into(),
            window_began: now,
            step: Window::default(),
            step_began: now,
        }
    }

    /// Adds the calls of one summary.
    pub(crate) fn add(&mut self, calls: &Window, now: Instant) {
        if now >= self.window_began + WINDOW && self.windows[0].old.all >= BASELINE_CALLS {
            self.windows.push_front(Window::default());
            self.windows.truncate(KEPT);
            self.window_began = now;
        }
        self.windows[0].add(calls);
        self.step.add(calls);
    }

    pub(crate) fn begin_step(&mut self, now: Instant) {
        self.step = Window::default();
        self.step_began = now;
    }
}
