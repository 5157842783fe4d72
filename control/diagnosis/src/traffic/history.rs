//! The calls of the last five minutes, by caller, service and route, within a bound on memory.
//!
//! Figures and problems are both read from it. A summary counts in the step in which it arrives.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::{Duration, Instant};

use callboard_proto::api::traffic::{FAILURE_TEXT_MAX, FailureCount, ServiceCalls};
use imbl::OrdMap;

use super::series::{PRESENT, STEP_S, Series, Step, newest};
use super::tally::Tally;

/// The maximum number of pairs of caller and service that are remembered, and that a report lists.
pub(super) const PAIRS_MAX: usize = 20_000;
/// The maximum number of routes of a pair. The last quarter is left for routes that fail.
const ROUTES_MAX: usize = 48;
/// The maximum memory, in bytes. Beyond it, the history gets shorter and takes no new routes.
const SIZE_MAX: usize = 64 << 20;
/// The steps of five minutes.
const STEPS: Step = 60;
/// The memory of a new series with its name, in bytes.
const NEW_SERIES_SIZE: usize = 512;

/// A clone is cheap, so that a report is made without a lock.
#[derive(Debug, Clone, Default)]
pub(super) struct History {
    /// By caller and service.
    pub(super) pairs: OrdMap<(String, String), Arc<Pair>>,
    /// The beginning of step 0; none before the first summary.
    pub(super) origin: Option<Instant>,
    size: usize,
    swept: Step,
}

/// The calls of one caller to one service.
#[derive(Debug, Clone, Default)]
pub(super) struct Pair {
    pub(super) total: Series,
    /// The empty route has the calls of all that found no room.
    pub(super) routes: BTreeMap<String, Series>,
    /// The causes in the last steps that had failures.
    pub(super) failures: Causes,
    /// The same with the statuses of 4xx.
    pub(super) bad_calls: Causes,
    /// The step of its first report.
    pub(super) first: Step,
    /// Whether a reporter may read the service. Otherwise it cannot have reached it.
    pub(super) is_credible: bool,
}

pub(super) type Causes = VecDeque<(Step, Vec<FailureCount>)>;

impl History {
    /// The time since its first summary.
    pub(super) fn age(&self, now: Instant) -> Option<Duration> {
        Some(now.saturating_duration_since(self.origin?))
    }

    pub(super) fn step_at(&self, now: Instant) -> Step {
        (self.age(now).unwrap_or_default().as_secs() / u64::from(STEP_S)) as Step
    }

    /// Adds one row of a summary. Returns false if a pair found no room.
    pub(super) fn add(
        &mut self,
        caller: &str,
        calls: &ServiceCalls,
        is_credible: bool,
        now: Instant,
    ) -> bool {
        self.origin.get_or_insert(now);
        let step = self.step_at(now);

        let key = (caller.to_owned(), calls.service.clone());
        if self.pairs.len() >= PAIRS_MAX && !self.pairs.contains_key(&key) {
            return false;
        }
        let new = || {
            Arc::new(Pair {
                first: step,
                ..Pair::default()
            })
        };
        let pair = Arc::make_mut(self.pairs.entry(key).or_insert_with(new));
        pair.is_credible |= is_credible;

        let routes_before = pair.routes.len();
        pair.add(step, calls, self.size < SIZE_MAX);
        self.size += NEW_SERIES_SIZE * (pair.routes.len() - routes_before);
        true
    }

    /// Forgets what is too old, once in each step.
    pub(super) fn expire(&mut self, now: Instant) {
        let step = self.step_at(now);
        if step <= self.swept {
            return;
        }
        self.swept = step;

        let kept = if self.size < SIZE_MAX {
            STEPS
        } else {
            STEPS / 5
        };
        let first = (step + 1).saturating_sub(kept);
        self.size = 0;
        for (key, mut shared) in std::mem::take(&mut self.pairs) {
            let pair = Arc::make_mut(&mut shared);
            pair.routes.retain(|_, series| series.keep_from(first));
            if pair.total.keep_from(first) {
                self.size += pair.size();
                self.pairs.insert(key, shared);
            }
        }
    }
}

impl Pair {
    fn add(&mut self, step: Step, calls: &ServiceCalls, takes_routes: bool) {
        let mut of_routes = Tally::default();
        for row in &calls.routes {
            let tally = Tally::of_route(row, calls);
            of_routes.add(&tally);

            let rows_max = if tally.failed > 0.0 {
                ROUTES_MAX
            } else {
                ROUTES_MAX / 4 * 3
            };
            let has_room = takes_routes && self.routes.len() < rows_max;
            let series = match self.routes.get_mut(&row.route) {
                Some(known) => known,
                None if has_room => self.routes.entry(row.route.clone()).or_default(),
                None => self.routes.entry(String::new()).or_default(),
            };
            series
                .add(step, &tally)
                .add_row(&row.latencies, &row.durations);
        }

        let histogram = self.total.add(step, &Tally::of_service(calls, &of_routes));
        if calls.routes.iter().all(|row| row.latencies.is_empty()) {
            histogram.add_row(&[], &calls.durations);
        } else {
            for row in &calls.routes {
                histogram.add_row(&row.latencies, &row.durations);
            }
        }

        for row in &calls.failures {
            row.clone()
                .add_to(newest(&mut self.failures, step, PRESENT));
        }
        for row in calls.endpoints.iter().flat_map(|at| &at.bad_calls) {
            row.clone()
                .add_to(newest(&mut self.bad_calls, step, PRESENT));
        }
    }

    fn size(&self) -> usize {
        let routes = self
            .routes
            .iter()
            .map(|(name, series)| name.len() + series.size());
        let causes = self
            .failures
            .iter()
            .chain(&self.bad_calls)
            .map(|(_, rows)| rows.len());
        size_of::<Pair>()
            + self.total.size()
            + routes.sum::<usize>()
            + causes.sum::<usize>() * (size_of::<FailureCount>() + FAILURE_TEXT_MAX)
    }
}
