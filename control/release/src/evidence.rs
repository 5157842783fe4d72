//! What the leader knows about both versions: their calls in windows of time, their crashes, and
//! their failing instances.

use std::collections::{BTreeMap, VecDeque};
use std::fmt;
use std::time::{Duration, Instant};

use callboard_proto::api::traffic::INTERVAL_MS;
use callboard_proto::good_calls::{Histogram, Outcomes, Share, USUAL_CALLS};

use crate::changed_routes::ChangedRoutes;
use crate::crashes::Crashes;
use crate::failing::Failing;

/// A window ends after this time, once the old version has enough calls to be a baseline.
pub(crate) const WINDOW: Duration = Duration::from_millis(INTERVAL_MS as u64);
/// The number of windows that are kept.
const KEPT: usize = 720;
/// The number of timed routes that a version has in a window, and that of its rows of bad calls.
/// Further bad calls lose their names.
const KEPT_ROWS: usize = 48;
/// The number of routes whose calls and times are kept.
const KEPT_ROUTES: usize = 256;

#[derive(Debug)]
pub(crate) struct Evidence {
    /// What callers report, newest first.
    pub(crate) of_callers: VecDeque<Window>,
    /// What the instances report about their other callers. Those get other shares of the versions,
    /// so they are compared apart.
    pub(crate) of_servers: VecDeque<Window>,
    pub(crate) routes: BTreeMap<String, RouteHistory>,
    pub(crate) changed: ChangedRoutes,
    /// The calls to the new version that were sent to a page that has moved.
    pub(crate) moves: Share,
    pub(crate) old_crashes: Crashes,
    pub(crate) new_crashes: Crashes,
    pub(crate) old_failing: Failing,
    pub(crate) new_failing: Failing,
    /// When the release was started or resumed.
    pub(crate) started: Instant,
    pub(crate) step: Step,
    /// Whether the release has already gone back from 100 % because of a fault.
    pub(crate) has_retreated: bool,
    /// The services that have calls to report, but lack the permission.
    pub(crate) refused_reporters: Vec<String>,
}

/// The present step.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Step {
    /// Counts the steps that this leader has seen.
    pub(crate) number: u32,
    pub(crate) percent: u8,
    pub(crate) began: Instant,
    /// Whether the step before it was at 100 %.
    follows_full_load: bool,
    pub(crate) first_report: Option<Instant>,
    pub(crate) calls: BothVersions,
}

/// Who has reported calls.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Source {
    Callers,
    Servers,
}

/// The calls to both versions in the same time.
#[derive(Debug, Clone)]
pub(crate) struct Window {
    pub(crate) began: Instant,
    /// The number and the share of its step.
    pub(crate) step: u32,
    pub(crate) percent: u8,
    /// Whether it has calls from a time in which the old version got none. The old version's calls
    /// in it are then from before or after that time.
    pub(crate) has_full_load: bool,
    pub(crate) old: Side,
    pub(crate) new: Side,
}

/// The calls to one version, with the names of the bad ones.
#[derive(Debug, Clone, Default)]
pub(crate) struct Side {
    pub(crate) calls: Calls,
    pub(crate) bad: Vec<BadCalls>,
    /// The times of its successful calls.
    pub(crate) routes: BTreeMap<String, Histogram>,
}

/// The calls that ended badly in one way.
#[derive(Debug, Clone, Default)]
pub(crate) struct BadCalls {
    /// Both are empty if they are not known.
    pub(crate) route: String,
    pub(crate) cause: String,
    /// Whether the response may be the right one, such as status 404.
    pub(crate) is_doubtful: bool,
    pub(crate) calls: f64,
}

#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Calls {
    pub(crate) all: f64,
    pub(crate) failed: f64,
    /// Those of the good calls.
    pub(crate) times: Times,
}

/// A number of durations, and the sum of the logarithms of their milliseconds.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Times {
    pub(crate) count: f64,
    pub(crate) logarithms: f64,
}

/// The totals of both versions.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct BothVersions {
    pub(crate) old: Calls,
    pub(crate) new: Calls,
}

#[derive(Debug, Default)]
pub(crate) struct RouteHistory {
    /// Of both versions.
    calls: f64,
    /// The successes of the old one.
    old: Outcomes,
}

impl RouteHistory {
    /// The time after which a response of the old version is late, once that is known.
    pub(crate) fn bound_ms(&self) -> Option<f64> {
        Some(self.old.usual_times()?.bound_ms)
    }
}

impl Evidence {
    pub(crate) fn new(percent: u8, now: Instant) -> Self {
        Self {
            of_callers: VecDeque::new(),
            of_servers: VecDeque::new(),
            routes: BTreeMap::new(),
            changed: ChangedRoutes::default(),
            moves: Share::default(),
            old_crashes: Crashes::default(),
            new_crashes: Crashes::default(),
            old_failing: Failing::default(),
            new_failing: Failing::default(),
            started: now,
            step: Step::new(0, percent, now),
            has_retreated: false,
            refused_reporters: Vec::new(),
        }
    }

    pub(crate) fn begin_step(&mut self, percent: u8, now: Instant) {
        // Without a baseline it goes back only to get one, which says nothing about the version.
        self.has_retreated |= (1..self.step.percent).contains(&percent) && self.has_baseline();
        let follows_full_load = self.step.percent == 100;
        if follows_full_load || percent == 0 {
            // The old version had no calls by which to show the same fault, or the new one will
            // have none by which to recover.
            self.new_failing = Failing::default();
        }

        self.step = Step {
            follows_full_load,
            ..Step::new(self.step.number + 1, percent, now)
        };
    }

    /// Adds the calls of one summary.
    pub(crate) fn add(&mut self, source: Source, old: Side, new: Side, now: Instant) {
        for (side, is_old) in [(&old, true), (&new, false)] {
            for (route, times) in &side.routes {
                if let Some(history) = self.count_route(route, times.calls()).filter(|_| is_old) {
                    history.old.times.add(times);
                }
            }
            for row in &side.bad {
                self.count_route(&row.route, row.calls);
            }
        }

        let step = &mut self.step;
        step.calls.old.add(old.calls);
        step.calls.new.add(new.calls);
        step.first_report.get_or_insert(now);

        let windows = match source {
            Source::Callers => &mut self.of_callers,
            Source::Servers => &mut self.of_servers,
        };
        if !windows.front().is_some_and(|last| last.is_open(step, now)) {
            windows.push_front(Window {
                began: now,
                step: step.number,
                percent: step.percent,
                // The first reports after a step at 100 % still have calls of that step.
                has_full_load: step.percent == 100
                    || step.follows_full_load && now < step.began + WINDOW,
                old: Side::default(),
                new: Side::default(),
            });
            windows.truncate(KEPT);
        }
        windows[0].old.add(old);
        windows[0].new.add(new);
    }

    /// Returns none if the route finds no room.
    fn count_route(&mut self, route: &str, calls: f64) -> Option<&mut RouteHistory> {
        if self.routes.len() >= KEPT_ROUTES && !self.routes.contains_key(route) {
            return None;
        }
        let history = self.routes.entry(route.to_owned()).or_default();
        history.calls += calls;
        Some(history)
    }

    /// A route's share of all calls.
    pub(crate) fn share_of(&self, route: &str) -> f64 {
        let all: f64 = self.routes.values().map(|it| it.calls).sum();
        self.routes.get(route).map_or(0.0, |it| it.calls / all)
    }

    pub(crate) fn windows(&self, source: Source) -> &VecDeque<Window> {
        match source {
            Source::Callers => &self.of_callers,
            Source::Servers => &self.of_servers,
        }
    }

    pub(crate) fn all_windows(&self) -> impl Iterator<Item = &Window> {
        self.of_callers.iter().chain(&self.of_servers)
    }

    /// The calls of all steps.
    pub(crate) fn total(&self) -> BothVersions {
        BothVersions::of(self.all_windows())
    }

    /// The calls of the last step in which both versions had some.
    pub(crate) fn before_full_load(&self) -> BothVersions {
        let shared = || self.all_windows().filter(|it| !it.has_full_load);
        let last = shared().map(|window| window.step).max();
        BothVersions::of(shared().filter(|window| Some(window.step) == last))
    }

    /// The doubtful cause, such as `status 404`, with which most calls to the new version end in
    /// this step.
    pub(crate) fn prevailing_doubt(&self) -> Option<&str> {
        let in_step = self.all_windows().filter(|it| it.step == self.step.number);
        let mut by_cause = BTreeMap::<&str, f64>::new();
        for row in in_step.flat_map(|window| &window.new.bad) {
            if row.is_doubtful && !row.cause.is_empty() {
                *by_cause.entry(&row.cause).or_default() += row.calls;
            }
        }

        let half = self.step.calls.new.all.max(USUAL_CALLS) / 2.0;
        let prevailing = by_cause.into_iter().find(|(_, calls)| *calls > half);
        prevailing.map(|(cause, _)| cause)
    }

    /// Whether the old version had calls below 100 %, with which the new one can be compared there.
    pub(crate) fn has_baseline(&self) -> bool {
        self.all_windows()
            .any(|window| window.percent < 100 && window.old.calls.all > 0.0)
    }
}

impl Step {
    fn new(number: u32, percent: u8, began: Instant) -> Self {
        Self {
            number,
            percent,
            began,
            follows_full_load: false,
            first_report: None,
            calls: BothVersions::default(),
        }
    }

    /// The calls per second to both versions, once there is a report.
    pub(crate) fn rate(&self, now: Instant) -> Option<f64> {
        // The first report covers the time before it.
        let time = now.saturating_duration_since(self.first_report?) + WINDOW;
        Some((self.calls.old.all + self.calls.new.all) / time.as_secs_f64())
    }
}

impl Window {
    fn is_open(&self, step: &Step, now: Instant) -> bool {
        let lacks_baseline = step.percent < 100 && self.old.calls.all < USUAL_CALLS;
        self.step == step.number && (now < self.began + WINDOW || lacks_baseline)
    }
}

impl Side {
    pub(crate) fn add(&mut self, other: Self) {
        self.calls.add(other.calls);
        for (route, times) in other.routes {
            if self.routes.len() < KEPT_ROWS || self.routes.contains_key(&route) {
                self.routes.entry(route).or_default().add(&times);
            }
        }

        for mut row in other.bad {
            if self.bad.len() >= KEPT_ROWS && self.position_of(&row).is_none() {
                row.route.clear();
                row.cause.clear();
            }
            match self.position_of(&row) {
                Some(index) => self.bad[index].calls += row.calls,
                None => self.bad.push(row),
            }
        }
    }

    fn position_of(&self, row: &BadCalls) -> Option<usize> {
        self.bad.iter().position(|known| {
            known.route == row.route
                && known.cause == row.cause
                && known.is_doubtful == row.is_doubtful
        })
    }
}

impl Calls {
    pub(crate) fn add(&mut self, other: Self) {
        self.all += other.all;
        self.failed += other.failed;
        self.times.add(other.times);
    }

    pub(crate) fn good(self) -> f64 {
        self.all - self.failed
    }

    pub(crate) fn is_down(self) -> bool {
        self.failed > self.good()
    }
}

impl fmt::Display for Calls {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} of {} calls failed", self.failed, self.all)?;
        self.times
            .typical_ms()
            .map_or(Ok(()), |latency| write!(f, ", {latency:.1} ms"))
    }
}

impl Times {
    pub(crate) fn new(count: f64, typical_ms: f64) -> Self {
        Self {
            count,
            logarithms: count * typical_ms.ln(),
        }
    }

    pub(crate) fn add(&mut self, other: Self) {
        self.count += other.count;
        self.logarithms += other.logarithms;
    }

    /// The geometric mean, which a few slow calls do not distort.
    pub(crate) fn typical_ms(self) -> Option<f64> {
        (self.count > 0.0).then(|| (self.logarithms / self.count).exp())
    }
}

impl BothVersions {
    pub(crate) fn of<'a>(windows: impl IntoIterator<Item = &'a Window>) -> Self {
        let mut sum = Self::default();
        for window in windows {
            sum.old.add(window.old.calls);
            sum.new.add(window.new.calls);
        }
        sum
    }
}

impl fmt::Display for BothVersions {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "new: {}; old: {}", self.new, self.old)
    }
}
