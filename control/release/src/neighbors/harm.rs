//! Finds that a flow of calls is worse than before the release, and when that has ended. Pure.

use std::fmt;
use std::time::{Duration, Instant};

use callboard_diagnosis::traffic::thresholds::{QUICK_MS, SLOWER, SLOWER_MS, is_named_route};
use callboard_diagnosis::traffic::{Flow, FlowName, Outcomes, Relation};

use super::baseline::Before;
use crate::evidence::{BASELINE_CALLS, Times, WINDOW};
use crate::judge::{CERTAIN, COMMON_MARGIN, LIKELY};
use crate::plan::ReleasePlan;
use crate::share::Share;

/// A flow without a bad call before the release counts as having had this many good ones.
const PRESUMED_CALLS: f64 = 500.0;
/// With fewer bad calls, a flow is not suspected, and its harm is not certain.
const SUSPECTED_CALLS: f64 = 3.0;
const CERTAIN_CALLS: f64 = 5.0;
/// The steps of the history in which a certain harm has shown.
const LASTING_STEPS: usize = 3;
/// Rejections and slowness count from this share of a route's calls on.
const NEARLY_ALL: f64 = 0.8;
/// The score by which good calls show that a harm has ended.
const ENDED: f64 = 6.0;
/// It has also ended after a time in which it would have hit this many calls, within these seconds.
const MISSING_CALLS: f64 = 8.0;
const QUIET_S: (f64, f64) = (12.0, 120.0);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Symptom {
    Failing,
    /// A status of 4xx.
    Rejected,
    Slow,
}

/// One way to count the bad calls of a flow.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Gauge {
    pub(crate) symptom: Symptom,
    pub(super) before: Share,
    /// The time from which a call is slow; none unless the calls were quick.
    slow_ms: Option<f64>,
    /// The share of the calls that may be bad in addition.
    tolerance: f64,
}

/// A flow that is worse than before.
#[derive(Debug, Clone)]
pub(crate) struct Harm {
    pub(crate) name: FlowName,
    pub(crate) gauge: Gauge,
    pub(super) began: Instant,
    /// The calls since then, and their time.
    pub(super) calls: Share,
    lasted: Duration,
    pub(super) score: f64,
    /// Otherwise it is only suspected.
    pub(crate) is_certain: bool,
}

/// The steps of a flow from a time on.
pub(super) fn steps_since(flow: &Flow, since: Instant) -> &[(Instant, Outcomes)] {
    &flow.steps[flow.steps.partition_point(|(at, _)| *at < since)..]
}

fn typical_ms(calls: &Outcomes) -> Option<f64> {
    Times {
        count: calls.timed,
        logarithms: calls.logarithms,
    }
    .typical_ms()
}

impl Gauge {
    /// Returns none if the symptom would say nothing about this flow.
    pub(super) fn new(
        symptom: Symptom,
        name: &FlowName,
        Before { usual, last }: &Before,
        plan: &ReleasePlan,
    ) -> Option<Self> {
        let usual_ms = typical_ms(usual).map(|ms| ms.max(typical_ms(last).unwrap_or_default()));
        let quick_ms =
            usual_ms.filter(|ms| usual.timed >= BASELINE_CALLS && *ms < f64::from(QUICK_MS));
        let factor = plan.max_slowdown.max(f64::from(SLOWER));
        let mut gauge = Self {
            symptom,
            before: Share::default(),
            slow_ms: quick_ms.map(|ms| (ms * factor).max(ms + f64::from(SLOWER_MS))),
            tolerance: plan.max_errors / 100.0,
        };

        let [usual, last] = [usual, last].map(|calls| gauge.count(calls));
        gauge.before = if last.score_above(usual) >= LIKELY {
            last
        } else {
            usual
        };

        let is_named = name.route.as_deref().is_some_and(is_named_route);
        let is_telling = match symptom {
            Symptom::Failing => true,
            Symptom::Rejected if name.relation == Relation::OwnCalls => name.route.is_some(),
            Symptom::Rejected => is_named && usual.all >= BASELINE_CALLS,
            Symptom::Slow => is_named && quick_ms.is_some(),
        };
        is_telling.then_some(gauge)
    }

    /// Finds the run of the newest steps that looks worst, if any is suspicious.
    pub(super) fn find(self, flow: &Flow, since: Instant, now: Instant) -> Option<Harm> {
        let mut worst = None;
        let mut score_min = LIKELY;
        let mut calls = Share::default();
        let mut bad_steps = 0;
        for (at, step) in steps_since(flow, since).iter().rev() {
            let step = self.count(step);
            calls.add(step);
            bad_steps += usize::from(self.beyond_margin(step).excess(self.before) > 0.0);

            let score = self.score(calls);
            if score >= score_min {
                score_min = score;
                worst = Some((*at, calls, score));
            }
        }

        let (began, calls, score) = worst?;
        // A few slow or rejected calls in a row are common.
        let calls_min = if self.symptom == Symptom::Failing {
            CERTAIN_CALLS
        } else {
            2.0 * CERTAIN_CALLS
        };
        let has_lasted = bad_steps.min(steps_since(flow, began).len()) >= LASTING_STEPS;
        Some(Harm {
            name: flow.name.clone(),
            gauge: self,
            began,
            calls,
            lasted: now.saturating_duration_since(began),
            score,
            is_certain: score >= CERTAIN && calls.bad >= calls_min && has_lasted,
        })
    }

    fn count(&self, calls: &Outcomes) -> Share {
        let (bad, all) = match self.symptom {
            Symptom::Failing if self.slow_ms.is_some() => {
                (calls.failed + calls.hanging, calls.calls + calls.hanging)
            }
            Symptom::Failing => (calls.failed, calls.calls),
            Symptom::Rejected => (calls.rejected, calls.calls),
            Symptom::Slow if typical_ms(calls) > self.slow_ms => (calls.timed, calls.timed),
            Symptom::Slow => (0.0, calls.timed),
        };
        // A stream may begin in one step, and fail in another.
        Share {
            bad,
            all: all.max(bad),
        }
    }

    fn score(&self, calls: Share) -> f64 {
        let is_partial = self.symptom != Symptom::Failing && calls.rate() < NEARLY_ALL;
        if calls.bad < SUSPECTED_CALLS || is_partial {
            return 0.0;
        }

        let mut before = self.before;
        if before.bad == 0.0 {
            before.all = before.all.max(PRESUMED_CALLS);
        }
        self.beyond_margin(calls).score_above(before)
    }

    fn beyond_margin(&self, calls: Share) -> Share {
        let margin = (COMMON_MARGIN - 1.0) * self.before.rate() + self.tolerance;
        Share {
            bad: calls.bad - margin * calls.all,
            ..calls
        }
    }
}

impl Harm {
    /// The time since which its flow has been well again, if it is.
    pub(super) fn end(&self, flow: &Flow, now: Instant) -> Option<Instant> {
        let Self { gauge, .. } = self;
        let steps = steps_since(flow, self.began);
        let rate_max = gauge.before.rate() + (self.calls.rate() - gauge.before.rate()) / 4.0;

        let mut end = None;
        let mut calls = Share::default();
        for (age, (at, step)) in steps.iter().rev().enumerate() {
            calls.add(gauge.count(step));
            if gauge.score(calls) >= LIKELY {
                break;
            }
            // The newest step may have only the reports of callers that were never harmed.
            if age > 0 && calls.rate() <= rate_max && self.calls.score_above(calls) >= ENDED {
                end = Some(*at);
            }
        }

        // A flow that only the new version has falls silent without it.
        let last_bad = steps.iter().rfind(|(_, step)| gauge.count(step).bad > 0.0);
        let quiet_since = last_bad.map_or(self.began, |(at, _)| *at + WINDOW);
        let needed_s = self.lasted.as_secs_f64() * MISSING_CALLS / self.calls.bad;
        let needed = Duration::from_secs_f64(needed_s.clamp(QUIET_S.0, QUIET_S.1));
        end.or((now >= quiet_since + needed).then_some(quiet_since))
    }

    /// Whether it was there from a time on, as far as the calls can tell.
    pub(super) fn is_as_old_as(&self, flow: &Flow, since: Instant) -> bool {
        let mut calls = Share::default();
        for (_, step) in steps_since(flow, since)
            .iter()
            .take_while(|(at, _)| *at < self.began)
        {
            calls.add(self.gauge.count(step));
        }
        self.calls.score_above(calls) < LIKELY
    }

    /// The bad calls that the time before the release does not explain.
    pub(super) fn excess(&self) -> f64 {
        self.calls.excess(self.gauge.before)
    }
}

/// Such as `calls to its caller web fail on GET /cart (40 of 80; before: 0 of 900)`.
impl fmt::Display for Harm {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let FlowName {
            relation,
            service,
            route,
        } = &self.name;
        match relation {
            Relation::Itself => write!(f, "calls to {service}")?,
            Relation::OwnCalls => write!(f, "its calls to {service}")?,
            Relation::Caller => write!(f, "calls to its caller {service}")?,
            Relation::Dependency => write!(f, "calls to its dependency {service}")?,
        }

        let Gauge {
            symptom,
            before,
            slow_ms,
            ..
        } = self.gauge;
        match symptom {
            Symptom::Failing => write!(f, " fail")?,
            Symptom::Rejected => write!(f, " are rejected")?,
            Symptom::Slow => write!(f, " take over {:.0} ms", slow_ms.unwrap_or_default())?,
        }
        if let Some(route) = route {
            write!(f, " on {route}")?;
        }

        write!(f, " ({:.0} of {:.0}", self.calls.bad, self.calls.all)?;
        if before.all >= 1.0 && symptom != Symptom::Slow {
            write!(f, "; before: {:.0} of {:.0}", before.bad, before.all)?;
        }
        write!(f, ")")
    }
}
