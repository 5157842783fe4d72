//! Injected faults, and the requests that they affect.
//!
//! A fault affects the requests to one server, or all, whose path (or method and path: `PUT
//! /v1/kv`) has a given prefix, until it is healed or used up. Several faults may affect one
//! request: delays add up, and the first fault with its own response replaces the response. Used by
//! `serve`.

use std::sync::Arc;
use std::time::Duration;

use http::Method;

use super::state::State;

/// A fault to inject into requests.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum Fault {
    /// Responds with this status and text; the request has no effect.
    Status(u16, &'static str),
    /// Closes the connection without a response; the request has no effect.
    Close,
    /// Closes the connection in the middle of the response; the request has taken effect.
    Cut,
    /// Does not respond until the fault is healed; then the request is served.
    Hang,
    /// Serves the request after this time.
    Slow(Duration),
    /// Responds to reads without an index and without rows.
    NoIndex,
    /// Blocking queries return immediately.
    Hasty,
    /// There is no leader: stale reads are served and report the missing leader, all other requests
    /// get a 500.
    Leaderless,
    /// Responds to stale reads with the data from when this fault was requested.
    Lag,
}

struct FaultRule {
    server: String,
    path: String,
    fault: Fault,
    // How many more requests it affects; `None` for no limit.
    requests_left: Option<u32>,
    // The state that `Fault::Lag` serves. Empty for the other faults.
    snapshot: Arc<State>,
}

/// Why the faults of a request are looked up.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Lookup {
    /// The request has arrived. It counts towards faults for a number of requests.
    Arrival,
    /// The request has waited, and the faults may have changed meanwhile.
    Recheck,
}

/// The current faults.
#[derive(Default)]
pub(super) struct Faults(Vec<FaultRule>);

/// The faults that affect one request.
#[derive(Default)]
pub(super) struct ActiveFaults {
    pub(super) delay: Duration,
    pub(super) hang: bool,
    /// Blocking queries return immediately.
    pub(super) never_blocks: bool,
    pub(super) leaderless: bool,
    /// The connection is closed in the middle of the response body.
    pub(super) truncates_body: bool,
    /// The fault that replaces the response.
    pub(super) replacement: Option<Fault>,
    /// The earlier state of the registry, from which stale reads are served.
    pub(super) old_state: Option<Arc<State>>,
}

impl Faults {
    pub(super) fn add(
        &mut self,
        server: &str,
        path: &str,
        fault: Fault,
        requests_left: Option<u32>,
        state: &State,
    ) {
        let snapshot = if fault == Fault::Lag {
            Arc::new(state.clone())
        } else {
            Arc::default()
        };
        self.0.push(FaultRule {
            server: server.to_owned(),
            path: path.to_owned(),
            fault,
            requests_left,
            snapshot,
        });
    }

    /// Removes the faults of a server, or all faults if `server` is empty.
    pub(super) fn heal(&mut self, server: &str) {
        self.0
            .retain(|rule| !server.is_empty() && rule.server != server);
    }

    /// Returns the combined effect of the faults that a test has injected for a request to the fake
    /// registry. A rule applies if its server and its path are prefixes of the request's.
    ///
    /// A rule may be limited to a number of requests. [`Lookup::Arrival`] uses up one of them;
    /// [`Lookup::Recheck`], for a request that has been waiting, does not.
    pub(super) fn affecting(
        &mut self,
        server: &str,
        method: &Method,
        path: &str,
        lookup: Lookup,
    ) -> ActiveFaults {
        // The path of a rule may begin with a method, as in `PUT /v1/kv`.
        let request_line = format!("{method} {path}");

        let mut active = ActiveFaults::default();
        for rule in &mut self.0 {
            let matches_path = path.starts_with(&rule.path) || request_line.starts_with(&rule.path);
            let is_used_up = rule.requests_left == Some(0);
            if !server.starts_with(&rule.server) || !matches_path || is_used_up {
                continue;
            }

            if lookup == Lookup::Arrival
                && let Some(requests_left) = &mut rule.requests_left
            {
                *requests_left -= 1;
            }

            // Delays add up. If several rules supply an old state or replace the response, the rule
            // that was injected first wins.
            match rule.fault {
                Fault::Slow(delay) => active.delay += delay,
                Fault::Hang => active.hang = true,
                Fault::Hasty => active.never_blocks = true,
                Fault::Leaderless => active.leaderless = true,
                Fault::Cut => active.truncates_body = true,
                Fault::Lag => {
                    active.old_state = active
                        .old_state
                        .or_else(|| Some(Arc::clone(&rule.snapshot)));
                }
                Fault::Status(..) | Fault::Close | Fault::NoIndex => {
                    active.replacement = active.replacement.or(Some(rule.fault));
                }
            }
        }
        active
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_fault_affects_matching_requests_only() {
        let mut faults = Faults::default();
        let state = State::default();
        faults.add("one", "/v1/kv", Fault::Close, Some(1), &state);
        faults.add("", "/", Fault::Slow(Duration::from_secs(1)), None, &state);
        faults.add("two", "", Fault::Slow(Duration::from_secs(2)), None, &state);
        assert_eq!(
            faults
                .affecting("two:2", &Method::GET, "/v1/kv/a", Lookup::Arrival)
                .delay,
            Duration::from_secs(3),
            "delays add up"
        );
        assert_eq!(
            faults
                .affecting("one:1", &Method::GET, "/v1/kv/a", Lookup::Recheck)
                .replacement,
            Some(Fault::Close),
            "a request that already arrived does not count again"
        );
        assert_eq!(
            faults
                .affecting("one:1", &Method::GET, "/v1/kv/a", Lookup::Arrival)
                .replacement,
            Some(Fault::Close)
        );
        assert_eq!(
            faults
                .affecting("one:1", &Method::GET, "/v1/kv/a", Lookup::Arrival)
                .replacement,
            None,
            "the fault was for one request"
        );
        faults.heal("two");
        assert_eq!(
            faults
                .affecting("two:2", &Method::GET, "/", Lookup::Arrival)
                .delay,
            Duration::from_secs(1)
        );
        faults.heal("");
        assert!(
            faults
                .affecting("two:2", &Method::GET, "/", Lookup::Arrival)
                .delay
                .is_zero()
        );
    }
}
