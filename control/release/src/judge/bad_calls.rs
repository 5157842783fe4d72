//! Whether the new version has more bad calls than the old one: in all, and on single routes.

use std::collections::BTreeMap;

use super::finding::{Against, CERTAIN, Fault, Finding, SUSPICIOUS};
use super::scope::{Counts, Scope, scopes};
use crate::evidence::{BASELINE_CALLS, BothVersions, Evidence, Source};
use crate::plan::ReleasePlan;
use crate::release::Cause;
use crate::share::Share;

/// The new version may have this multiple of the old one's bad calls, because a common fault does
/// not hit all alike.
pub(crate) const COMMON_MARGIN: f64 = 1.3;
/// What a route needs beyond [`CERTAIN`], because each of many routes is a chance to be wrong.
const MANY_ROUTES: f64 = 2.0;
/// With fewer bad calls, a route is not suspected, and fails no release.
const SUSPECTED_ROUTE_CALLS: f64 = 3.0;
const ROUTE_CALLS: f64 = 5.0;
/// Doubtful calls must appear in this many windows, so that one burst of a scanner aborts nothing.
const DOUBTFUL_WINDOWS: usize = 3;
/// The number of changed routes that a fault names.
const NAMED_ROUTES: usize = 4;

/// The newest windows, up to some length.
#[derive(Debug, Clone, Copy, Default)]
struct Stretch {
    new: Share,
    old: Share,
    /// The bad calls that the new version would have at the old one's rate.
    expected: f64,
    /// Grows when that rate is estimated from few calls.
    uncertainty: f64,
    windows: usize,
    bad_windows: usize,
}

/// One test.
struct Comparison<'a> {
    scope: Scope<'a>,
    source: Source,
    against: Against,
    /// Newest first.
    windows: &'a [Counts<'a>],
    /// The share of all calls that the new version may lose in this scope.
    tolerance: f64,
    /// The old version in each step, newest first.
    old_steps: Vec<Share>,
    /// The old version in all steps.
    old_total: Share,
}

/// Tests the bad calls that one `source` reports, once for each scope.
pub(super) fn findings(
    plan: &ReleasePlan,
    evidence: &Evidence,
    source: Source,
    against: Against,
) -> Vec<Finding> {
    // While the old version fails most calls, the cause is hardly in the new one.
    let windows: Vec<_> = evidence
        .windows(source)
        .iter()
        .filter(|window| !window.old.calls.is_down())
        .filter(|window| against == Against::Earlier || !window.has_full_load)
        .collect();
    let in_step = windows.partition_point(|window| window.step == evidence.step.number);

    let mut findings = Vec::new();
    for (scope, counts) in scopes(evidence, &windows) {
        // At 100 %, the present step is tested, and the steps before it are the baseline.
        let (windows, baseline) = match against {
            Against::SameTime => (&counts[..], &counts[..]),
            Against::Earlier => counts.split_at(in_step),
        };
        let (old_steps, old_total) = old_by_step(baseline);
        let comparison = Comparison {
            scope,
            source,
            against,
            windows,
            tolerance: plan.max_errors / 100.0 * scope.share,
            old_steps,
            old_total,
        };
        findings.extend(comparison.finding());
    }
    findings
}

/// The old version in each step in which it had enough calls, and in all steps together.
fn old_by_step(windows: &[Counts<'_>]) -> (Vec<Share>, Share) {
    let mut steps = Vec::new();
    let mut total = Share::default();
    for step in windows.chunk_by(|one, next| one.window.step == next.window.step) {
        let mut share = Share::default();
        for counts in step {
            share.add(counts.old);
        }
        total.add(share);
        if share.all >= BASELINE_CALLS {
            steps.push(share);
        }
    }
    (steps, total)
}

impl Comparison<'_> {
    fn finding(&self) -> Option<Finding> {
        let (mut score, mut stretch) = self.worst_stretch(0);
        // Servers report one after the other, so the newest window may have a common fault only
        // from those of the new version.
        if self.source == Source::Servers && self.against == Against::SameTime && score >= CERTAIN {
            let (settled_score, settled) = self.worst_stretch(1);
            score = settled_score.max(SUSPICIOUS);
            if score >= CERTAIN {
                stretch = settled;
            }
        }
        (score >= SUSPICIOUS).then(|| Finding {
            score,
            fault: self.describe(&stretch),
        })
    }

    /// Finds the stretch in which the new version's bad calls look worst, and returns it with its
    /// score.
    ///
    /// A *stretch* is a run of consecutive time windows that begins at window `first` and reaches
    /// back in time. Trying every length keeps a good past from hiding a version that has turned
    /// bad.
    fn worst_stretch(&self, first: usize) -> (f64, Stretch) {
        let mut worst = (0.0, Stretch::default());
        let mut stretch = Stretch::default();
        for index in first..self.windows.len() {
            let new = self.windows[index].new;
            let old = self.old_at(index);
            if old.all == 0.0 {
                continue;
            }

            stretch.new.add(new);
            stretch.expected += new.all * old.rate();
            stretch.windows = index + 1;
            stretch.bad_windows += usize::from(new.bad > 0.0);
            // Each window has a baseline of its own, or all share one. The fewer calls it has, the
            // less certain its rate is.
            match self.against {
                Against::SameTime => {
                    stretch.old.add(old);
                    stretch.uncertainty += new.all * new.all / old.all;
                }
                Against::Earlier => {
                    stretch.old = old;
                    stretch.uncertainty = stretch.new.all * stretch.new.all / old.all;
                }
            }

            let score = self.score(&stretch);
            if score > worst.0 {
                worst = (score, stretch);
            }
        }
        worst
    }

    /// What the new version's calls in a window are compared with.
    fn old_at(&self, index: usize) -> Share {
        let in_window = |index: usize| self.windows[index].old;
        match (self.against, self.source) {
            // A common fault may have begun in the last step.
            (Against::Earlier, _) => self
                .old_total
                .worse(self.old_steps.first().copied().unwrap_or_default()),
            (Against::SameTime, Source::Callers) => in_window(index),
            // The reports of two servers about the same moment may be in neighboring windows.
            (Against::SameTime, Source::Servers) => {
                let last = (index + 1).min(self.windows.len() - 1);
                (index.saturating_sub(1)..=last)
                    .map(in_window)
                    .fold(in_window(index), Share::worse)
            }
        }
    }

    /// Scores the evidence that the new version has more bad calls than allowed in a stretch of
    /// time windows. The score is the logarithm of a likelihood ratio, and 0 within the limit.
    fn score(&self, stretch: &Stretch) -> f64 {
        let Stretch { new, old, .. } = *stretch;
        // The limit is the old version's rate with a margin, plus what the plan tolerates.
        let tolerated = new.all * self.tolerance;
        let allowed = COMMON_MARGIN * stretch.expected + tolerated;
        let is_stray = self.scope.route.is_some() && new.bad < SUSPECTED_ROUTE_CALLS;
        if new.bad <= allowed || is_stray || self.have_only_moved(stretch) {
            return 0.0;
        }

        let score = if self.scope.route.is_none() {
            // This tests all routes together. The bad calls are taken as a Poisson process, seen
            // against allowed, and the score is lower if the old version's rate rests on few calls.
            let poisson = new.bad * (new.bad / allowed).ln() - (new.bad - allowed);
            poisson / (1.0 + stretch.uncertainty / new.all)
        } else {
            // This tests one route. A rare route has few calls in any stretch, so all calls of the
            // old version serve as its baseline. The old version's calls in the stretch itself must
            // also rule out that both versions have just begun to fail, so the lower score counts.
            let rate = stretch.expected / new.all;
            let excess = Share {
                bad: new.bad - tolerated,
                all: new.all,
            };
            let at_same_time = split_score(excess, rate, old.all);
            let in_all = split_score(excess, rate.max(self.old_total.rate()), self.old_total.all);
            // Each of many routes is a chance for a false alarm, so `MANY_ROUTES` is subtracted.
            // That does not lower a score below `SUSPICIOUS`, which only asks for more calls.
            let in_all = f64::max(in_all - MANY_ROUTES, in_all.min(SUSPICIOUS));
            f64::min(2.0 * at_same_time, in_all)
        };

        // Too little evidence makes a step wait, but fails no release.
        let is_brief = self.scope.with_doubtful && stretch.bad_windows < DOUBTFUL_WINDOWS;
        let is_few = self.scope.route.is_some() && new.bad < ROUTE_CALLS;
        if is_brief || is_few {
            score.min(SUSPICIOUS)
        } else {
            score
        }
    }

    /// Whether the service has no more doubtful calls than it had. A hashed tenant takes its 404s
    /// along to the new version.
    fn have_only_moved(&self, Stretch { new, old, .. }: &Stretch) -> bool {
        if !self.scope.with_doubtful || self.against == Against::Earlier {
            return false;
        }
        let usual = self.old_steps.iter().map(|step| step.rate());
        new.bad + old.bad <= COMMON_MARGIN * usual.fold(0.0, f64::max) * (new.all + old.all)
    }

    fn describe(&self, stretch: &Stretch) -> Fault {
        let windows = &self.windows[..stretch.windows];
        let Stretch { new, old, .. } = stretch;
        let before = match self.against {
            Against::SameTime => "",
            Against::Earlier => " before",
        };
        let mostly = self.most_frequent(windows, stretch);
        let counts = format!(
            "new: {} of {} calls; old{before}: {:.0} of {}",
            new.bad, new.all, old.bad, old.all
        );

        let (cause, text) = if self.scope.is_minor_route() {
            let text = format!("fails on a route{mostly} ({counts})");
            (Cause::Route, text)
        } else if self.scope.with_doubtful || self.against == Against::Earlier {
            let text = format!("fails more often ({counts}){mostly}");
            (Cause::Errors, text)
        } else {
            let calls = BothVersions::of(windows.iter().map(|counts| counts.window));
            (Cause::Errors, format!("fails more often ({calls}){mostly}"))
        };
        let changed = if self.scope.with_doubtful {
            changed_routes(windows, stretch)
        } else {
            Vec::new()
        };
        Fault {
            cause,
            text,
            changed,
        }
    }

    /// Names the cause and the route that the new version has most in excess of the old one.
    fn most_frequent(&self, windows: &[Counts<'_>], stretch: &Stretch) -> String {
        let mut excess = BTreeMap::<(&str, &str), f64>::new();
        for row in windows.iter().flat_map(|it| &it.window.new.bad) {
            if self.scope.contains(row) && !row.cause.is_empty() {
                *excess.entry((&row.cause, &row.route)).or_default() += row.calls;
            }
        }
        let old_weight = stretch.new.all / stretch.old.all;
        for row in windows.iter().flat_map(|it| &it.window.old.bad) {
            if let Some(calls) = excess.get_mut(&(row.cause.as_str(), row.route.as_str())) {
                *calls -= row.calls * old_weight;
            }
        }

        let most = excess
            .into_iter()
            .max_by(|one, other| one.1.total_cmp(&other.1));
        match most {
            Some(((cause, ""), _)) => format!(", mostly with {cause}"),
            Some(((cause, route), _)) if self.scope.is_minor_route() => {
                format!(", with {cause} on {route}")
            }
            Some(((cause, route), _)) => format!(", mostly with {cause} on {route}"),
            None => String::new(),
        }
    }
}

/// The routes whose doubtful calls are far more frequent at the new version, the clearest first.
fn changed_routes(windows: &[Counts<'_>], stretch: &Stretch) -> Vec<String> {
    let mut by_route = BTreeMap::<&str, [f64; 2]>::new();
    for counts in windows {
        for (version, side) in [&counts.window.old, &counts.window.new]
            .into_iter()
            .enumerate()
        {
            for row in side
                .bad
                .iter()
                .filter(|row| row.is_doubtful && !row.route.is_empty())
            {
                by_route.entry(&row.route).or_default()[version] += row.calls;
            }
        }
    }

    let mut scored: Vec<_> = by_route
        .into_iter()
        .filter(|(_, [_, new])| *new >= SUSPECTED_ROUTE_CALLS)
        .map(|(route, [old, new])| {
            let old = Share {
                bad: old,
                ..stretch.old
            };
            (
                Share {
                    bad: new,
                    ..stretch.new
                }
                .score_above(old),
                route,
            )
        })
        .collect();
    scored.sort_by(|one, other| other.0.total_cmp(&one.0));

    let score_min = scored
        .first()
        .map_or(0.0, |(best, _)| best / 2.0)
        .max(SUSPICIOUS);
    let clear = scored
        .into_iter()
        .take_while(|(score, _)| *score >= score_min);
    clear
        .take(NAMED_ROUTES)
        .map(|(_, route)| route.to_owned())
        .collect()
}

/// How unlikely it is that bad calls fall on the versions as they did, if their rates are equal.
fn split_score(new: Share, old_rate: f64, old_calls: f64) -> f64 {
    let old_bad = old_rate * old_calls;
    let chance = COMMON_MARGIN * new.all / (COMMON_MARGIN * new.all + old_calls);
    let bad = new.bad + old_bad;
    if new.bad <= chance * bad {
        return 0.0;
    }

    let term = |seen: f64, expected: f64| {
        if seen > 0.0 {
            seen * (seen / expected).ln()
        } else {
            0.0
        }
    };
    term(new.bad, chance * bad) + term(old_bad, (1.0 - chance) * bad)
}
