//! Which bad calls a test counts, and their numbers in each window.

use std::collections::BTreeMap;

use crate::evidence::{BadCalls, Evidence, Side, Window};
use crate::share::Share;

/// The number of routes that are tested for failures, and for doubtful calls: those that have most
/// of them at the new version.
const TESTED_ROUTES: usize = 8;
/// The share of the calls that is assumed for a route which the summaries do not list.
const UNLISTED_SHARE: f64 = 0.05;

#[derive(Debug, Clone, Copy)]
pub(super) struct Scope<'a> {
    /// None stands for all routes.
    pub(super) route: Option<&'a str>,
    /// The route's share of all calls.
    pub(super) share: f64,
    /// Doubtful calls count together with failures, so that a version may turn a 500 into a 400.
    pub(super) with_doubtful: bool,
}

/// A window within a scope.
pub(super) struct Counts<'a> {
    pub(super) window: &'a Window,
    pub(super) old: Share,
    pub(super) new: Share,
}

/// The bad calls of a version in a window.
struct ByRoute {
    calls: f64,
    total: Bad,
    unnamed: Bad,
    /// In the order of the tested routes.
    routes: Vec<Bad>,
}

#[derive(Clone, Copy, Default)]
struct Bad {
    failed: f64,
    doubtful: f64,
}

/// Lists the scopes in which bad calls are worth a test, each with its counts in every window.
/// Scopes without doubtful calls come first, and all routes before a single one.
///
/// A *scope* says which bad calls one test counts: those of one route or of all, and with or
/// without the doubtful ones, such as status 404.
pub(super) fn scopes<'a>(
    evidence: &Evidence,
    windows: &[&'a Window],
) -> Vec<(Scope<'a>, Vec<Counts<'a>>)> {
    let routes = worst_routes(windows);
    let sides: Vec<_> = windows
        .iter()
        .map(|window| [&window.old, &window.new].map(|side| ByRoute::new(side, &routes)))
        .collect();
    let listed_calls: f64 = evidence.routes.values().map(|route| route.calls).sum();
    let share_of = |route: &str| match evidence.routes.get(route) {
        Some(known) if known.calls > 0.0 => known.calls / listed_calls,
        _ => UNLISTED_SHARE,
    };

    let added: Vec<_> = routes
        .iter()
        .map(|route| share_if_added(route, windows))
        .collect();
    let shares: Vec<_> = routes
        .iter()
        .zip(&added)
        .map(|(route, added)| share_of(route).max(added.unwrap_or_default()))
        .collect();

    let mut scopes = Vec::new();
    for with_doubtful in [false, true] {
        for index in [None].into_iter().chain((0..routes.len()).map(Some)) {
            let route = index.map(|index| routes[index]);
            // Nothing tells how many 404s are usual on a route that the old version lacks.
            if with_doubtful && index.is_some_and(|index| added[index].is_some()) {
                continue;
            }

            let scope = Scope {
                route,
                share: index.map_or(1.0, |index| shares[index]),
                with_doubtful,
            };
            let counts = windows
                .iter()
                .zip(&sides)
                .map(|(window, [old, new])| Counts {
                    window,
                    old: old.as_baseline(scope, index),
                    new: new.as_suspect(scope, index),
                });
            scopes.push((scope, counts.collect()));
        }
    }
    scopes
}

/// A route's share of the new version's successes, if only that version serves it.
fn share_if_added(route: &str, windows: &[&Window]) -> Option<f64> {
    if windows
        .iter()
        .any(|window| window.old.routes.contains_key(route))
    {
        return None;
    }

    let of_new = windows.iter().flat_map(|window| &window.new.routes);
    let all: f64 = of_new.clone().map(|(_, times)| times.count).sum();
    let own: f64 = of_new
        .filter(|(name, _)| *name == route)
        .map(|(_, times)| times.count)
        .sum();
    (own > 0.0).then(|| own / all)
}

fn worst_routes<'a>(windows: &[&'a Window]) -> Vec<&'a str> {
    let mut by_route = BTreeMap::<&str, Bad>::new();
    for row in windows.iter().flat_map(|window| &window.new.bad) {
        if !row.route.is_empty() {
            by_route.entry(&row.route).or_default().add(row);
        }
    }

    let mut routes: Vec<_> = by_route.into_iter().collect();
    routes.sort_by(|one, other| other.1.failed.total_cmp(&one.1.failed));
    if let Some(others) = routes.get_mut(TESTED_ROUTES..) {
        others.sort_by(|one, other| other.1.doubtful.total_cmp(&one.1.doubtful));
    }
    routes.truncate(2 * TESTED_ROUTES);
    routes.into_iter().map(|(route, _)| route).collect()
}

impl Scope<'_> {
    /// Whether it is a route with less than half of the calls. The test of a larger one finds much
    /// the same as that of all routes, and chance decides which of them is certain first.
    pub(super) fn is_minor_route(self) -> bool {
        self.route.is_some() && self.share < 0.5
    }

    pub(super) fn contains(self, row: &BadCalls) -> bool {
        (self.with_doubtful || !row.is_doubtful) && self.route.is_none_or(|it| it == row.route)
    }
}

impl ByRoute {
    fn new(side: &Side, routes: &[&str]) -> Self {
        let mut sums = Self {
            calls: side.calls.all,
            total: Bad::default(),
            unnamed: Bad::default(),
            routes: vec![Bad::default(); routes.len()],
        };
        for row in &side.bad {
            sums.total.add(row);
            if row.route.is_empty() {
                sums.unnamed.add(row);
            } else if let Some(index) = routes.iter().position(|route| *route == row.route) {
                sums.routes[index].add(row);
            }
        }
        sums
    }

    fn as_suspect(&self, scope: Scope<'_>, route: Option<usize>) -> Share {
        let bad = route.map_or(self.total, |index| self.routes[index]);
        Share {
            bad: bad.within(scope),
            all: self.calls,
        }
    }

    fn as_baseline(&self, scope: Scope<'_>, route: Option<usize>) -> Share {
        let mut share = self.as_suspect(scope, route);
        if route.is_some() {
            // The old version has more calls, so more of its rows overflow and lose their route.
            share.bad += self.unnamed.within(scope);
            // A fault that it has on other routes may have missed this one by chance.
            share.bad = share.bad.max(self.total.failed * scope.share);
        }
        share
    }
}

impl Bad {
    fn add(&mut self, row: &BadCalls) {
        if row.is_doubtful {
            self.doubtful += row.calls;
        } else {
            self.failed += row.calls;
        }
    }

    fn within(self, scope: Scope<'_>) -> f64 {
        if scope.with_doubtful {
            self.failed + self.doubtful
        } else {
            self.failed
        }
    }
}
