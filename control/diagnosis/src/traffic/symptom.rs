//! What can be wrong with the calls to a service: callers lose calls that used to be good, or it
//! plainly fails. Pure.

use callboard_proto::api::traffic::FailureCount;
use callboard_proto::good_calls::{Comparison, Share, TOLERANCE, USUAL_CALLS};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::causes::Causes;
use super::episode::{Episode, LASTING, Moment, ROUTE_TOLERANCE, present_episode};
use super::pair::{Pair, Route, is_named_route};
use super::series::{PRESENT, Series, Span, Step};
use super::tally::Tally;

/// How calls suffer.
#[derive(
    Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema,
)]
#[serde(rename_all = "lowercase")]
pub enum Symptom {
    /// They begin, but get no response.
    Hanging,
    /// They get a status of 4xx or a temporary redirect, in the place of a good response.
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
    /// Without the routes that consist of `*` alone, where scanners end up.
    Route,
}

/// The calls that a rule counts as bad.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Gauge {
    /// Failures on routes that have worked.
    Broken,
    /// Those, and calls that are late or hang.
    Lost,
    /// Calls that are turned away in the place of served ones. It has its own limit.
    Replaced,
    /// Failures where nothing has ever worked.
    Unproven,
    /// Failed attempts that callers have made up for.
    Retried,
}

struct Rule {
    gauge: Gauge,
    scope: Scope,
    /// The share of the calls that may be bad without a reason.
    tolerance: f64,
    /// The bad steps that a problem needs.
    lasting: usize,
    /// The share of bad calls from which it is critical.
    critical: f64,
}

/// The share of the calls that may fail where nothing has ever worked.
const UNPROVEN_TOLERANCE: f64 = 0.1;
const NEVER: f64 = f64::INFINITY;

/// The first critical finding describes the service, or else the first.
const RULES: [Rule; 9] = [
    Rule::new(Gauge::Broken, Scope::Service, 2.0 * TOLERANCE, 1, 0.25),
    Rule::new(Gauge::Lost, Scope::Service, TOLERANCE, LASTING, 0.05),
    Rule::new(Gauge::Lost, Scope::Route, ROUTE_TOLERANCE, LASTING, 0.5),
    Rule::new(Gauge::Lost, Scope::Caller, ROUTE_TOLERANCE, LASTING, 0.5),
    Rule::new(Gauge::Replaced, Scope::Route, 0.0, 2, 0.0),
    Rule::new(Gauge::Unproven, Scope::Service, UNPROVEN_TOLERANCE, 1, 0.5),
    Rule::new(Gauge::Unproven, Scope::Caller, UNPROVEN_TOLERANCE, 1, NEVER),
    Rule::new(
        Gauge::Unproven,
        Scope::Route,
        UNPROVEN_TOLERANCE,
        LASTING,
        NEVER,
    ),
    Rule::new(
        Gauge::Retried,
        Scope::Service,
        ROUTE_TOLERANCE,
        LASTING,
        NEVER,
    ),
];

/// The calls of one caller to the judged service.
#[derive(Clone, Copy)]
pub(super) struct CallsOf<'a> {
    pub(super) caller: &'a str,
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
    /// The further routes with the same symptom, each with its caller.
    pub(super) also: Vec<(&'a str, &'a str)>,
    /// Whether it is about attempts that were retried, so that callers have lost nothing.
    pub(super) is_retried: bool,
    pub(super) episode: Episode,
    pub(super) span: Span,
    /// The calls of that span, and those of them that have suffered.
    pub(super) present: Tally,
    pub(super) harmed: f32,
}

impl Finding<'_> {
    /// The table of a pair that has the causes of such a finding.
    pub(super) fn causes<'p>(&self, pair: &'p Pair) -> &'p Causes {
        match self.symptom {
            Symptom::Rejected => &pair.bad_calls,
            _ if self.is_retried => &pair.retried,
            _ => &pair.failures,
        }
    }

    /// Whether it is about the calls of a caller to a route.
    pub(super) fn covers(&self, caller: &str, route: &str) -> bool {
        self.caller.is_none_or(|it| it == caller) && self.route.is_none_or(|it| it == route)
            || self.also.contains(&(caller, route))
    }
}

/// Returns the worst of what is wrong with a service.
pub(super) fn examine<'a>(callers: &[CallsOf<'a>], now: Moment) -> Option<Finding<'a>> {
    let whole = Series::joined(callers.iter().map(|calls| &calls.pair.total));
    let recent = whole.sum(&(now.step.saturating_sub(now.patience)..=now.step));
    let has_worked = callers.iter().any(|calls| calls.pair.has_worked());

    // Most services have no bad call of a kind, which spares the look at each route.
    let rules = RULES.iter().filter(|rule| rule.gauge.bad(&recent) > 0.0);
    let mut of_routes = Vec::new();
    let findings = rules.filter_map(|rule| match rule.scope {
        Scope::Service if rule.gauge == Gauge::Unproven && has_worked => None,
        Scope::Service => rule.apply(&whole, None, now),
        Scope::Caller => worst(callers.iter().filter_map(|it| rule.of_caller(*it, now))),
        Scope::Route => {
            let found = callers.iter().flat_map(|it| rule.of_routes(*it, now));
            worst(found.inspect(|it| of_routes.push((it.symptom, it.caller.zip(it.route)))))
        }
    });

    // The causes of failures name their routes, but only a finding names a slow one.
    let mut finding = findings.min_by_key(|it| {
        let is_slow_route = it.symptom == Symptom::Slow && it.route.is_some();
        (!it.is_critical, !is_slow_route)
    })?;
    if let Some(own) = finding.route {
        let alike = of_routes.into_iter().filter(|it| it.0 == finding.symptom);
        let places = alike.filter_map(|(_, place)| place);
        finding.also = places.filter(|(_, route)| *route != own).collect();
    }

    // The name may be mistyped.
    if !has_worked && is_mostly(callers, &finding, &[FailureCount::NO_INSTANCE]) {
        finding.is_critical = false;
    }
    Some(finding)
}

/// Whether most harmed calls of a finding have failed for causes that begin with these words.
pub(super) fn is_mostly(callers: &[CallsOf<'_>], finding: &Finding<'_>, causes: &[&str]) -> bool {
    let rows = callers
        .iter()
        .flat_map(|calls| finding.causes(calls.pair).within(finding.span.clone()))
        .filter(|row| causes.iter().any(|it| row.cause.starts_with(it)));
    rows.map(|row| row.calls as f32).sum::<f32>() > finding.harmed / 2.0
}

fn worst<'a>(findings: impl Iterator<Item = Finding<'a>>) -> Option<Finding<'a>> {
    findings.max_by_key(|it| (it.is_critical, it.harmed as u64))
}

/// The steps that show how bad an episode is. Its first step still has calls from before it, and
/// counts only if the others have too few.
fn span_of(episode: &Episode, series: &Series) -> Span {
    let Episode { since, last, .. } = *episode;
    let mut first = last.saturating_sub(PRESENT - 1).max(since + 1).min(last);
    while first > since && f64::from(series.sum(&(first..=last)).calls) < USUAL_CALLS {
        first -= 1;
    }
    first..=last
}

/// How most of the lost calls have suffered.
fn symptom_of(calls: &Tally) -> Symptom {
    if calls.broken >= calls.hanging.max(calls.late - calls.expected) {
        Symptom::Failing
    } else if calls.hanging >= calls.late {
        Symptom::Hanging
    } else {
        Symptom::Slow
    }
}

impl Gauge {
    fn bad(self, calls: &Tally) -> f32 {
        match self {
            Gauge::Broken => calls.broken,
            Gauge::Lost => calls.lost(),
            Gauge::Replaced => calls.turned_away,
            Gauge::Unproven => calls.unproven,
            Gauge::Retried => calls.retried,
        }
    }
}

impl Rule {
    const fn new(
        gauge: Gauge,
        scope: Scope,
        tolerance: f64,
        lasting: usize,
        critical: f64,
    ) -> Self {
        Self {
            gauge,
            scope,
            tolerance,
            lasting,
            critical,
        }
    }

    fn of_caller<'a>(&self, calls: CallsOf<'a>, now: Moment) -> Option<Finding<'a>> {
        let CallsOf { caller, pair } = calls;
        if self.gauge == Gauge::Unproven && (pair.is_public || pair.has_worked()) {
            return None;
        }
        Some(Finding {
            caller: Some(caller),
            ..self.apply(&pair.total, None, now)?
        })
    }

    fn of_routes<'a>(&self, calls: CallsOf<'a>, now: Moment) -> impl Iterator<Item = Finding<'a>> {
        let routes = calls.pair.routes.iter();
        let named = routes.filter(|(name, _)| is_named_route(name));
        named.filter_map(move |(name, route)| {
            Some(Finding {
                caller: Some(calls.caller),
                route: Some(name),
                ..self.apply(&route.series, Some(route), now)?
            })
        })
    }

    /// `route` is the one whose series it is.
    fn apply<'a>(
        &self,
        series: &Series,
        route: Option<&Route>,
        now: Moment,
    ) -> Option<Finding<'a>> {
        let steps = match route {
            Some(route) if self.gauge == Gauge::Replaced => route.replaced(),
            _ => self.compare(series),
        };
        let episode = present_episode(&steps, self.lasting, now).filter(|it| it.is_certain)?;
        let span = span_of(&episode, series);
        let present = series.sum(&span);

        let harmed = self.gauge.bad(&present);
        let symptom = match self.gauge {
            Gauge::Lost => symptom_of(&present),
            Gauge::Replaced => Symptom::Rejected,
            Gauge::Unproven if present.failed < harmed / 2.0 => Symptom::Rejected,
            Gauge::Broken | Gauge::Unproven | Gauge::Retried => Symptom::Failing,
        };

        // Calls that are only a little late have been served after all.
        let mut share = episode.calls().rate();
        if self.gauge == Gauge::Lost {
            share *= 1.0 - Share::new(present.late - present.very_late, harmed).rate();
        }
        let is_critical = share >= self.critical;

        // A few failures must last, which the next rule sees.
        (is_critical || self.gauge != Gauge::Broken).then_some(Finding {
            symptom,
            is_critical,
            caller: None,
            route: None,
            also: Vec::new(),
            is_retried: self.gauge == Gauge::Retried,
            episode,
            span,
            present,
            harmed,
        })
    }

    fn compare(&self, series: &Series) -> Vec<(Step, Comparison)> {
        let compared = series.steps.iter().map(|(step, calls)| {
            let bad = self.gauge.bad(calls);
            let comparison = match self.gauge {
                Gauge::Unproven => {
                    Comparison::at_most(Share::new(bad, calls.calls), self.tolerance)
                }
                Gauge::Retried => {
                    Comparison::at_most(Share::new(bad, calls.calls + bad), self.tolerance)
                }
                _ => calls.compare(bad, self.tolerance),
            };
            (*step, comparison)
        });
        compared.collect()
    }
}
