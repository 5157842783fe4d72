//! Slow start: how likely a new endpoint is accepted, by the time since it started.
//!
//! The curve is Envoy's (`slow_start_config`): `max(min, (t / window) ^ (1 / aggression))`, applied
//! not to a weight but as the chance that a pick accepts the endpoint, so that it holds for every
//! policy. For a call with a key the chance is drawn from the hash of key and endpoint: all clients
//! agree, and keys only ever move to the new endpoint. Where all endpoints are new, chances are
//! relative to that of the oldest.
//!
//! Start times come from the servers' clocks. One that is a little in the future counts from when this
//! client first saw the endpoint. One that is far in it says nothing, so the endpoint counts as old.
//! Pure; built with a picker, asked by `filter`.

use std::collections::HashMap;
use std::time::Duration;

use callboard_proto::clock::is_wrong;

use super::endpoint_set::EndpointSet;
use super::hash;
use crate::endpoint::{Clock, EndpointKey};

/// Holds the settings of slow start.
#[derive(Clone, Debug, PartialEq)]
pub struct SlowStart {
    /// How long after its start an endpoint gets its full share.
    pub window: Duration,
    /// The shape of the curve: 1 is linear, higher values rise faster at first, lower ones more
    /// slowly.
    pub aggression: f64,
    /// The share at the beginning, in percent.
    pub share_min: u32,
}

impl Default for SlowStart {
    fn default() -> Self {
        Self {
            window: Duration::from_secs(30),
            aggression: 1.0,
            share_min: 10,
        }
    }
}

impl SlowStart {
    /// Returns the share of its usual calls, in 0..=1, that an endpoint gets `age_ms` milliseconds
    /// after its start.
    #[must_use]
    pub fn share(&self, age_ms: u64) -> f64 {
        let window_ms = self.window.as_millis() as f64;
        if age_ms as f64 >= window_ms {
            return 1.0;
        }

        let progress = age_ms as f64 / window_ms;
        // A straight line needs no power.
        let share = if self.aggression == 1.0 {
            progress
        } else {
            progress.powf(1.0 / self.aggression.max(0.01))
        };

        let share_min = f64::from(self.share_min.min(100)) / 100.0;
        share.clamp(share_min, 1.0)
    }
}

/// An endpoint in slow start.
#[derive(Clone, Copy, Debug)]
struct NewEndpoint {
    position: u32,
    key: EndpointKey,
    /// Equal for all clients.
    identity_hash: u64,
    /// When its process started, in seconds since 1970 on the server's clock.
    started_s: u64,
    /// When its slow start began, on the service's clock; may precede the start of that clock.
    began_ms: i64,
}

/// Holds the endpoints of one set that are in slow start.
#[derive(Clone, Debug)]
pub(super) struct SlowStartState {
    rule: SlowStart,
    /// The endpoints in slow start, sorted by position.
    endpoints: Box<[NewEndpoint]>,
    /// When the oldest endpoint began, if all endpoints are in slow start.
    oldest_began_ms: Option<i64>,
    /// When the last slow start ends.
    ends_ms: u64,
    /// How often the policy considers an idle endpoint, relative to its share.
    offers: f64,
}

impl SlowStartState {
    /// Finds the endpoints in slow start; `None` when there is none. `offers` is how often the
    /// policy considers an idle endpoint, relative to its share, and `before` are the states of
    /// the previous pickers.
    pub(super) fn build(
        rule: &SlowStart,
        offers: f64,
        set: &EndpointSet,
        before: &[&Self],
    ) -> Option<Self> {
        let window_ms = rule.window.as_millis() as i64;
        let mut endpoints = new_endpoints(set, window_ms, before);
        endpoints.sort_unstable_by_key(|endpoint| endpoint.position);

        // Picks see the end of the last slow start on the coarse clock.
        let youngest_began_ms = endpoints.iter().map(|endpoint| endpoint.began_ms).max()?;
        let ends_ms = (youngest_began_ms + window_ms).max(0) as u64;
        set.snapshot().ejections().clock().keep_until(ends_ms);

        // Without an old endpoint to take the calls, the oldest new one gets its full share.
        let are_all_new = endpoints.len() == set.len() as usize;
        let oldest_began_ms = if are_all_new {
            endpoints.iter().map(|endpoint| endpoint.began_ms).min()
        } else {
            None
        };

        Some(Self {
            rule: rule.clone(),
            endpoints: endpoints.into(),
            oldest_began_ms,
            ends_ms,
            offers,
        })
    }

    /// Reports whether an endpoint is still in slow start.
    #[inline]
    pub(super) fn is_active(&self, clock: &Clock) -> bool {
        clock.coarse() < self.ends_ms
    }

    /// Reports whether a call may go to a position; `salt` is the call's hash or a random word.
    pub(super) fn accepts(&self, position: usize, salt: u64, now_ms: u64) -> bool {
        let found = self
            .endpoints
            .binary_search_by_key(&position, |endpoint| endpoint.position as usize);
        let Ok(index) = found else {
            return true;
        };
        let endpoint = &self.endpoints[index];

        let share = self.share_since(endpoint.began_ms, now_ms);
        let full_share = match self.oldest_began_ms {
            Some(began_ms) => self.share_since(began_ms, now_ms),
            None => 1.0,
        };
        if share >= full_share {
            return true;
        }

        // A key always draws the same number for an endpoint, so it stays while the chance rises.
        let chance = share / full_share / self.offers;
        let draw = (hash::mix(salt ^ endpoint.identity_hash) >> 32) as u32;
        f64::from(draw) < chance * (1u64 << 32) as f64
    }

    fn share_since(&self, began_ms: i64, now_ms: u64) -> f64 {
        let age_ms = (now_ms as i64 - began_ms).max(0);
        self.rule.share(age_ms as u64)
    }
}

/// Returns the endpoints of `set` that are in slow start, because they started less than
/// `window_ms` ago. `previous` has the slow starts of the pickers that are being replaced.
///
/// The registry lists a start as wall-clock time (`started_s`). It is converted to this process's
/// monotonic clock (`began_ms`).
fn new_endpoints(
    set: &EndpointSet,
    window_ms: i64,
    previous: &[&SlowStartState],
) -> Vec<NewEndpoint> {
    let clock = set.snapshot().ejections().clock();
    let now_ms = clock.exact() as i64;
    let wall_ms = clock.wall() as i64;
    let earlier: HashMap<EndpointKey, &NewEndpoint> = previous
        .iter()
        .flat_map(|state| &state.endpoints)
        .map(|endpoint| (endpoint.key, endpoint))
        .collect();

    let mut endpoints = Vec::new();
    for (position, _) in set.weighted() {
        let Some(member) = set.snapshot().member(position as usize) else {
            continue;
        };
        // An endpoint without a start time counts as old.
        let Some(started_s) = member.endpoint().started() else {
            continue;
        };

        let key = member.stats().key();
        let began_ms = match earlier.get(&key) {
            // Keep the start computed earlier, so that steps of the wall clock have no effect.
            Some(earlier) if earlier.started_s == started_s => earlier.began_ms,
            _ => {
                // Counting a wrong clock's start as now would repeat the slow start at every update.
                let age_ms = wall_ms - (started_s as i64).saturating_mul(1000);
                if age_ms < 0 && is_wrong(age_ms / 1000) {
                    continue;
                }
                now_ms - age_ms.max(0)
            }
        };

        if now_ms - began_ms < window_ms {
            let (id, node) = member.endpoint().identity();
            endpoints.push(NewEndpoint {
                position,
                key,
                identity_hash: hash::identity(id, node),
                started_s,
                began_ms,
            });
        }
    }
    endpoints
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use proptest::prelude::*;

    use super::*;
    use crate::endpoint::{Ejection, Endpoint};
    use crate::snapshot::Snapshot;

    const EPOCH: u64 = Clock::MANUAL_EPOCH;

    fn set(clock: &Clock, started: &[u64]) -> EndpointSet {
        let rows = started.iter().enumerate().map(|(n, started)| {
            Endpoint::new(&format!("web-{n}"), &format!("10.0.0.{n}"), 80).started_at(*started)
        });
        EndpointSet::whole(Arc::new(
            Snapshot::empty_with("web", Ejection::default(), clock.clone()).next(rows, 1),
        ))
    }

    fn accepted(state: &SlowStartState, position: usize, now: u64) -> f64 {
        (0..10_000u64)
            .filter(|n| state.accepts(position, hash::mix(*n), now))
            .count() as f64
            / 10_000.0
    }

    #[test]
    fn the_share_rises_from_its_least_to_all() {
        let line = SlowStart::default();
        assert_eq!(
            [0, 1500, 15_000, 30_000].map(|age| line.share(age)),
            [0.1, 0.1, 0.5, 1.0]
        );
        let steep = SlowStart {
            aggression: 2.0,
            ..line
        };
        assert!((steep.share(7500) - 0.5).abs() < 1e-9);
    }

    #[test]
    fn a_new_endpoint_is_accepted_more_and_more() {
        let clock = Clock::manual();
        let set = set(&clock, &[EPOCH - 1000, EPOCH - 15]);
        let state = SlowStartState::build(&SlowStart::default(), 1.0, &set, &[]).unwrap();
        assert!((accepted(&state, 1, clock.coarse()) - 0.5).abs() < 0.02);
        assert_eq!(accepted(&state, 0, clock.coarse()), 1.0);
        clock.advance(Duration::from_secs(14));
        assert!(state.is_active(&clock) && accepted(&state, 1, clock.coarse()) > 0.9);
        clock.advance(Duration::from_secs(1));
        assert!(!state.is_active(&clock));
        assert!(SlowStartState::build(&SlowStart::default(), 1.0, &set, &[&state]).is_none());
    }

    #[test]
    fn where_all_endpoints_are_new_none_is_held_back() {
        let clock = Clock::manual();
        let all = set(&clock, &[EPOCH, EPOCH, EPOCH]);
        let state = SlowStartState::build(&SlowStart::default(), 1.0, &all, &[]).unwrap();
        assert!((0..3).all(|position| accepted(&state, position, clock.coarse()) == 1.0));
        let one_older = set(&clock, &[EPOCH - 15, EPOCH - 6]);
        let state = SlowStartState::build(&SlowStart::default(), 1.0, &one_older, &[]).unwrap();
        assert!(
            (accepted(&state, 1, clock.coarse()) - 0.4).abs() < 0.02,
            "0.2 beside 0.5"
        );
    }

    #[test]
    fn a_start_that_a_wrong_clock_has_put_in_the_future_holds_no_call_back() {
        let set = set(&Clock::manual(), &[EPOCH - 1000, EPOCH + 86_400]);
        assert!(SlowStartState::build(&SlowStart::default(), 1.0, &set, &[]).is_none());
    }

    #[test]
    fn a_server_whose_clock_is_ahead_starts_when_it_is_first_seen() {
        let clock = Clock::manual();
        let set = set(&clock, &[EPOCH - 1000, EPOCH + 20]);
        let first = SlowStartState::build(&SlowStart::default(), 1.0, &set, &[]).unwrap();
        clock.advance(Duration::from_secs(15));
        let again = SlowStartState::build(&SlowStart::default(), 1.0, &set, &[&first]).unwrap();
        assert!(
            (accepted(&again, 1, clock.coarse()) - 0.5).abs() < 0.02,
            "an update does not start it again"
        );
        clock.advance(Duration::from_secs(15));
        assert!(SlowStartState::build(&SlowStart::default(), 1.0, &set, &[&again]).is_none());
    }

    proptest! {
        /// A key that was accepted once stays accepted while the share rises.
        #[test]
        fn keys_only_move_to_a_new_endpoint(key: u64, aggression in 0.2f64..5.0, share_min in 0u32..=100, steps in proptest::collection::vec(1u64..4000, 1..20)) {
            let clock = Clock::manual();
            let set = set(&clock, &[EPOCH - 1000, EPOCH]);
            let rule = SlowStart { aggression, share_min, ..SlowStart::default() };
            let state = SlowStartState::build(&rule, 1.0, &set, &[]).unwrap();
            let mut before = false;
            for step in steps {
                clock.advance(Duration::from_millis(step));
                let accepted = state.accepts(1, key, clock.coarse());
                prop_assert!(accepted || !before);
                before = accepted;
            }
        }
    }
}
