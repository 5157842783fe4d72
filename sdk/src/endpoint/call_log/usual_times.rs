//! Tells a caller that has changed its mind, as a search box does, from one that has given up on a
//! slow service. Pure.

use callboard_proto::api::traffic::CallRoute;

/// The maximum number of routes. The one that has not responded longest makes room for another.
const ROUTES_MAX: usize = 64;
/// The responses from which a route has a usual time. The first long poll often returns at once.
const RESPONSES_MIN: u32 = 5;
/// Each response lowers the longest time by this part, so that one outlier is soon forgotten.
const FADING: u32 = 20;
/// A wait within twice the longest time and this margin is usual.
const MARGIN_US: u32 = 20_000;
/// A service counts as responding for so long after a response.
const RESPONDING_MS: u64 = 60_000;

#[derive(Debug, Default)]
pub(super) struct UsualTimes(Vec<RouteTime>);

#[derive(Debug)]
struct RouteTime {
    route: CallRoute,
    responses: u32,
    longest_us: u32,
    responded_ms: u64,
}

impl UsualTimes {
    pub(super) fn responded(&mut self, route: CallRoute, took_us: u32, now_ms: u64) {
        if let Some(known) = self.0.iter_mut().find(|known| known.route == route) {
            known.responses = known.responses.saturating_add(1);
            known.longest_us = took_us.max(known.longest_us - known.longest_us / FADING);
            known.responded_ms = now_ms;
            return;
        }

        let new = RouteTime {
            route,
            responses: 1,
            longest_us: took_us,
            responded_ms: now_ms,
        };
        if self.0.len() < ROUTES_MAX {
            self.0.push(new);
        } else if let Some(oldest) = self.0.iter_mut().min_by_key(|known| known.responded_ms) {
            *oldest = new;
        }
    }

    /// Returns whether a call that was cancelled after this wait says nothing against the service.
    pub(super) fn is_usual_wait(&self, route: CallRoute, waited_us: u32, now_ms: u64) -> bool {
        let known = self.0.iter().find(|known| known.route == route);
        let usual_us = known.map(|it| it.longest_us.saturating_mul(2).saturating_add(MARGIN_US));
        if usual_us.is_some_and(|usual_us| waited_us <= usual_us) {
            return true;
        }

        // A route that hardly ever responds, while others do, is taken for a long poll.
        let mut others = self.0.iter().filter(|other| other.route != route);
        known.is_none_or(|known| known.responses < RESPONSES_MIN)
            && others.any(|other| now_ms < other.responded_ms + RESPONDING_MS)
    }
}
