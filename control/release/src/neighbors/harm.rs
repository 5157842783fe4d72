//! Finds that a flow of calls is worse than before the release, and when that has ended. Pure.

use std::fmt;
use std::time::{Duration, Instant};

use callboard_diagnosis::traffic::{
    Episode, Flow, FlowName, FlowStep, LASTING, Moment, Relation, Step, Symptom, episodes,
};
use callboard_proto::good_calls::{Comparison, LIKELY, MARGIN, Share};

use super::baseline::calls_of;
use crate::evidence::WINDOW;

/// A flow without a bad call before the release counts as having had this many good ones.
const PRESUMED_CALLS: f64 = 500.0;
/// A harm has ended after a time in which it would have hit this many calls, within these seconds.
const MISSING_CALLS: f64 = 8.0;
const QUIET_S: (f64, f64) = (12.0, 120.0);

/// What a flow is compared with.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Reference {
    pub(super) before: Share,
    /// The share of the calls that may be bad in addition.
    pub(super) tolerance: f64,
}

/// A flow that is worse than before.
#[derive(Debug, Clone)]
pub(crate) struct Harm {
    pub(crate) name: FlowName,
    pub(super) reference: Reference,
    pub(super) began: Instant,
    /// The calls since then, and their time.
    pub(super) calls: Share,
    lasted: Duration,
    /// The factor by which their responses were slower than usual.
    pub(super) slowdown: f64,
    pub(super) score: f64,
    /// Otherwise it is only suspected.
    pub(crate) is_certain: bool,
}

/// The steps of a flow from a time on.
pub(super) fn steps_since(flow: &Flow, since: Instant) -> &[FlowStep] {
    &flow.steps[flow.steps.partition_point(|step| step.began < since)..]
}

/// The steps from the first bad one of an episode to its last.
fn steps_of<'a>(flow: &'a Flow, episode: &Episode) -> &'a [FlowStep] {
    let steps = &flow.steps;
    let first = steps.partition_point(|step| step.number < episode.since);
    &steps[first..steps.partition_point(|step| step.number <= episode.last)]
}

impl Reference {
    /// Finds the harm that goes on, if there is at least a strong suspicion.
    pub(super) fn find(self, flow: &Flow, since: Instant, now: Instant) -> Option<Harm> {
        let episode = self.episodes(flow, since, LASTING).pop()?;
        if episode.is_over || !episode.is_certain && episode.whole().score() < LIKELY {
            return None;
        }

        let steps = steps_of(flow, &episode);
        let began = steps.first()?.began;
        let last_bad = steps.last()?.began + WINDOW;
        let calls = calls_of(steps);
        let slowdown: f64 = steps.iter().map(|step| step.slowdown).sum();
        let harm = Harm {
            name: flow.name.clone(),
            reference: self,
            began,
            calls,
            lasted: last_bad - began,
            slowdown: (slowdown / calls.all).exp(),
            score: episode.whole().score(),
            is_certain: episode.is_certain,
        };
        (!harm.has_fallen_silent(last_bad, now)).then_some(harm)
    }

    fn episodes(self, flow: &Flow, since: Instant, lasting: usize) -> Vec<Episode> {
        let known_calls = if self.before.bad > 0.0 {
            self.before.all
        } else {
            self.before.all.max(PRESUMED_CALLS)
        };
        let compared = steps_since(flow, since).iter().map(|step| {
            let usual = step.comparison.limit().max(MARGIN * self.before.rate());
            let comparison = Comparison::at_most(step.comparison.calls, usual + self.tolerance);
            (step.number, comparison.known_from(known_calls))
        });

        let now = Moment {
            step: 0,
            patience: (QUIET_S.1 / WINDOW.as_secs_f64()) as Step,
        };
        episodes(&compared.collect::<Vec<_>>(), lasting, now)
    }
}

impl Harm {
    /// The time since which its flow has been well again, if it is.
    pub(super) fn end(&self, flow: &Flow, now: Instant) -> Option<Instant> {
        let mut episodes = self.reference.episodes(flow, self.began, 1).into_iter();
        let last = episodes.rfind(|it| it.is_certain);
        let last_step = last.and_then(|it| steps_of(flow, &it).last());
        let well_since = last_step.map_or(self.began + self.lasted, |step| step.began + WINDOW);

        let is_over = last.is_some_and(|it| it.is_over) || self.has_fallen_silent(well_since, now);
        is_over.then_some(well_since)
    }

    /// A flow that only the new version has falls silent without it.
    fn has_fallen_silent(&self, since: Instant, now: Instant) -> bool {
        let needed_s = self.lasted.as_secs_f64() * MISSING_CALLS / self.calls.bad;
        now >= since + Duration::from_secs_f64(needed_s.clamp(QUIET_S.0, QUIET_S.1))
    }

    /// Whether it was there from a time on, as far as the calls can tell.
    pub(super) fn is_as_old_as(&self, flow: &Flow, since: Instant) -> bool {
        let steps = steps_since(flow, since);
        let earlier = &steps[..steps.partition_point(|step| step.began < self.began)];
        self.calls.score_above(calls_of(earlier)) < LIKELY
    }

    /// Its route, unless that is a neighbor's, which may have a secret of that service.
    pub(crate) fn own_route(&self) -> Option<&String> {
        let is_own = matches!(self.name.relation, Relation::Itself | Relation::OwnCalls);
        self.name.route.as_ref().filter(|_| is_own)
    }

    /// The bad calls that the time before the release does not explain.
    pub(super) fn excess(&self) -> f64 {
        self.calls.excess(self.reference.before)
    }
}

/// Such as `calls to its caller web fail on GET /cart (40 of 80; before: 0 of 900)`.
impl fmt::Display for Harm {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let FlowName {
            relation,
            service,
            symptom,
            ..
        } = &self.name;
        match relation {
            Relation::Itself => write!(f, "calls to {service}")?,
            Relation::OwnCalls => write!(f, "its calls to {service}")?,
            Relation::Caller => write!(f, "calls to its caller {service}")?,
            Relation::Dependency => write!(f, "calls to its dependency {service}")?,
        }

        match symptom {
            Symptom::Failing | Symptom::Hanging => write!(f, " fail")?,
            Symptom::Rejected => write!(f, " are rejected")?,
            Symptom::Slow => write!(f, " are late")?,
        }
        if let Some(route) = self.own_route() {
            write!(f, " on {route}")?;
        }

        let before = self.reference.before;
        write!(f, " ({:.0} of {:.0}", self.calls.bad, self.calls.all)?;
        if before.all >= 1.0 {
            write!(
                f,
                "; before: {:.0} of {:.0}",
                before.bad.max(0.0),
                before.all
            )?;
        }
        write!(f, ")")
    }
}
