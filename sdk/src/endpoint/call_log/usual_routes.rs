//! What the routes of a service usually give this process. That tells a caller that has changed its
//! mind, as a search box does, from one that has given up on a slow service. Pure.

use callboard_proto::api::traffic::{CallRoute, RouteCalls, UsualCalls};

use callboard_proto::good_calls::{Outcomes, Usual};

/// The maximum number of routes. The one that has not responded longest makes room for another.
const ROUTES_MAX: usize = 64;
/// The responses from which a route is no long poll. The first poll often returns at once.
const RESPONSES_MIN: u32 = 5;
/// A wait within the time of a slow response and this margin is usual.
const MARGIN_MS: f64 = 20.0;
/// A service counts as responding for so long after a response.
const RESPONDING_MS: u64 = 60_000;

#[derive(Debug, Default)]
pub(super) struct UsualRoutes {
    routes: Vec<Route>,
    /// The beginning of the period, or its first response.
    began_ms: Option<u64>,
}

#[derive(Debug)]
struct Route {
    name: CallRoute,
    usual: Usual,
    responses: u32,
    longest_us: u32,
    responded_ms: u64,
}

impl UsualRoutes {
    pub(super) fn responded(&mut self, name: CallRoute, took_us: u32, now_ms: u64) {
        if let Some(known) = self.routes.iter_mut().find(|known| known.name == name) {
            known.responses = known.responses.saturating_add(1);
            known.longest_us = known.longest_us.max(took_us);
            known.responded_ms = now_ms;
            return;
        }

        self.began_ms.get_or_insert(now_ms);
        let new = Route {
            name,
            usual: Usual::default(),
            responses: 1,
            longest_us: took_us,
            responded_ms: now_ms,
        };
        if self.routes.len() < ROUTES_MAX {
            self.routes.push(new);
        } else if let Some(oldest) = self.routes.iter_mut().min_by_key(|it| it.responded_ms) {
            *oldest = new;
        }
    }

    /// Returns whether a call that was cancelled after this wait says nothing against the service.
    pub(super) fn is_usual_wait(&self, name: CallRoute, waited_us: u32, now_ms: u64) -> bool {
        let known = self.find(name);
        if known.is_some_and(|it| f64::from(waited_us) / 1000.0 <= it.slow_ms() + MARGIN_MS) {
            return true;
        }

        // A route that hardly ever responds, while others do, is taken for a long poll.
        let mut others = self.routes.iter().filter(|other| other.name != name);
        known.is_none_or(|known| known.responses < RESPONSES_MIN)
            && others.any(|other| now_ms < other.responded_ms + RESPONDING_MS)
    }

    /// Takes the calls to a route in the period that ends.
    pub(super) fn add(&mut self, name: CallRoute, row: &RouteCalls) {
        if let Some(known) = self.routes.iter_mut().find(|known| known.name == name) {
            known.usual.add(&Outcomes::of(row));
        }
    }

    /// Returns what earlier periods have shown about a route.
    pub(super) fn told(&self, name: CallRoute) -> Option<UsualCalls> {
        self.find(name)?.usual.told()
    }

    pub(super) fn end_period(&mut self, now_ms: u64) {
        let Some(began_ms) = &mut self.began_ms else {
            return;
        };
        let period_ms = now_ms.saturating_sub(std::mem::replace(began_ms, now_ms));
        for route in &mut self.routes {
            route.usual.pass(period_ms as f64 / 1000.0);
        }
    }

    fn find(&self, name: CallRoute) -> Option<&Route> {
        self.routes.iter().find(|known| known.name == name)
    }
}

impl Route {
    /// Until it is known, twice the longest response stands in for the time of a slow one.
    fn slow_ms(&self) -> f64 {
        let guess_ms = 2.0 * f64::from(self.longest_us) / 1000.0;
        self.usual.times().map_or(guess_ms, |times| times.slow_ms)
    }
}
