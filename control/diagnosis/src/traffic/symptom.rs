//! What can be wrong with the calls to a service: plain failure, or a change for the worse. Pure.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::episode::{self, Episode, Moment, Sample, Threshold};
use super::history::Pair;
use super::series::{Series, Span, Usual};
use super::tally::{Tally, USUAL_CALLS};
use super::thresholds::{QUICK_MS, SLOWER, SLOWER_MS, is_named_route};

/// How calls suffer.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum Symptom {
    /// They begin, but get no response.
    Hanging,
    /// They get a status of 4xx.
    Rejected,
    /// They take much longer than before.
    Slow,
    /// They fail.
    #[serde(other)]
    Failing,
}

/// The calls that a rule looks at, each by itself.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Scope {
    Service,
    Caller,
    /// Without edges and `(outside)`, whose calls any stranger can make.
    InnerCaller,
    Route,
    /// Without the routes that consist of `*` alone, where scanners end up.
    NamedRoute,
}

struct Rule {
    symptom: Symptom,
    scope: Scope,
    is_critical: bool,
    threshold: Threshold,
    count: fn(&Tally, &Usual) -> Sample,
}

const MOST_FAIL: Threshold = Threshold {
    share: 0.5,
    noise: 0.05,
    lasting: 3,
    loud: None,
};

/// Nearly all calls, for some steps. Ten calls in a row are enough.
const fn nearly_all(lasting: u32) -> Threshold {
    Threshold {
        share: 0.8,
        noise: 0.3,
        lasting,
        loud: None,
    }
}

/// The first rule that finds an episode describes the service.
const RULES: [Rule; 10] = [
    Rule {
        symptom: Symptom::Failing,
        scope: Scope::Service,
        is_critical: true,
        threshold: Threshold {
            share: 0.05,
            noise: 0.02,
            lasting: 3,
            loud: Some(0.25),
        },
        count: failed,
    },
    Rule {
        symptom: Symptom::Failing,
        scope: Scope::Route,
        is_critical: true,
        threshold: MOST_FAIL,
        count: failed,
    },
    Rule {
        symptom: Symptom::Failing,
        scope: Scope::Caller,
        is_critical: true,
        threshold: MOST_FAIL,
        count: failed,
    },
    Rule {
        symptom: Symptom::Hanging,
        scope: Scope::Caller,
        is_critical: true,
        threshold: nearly_all(1),
        count: hanging,
    },
    Rule {
        symptom: Symptom::Rejected,
        scope: Scope::InnerCaller,
        is_critical: true,
        threshold: nearly_all(0),
        count: all_forbidden,
    },
    Rule {
        symptom: Symptom::Rejected,
        scope: Scope::NamedRoute,
        is_critical: true,
        threshold: nearly_all(1),
        count: newly_rejected,
    },
    Rule {
        symptom: Symptom::Slow,
        scope: Scope::Route,
        is_critical: true,
        threshold: nearly_all(3),
        count: far_slower,
    },
    Rule {
        symptom: Symptom::Failing,
        scope: Scope::Service,
        is_critical: false,
        threshold: Threshold {
            share: 0.01,
            noise: 0.005,
            lasting: 6,
            loud: Some(0.25),
        },
        count: failed,
    },
    Rule {
        symptom: Symptom::Failing,
        scope: Scope::Route,
        is_critical: false,
        threshold: Threshold {
            share: 0.1,
            noise: 0.02,
            lasting: 6,
            loud: None,
        },
        count: failed,
    },
    Rule {
        symptom: Symptom::Slow,
        scope: Scope::Route,
        is_critical: false,
        threshold: nearly_all(6),
        count: slower,
    },
];

fn failed(step: &Tally, _usual: &Usual) -> Sample {
    Sample {
        bad: step.lost(),
        all: step.calls - step.repeated,
    }
}

fn hanging(step: &Tally, Usual { tally: usual, .. }: &Usual) -> Sample {
    let is_unusual =
        step.hanging > 0.0 && usual.hanging < usual.calls / 10.0 && quick_ms(usual).is_some();
    Sample {
        bad: if is_unusual { step.hanging } else { 0.0 },
        all: step.hanging + step.calls,
    }
}

/// A service that checks passwords forbids many calls, but not all of a caller that is in order.
fn all_forbidden(step: &Tally, usual: &Usual) -> Sample {
    if usual.tally.good() > 0.0 {
        return replaced(step.forbidden, step, usual);
    }
    Sample {
        bad: if step.good() > 0.0 {
            0.0
        } else {
            step.forbidden
        },
        all: step.calls,
    }
}

fn newly_rejected(step: &Tally, usual: &Usual) -> Sample {
    if usual.tally.good() < USUAL_CALLS.max(usual.tally.calls / 2.0) {
        return Sample::default();
    }
    replaced(step.rejected, step, usual)
}

/// Rejections count only where they have taken the place of all good calls. A scanner adds its own,
/// and takes none away.
fn replaced(rejected: f32, step: &Tally, usual: &Usual) -> Sample {
    let expected = usual.tally.good() / usual.steps.max(1.0);
    let bad = if step.good() > 0.0 {
        0.0
    } else {
        rejected.min(expected)
    };
    Sample {
        bad,
        all: bad + step.good(),
    }
}

fn slower(step: &Tally, usual: &Usual) -> Sample {
    timed(step, is_slower(step, &usual.tally))
}

fn far_slower(step: &Tally, usual: &Usual) -> Sample {
    timed(step, is_slower_by(step, &usual.tally, 20.0, 250.0))
}

fn timed(step: &Tally, is_slow: bool) -> Sample {
    Sample {
        bad: if is_slow { step.timed } else { 0.0 },
        all: step.timed,
    }
}

pub(super) fn is_slower(present: &Tally, usual: &Tally) -> bool {
    is_slower_by(present, usual, SLOWER, SLOWER_MS)
}

fn is_slower_by(present: &Tally, usual: &Tally, factor: f32, added_ms: f32) -> bool {
    let Some(present_ms) = present.typical_ms().filter(|ms| *ms > added_ms) else {
        return false;
    };
    quick_ms(usual)
        .is_some_and(|usual_ms| present_ms > (factor * usual_ms).max(usual_ms + added_ms))
}

/// The usual time, if it is known and short.
fn quick_ms(usual: &Tally) -> Option<f32> {
    usual
        .typical_ms()
        .filter(|ms| usual.timed >= USUAL_CALLS && *ms < QUICK_MS)
}

/// The calls of one caller to the judged service.
#[derive(Clone, Copy)]
pub(super) struct CallsOf<'a> {
    pub(super) caller: &'a str,
    /// Whether any stranger can make them.
    pub(super) is_public: bool,
    pub(super) pair: &'a Pair,
}

/// What is wrong with a service.
#[derive(Debug, Clone)]
pub(super) struct Finding<'a> {
    pub(super) symptom: Symptom,
    pub(super) is_critical: bool,
    /// None if it concerns all.
    pub(super) caller: Option<&'a str>,
    pub(super) route: Option<&'a str>,
    pub(super) episode: Episode,
    pub(super) span: Span,
    /// The calls of that span.
    pub(super) present: Tally,
}

impl Finding<'_> {
    /// The calls that have suffered.
    pub(super) fn harmed(&self) -> f32 {
        match self.symptom {
            Symptom::Failing => self.present.lost(),
            Symptom::Hanging => self.present.hanging,
            Symptom::Rejected => self.present.rejected,
            Symptom::Slow => self.present.timed,
        }
    }
}

/// Returns the worst of what is wrong with a service.
pub(super) fn examine<'a>(callers: &[CallsOf<'a>], now: Moment) -> Option<Finding<'a>> {
    let whole = Series::joined(callers.iter().map(|calls| &calls.pair.total));
    let recent = whole.sum(&(now.step.saturating_sub(now.patience)..=now.step));

    // Most services have no bad call of a kind, which spares the look at each route.
    let mut rules = RULES.iter().filter(|rule| match rule.symptom {
        Symptom::Failing => recent.failed > 0.0,
        Symptom::Hanging => recent.hanging > 0.0,
        Symptom::Rejected => recent.rejected > 0.0,
        Symptom::Slow => recent.timed > 0.0,
    });
    rules.find_map(|rule| match rule.scope {
        Scope::Service => rule.apply(&whole, now),
        _ => worst(
            callers
                .iter()
                .filter_map(|calls| rule.apply_to_caller(*calls, now)),
        ),
    })
}

fn worst<'a>(findings: impl Iterator<Item = Finding<'a>>) -> Option<Finding<'a>> {
    findings.max_by(|one, other| one.harmed().total_cmp(&other.harmed()))
}

impl Rule {
    fn apply_to_caller<'a>(&self, calls: CallsOf<'a>, now: Moment) -> Option<Finding<'a>> {
        let finding = match self.scope {
            Scope::InnerCaller if calls.is_public => None,
            Scope::Service | Scope::Caller | Scope::InnerCaller => {
                self.apply(&calls.pair.total, now)
            }
            Scope::Route | Scope::NamedRoute => {
                let routes = calls
                    .pair
                    .routes
                    .iter()
                    .filter(|(route, _)| self.looks_at(route));
                worst(routes.filter_map(|(route, series)| {
                    Some(Finding {
                        route: Some(route),
                        ..self.apply(series, now)?
                    })
                }))
            }
        };
        Some(Finding {
            caller: Some(calls.caller),
            ..finding?
        })
    }

    fn looks_at(&self, route: &str) -> bool {
        match self.scope {
            Scope::Route => route.contains('/'),
            _ => is_named_route(route),
        }
    }

    fn apply<'a>(&self, series: &Series, now: Moment) -> Option<Finding<'a>> {
        let episode = episode::find(series, &self.threshold, now, self.count)?;
        let span = episode.span(series);
        Some(Finding {
            symptom: self.symptom,
            is_critical: self.is_critical,
            caller: None,
            route: None,
            episode,
            present: series.sum(&span),
            span,
        })
    }
}
