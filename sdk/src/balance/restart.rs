//! Tells a service whose last instance restarts from one that is down. Calls wait for the first,
//! and fail at once for the second. Pure: the time is that of the snapshots' clock.
//!
//! A restart begins when the last instance that could be called drains. It is over when one can be
//! called again, or when that has become unlikely. A crash, a failing check, maintenance and a
//! plain deregistration begin none, and so a crash loop does not either.

use std::sync::Arc;

use callboard_proto::condition::Phase;

use super::settings::BalancerSettings;
use crate::endpoint::{Endpoint, Health};
use crate::snapshot::{Member, Snapshot};

/// How long a restart can last. The drain alone may take 30 s.
const RESTART_MAX_MS: u64 = 60_000;
/// How long it can last while no instance drains or starts. After that, it was a stop.
const RESTART_GAP_MAX_MS: u64 = 10_000;
/// How long an instance drains by default if nothing holds it up, with a second to spare. Also how
/// long it is left alone after a refusal.
const PLAIN_DRAIN_MS: u64 = 3_000;

/// The last instance of a service, while it drains.
pub(crate) struct DrainingInstance {
    pub(crate) member: Arc<Member>,
    /// Whether the drain lasts longer than usual. It may be waiting for a call.
    pub(crate) is_held_up: bool,
    /// Whether it has lately refused a call.
    pub(crate) has_refused: bool,
}

/// Whether a balancer has an instance to call, or expects one.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) enum Outlook {
    /// It has one, or no snapshot yet.
    #[default]
    Serving,
    Restarting {
        began_ms: u64,
        /// Since when no instance has been draining or starting.
        gap_since_ms: Option<u64>,
        /// When the draining instance last refused a call.
        refused_ms: Option<u64>,
    },
    Down,
}

impl Outlook {
    /// Returns the outlook with a new snapshot, in which the balancer `has_candidates` or not.
    pub(super) fn after(
        self,
        snapshot: &Snapshot,
        settings: &BalancerSettings,
        has_candidates: bool,
    ) -> Self {
        if has_candidates || snapshot.generation() == 0 {
            return Self::Serving;
        }

        let now_ms = snapshot.ejections().clock().exact();
        let mut endpoints = snapshot.members().iter().map(|member| member.endpoint());
        match self {
            Self::Serving => {
                if !endpoints.any(|endpoint| drains(endpoint, settings)) {
                    return Self::Down;
                }
                Self::Restarting {
                    began_ms: now_ms,
                    gap_since_ms: None,
                    refused_ms: None,
                }
            }
            // The filter does not apply, because a new process may get its tag only once it runs.
            Self::Restarting {
                began_ms,
                gap_since_ms,
                refused_ms,
            } if self.is_restarting(now_ms) => {
                let is_under_way = endpoints.any(|endpoint| endpoint.phase != Phase::Running);
                Self::Restarting {
                    began_ms,
                    gap_since_ms: (!is_under_way).then(|| gap_since_ms.unwrap_or(now_ms)),
                    refused_ms,
                }
            }
            Self::Restarting { .. } | Self::Down => Self::Down,
        }
    }

    pub(super) fn is_restarting(self, now_ms: u64) -> bool {
        let Self::Restarting {
            began_ms,
            gap_since_ms,
            ..
        } = self
        else {
            return false;
        };
        now_ms < began_ms + RESTART_MAX_MS
            && gap_since_ms.is_none_or(|since_ms| now_ms < since_ms + RESTART_GAP_MAX_MS)
    }

    /// Returns the instance that drains, or any one of several.
    pub(super) fn draining(
        self,
        snapshot: &Snapshot,
        settings: &BalancerSettings,
    ) -> Option<DrainingInstance> {
        let Self::Restarting {
            began_ms,
            refused_ms,
            ..
        } = self
        else {
            return None;
        };

        let members = snapshot.members().iter();
        let callable = members.filter(|member| {
            let endpoint = member.endpoint();
            drains(endpoint, settings) && !endpoint.is_in_maintenance && endpoint.weight() > 0
        });
        let member = Arc::clone(fastrand::choice(callable.collect::<Vec<_>>())?);

        let now_ms = snapshot.ejections().clock().exact();
        Some(DrainingInstance {
            member,
            is_held_up: now_ms >= began_ms + PLAIN_DRAIN_MS,
            has_refused: refused_ms.is_some_and(|at_ms| now_ms < at_ms + PLAIN_DRAIN_MS),
        })
    }

    pub(super) fn note_refusal(&mut self, now_ms: u64) {
        if let Self::Restarting { refused_ms, .. } = self {
            *refused_ms = Some(now_ms);
        }
    }
}

/// Returns whether an endpoint drains, and would otherwise be selected.
fn drains(endpoint: &Endpoint, settings: &BalancerSettings) -> bool {
    let filter = settings.only.as_ref();
    endpoint.phase == Phase::Draining
        && filter.is_none_or(|filter| filter.meets(&endpoint.clone().with_health(Health::Passing)))
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::super::tests::{row, snapshot};
    use super::super::{Balancer, EndpointFilter};
    use super::*;

    fn critical(endpoint: Endpoint, phase: Phase) -> Endpoint {
        let mut endpoint = endpoint.with_health(Health::Critical);
        endpoint.phase = phase;
        endpoint
    }

    /// Lists the rows of each step for its seconds, and returns whether calls wait at its end.
    fn waits(settings: BalancerSettings, steps: &[(&[Endpoint], u64)]) -> Vec<bool> {
        let (clock, first) = snapshot(steps[0].0.to_vec());
        let balancer = Balancer::with_seed(settings, first, 1);
        let steps = steps.iter().map(|(rows, seconds)| {
            balancer.publish(Arc::new(balancer.snapshot().next(rows.to_vec(), 2)));
            clock.advance(Duration::from_secs(*seconds));
            balancer.is_restarting()
        });
        steps.collect()
    }

    #[test]
    fn calls_wait_from_the_drain_of_the_last_instance_until_one_serves() {
        let [draining, starting] =
            [Phase::Draining, Phase::Starting].map(|it| [critical(row(0), it)]);
        let restart: [(&[Endpoint], u64); 5] = [
            (&[row(0)], 1),
            (&draining, 25),
            (&[], 9),
            (&starting, 20),
            (&[row(0)], 0),
        ];
        assert_eq!(
            waits(BalancerSettings::default(), &restart),
            [false, true, true, true, false]
        );
    }

    #[test]
    fn a_stop_and_a_start_that_never_ends_hold_calls_for_a_bounded_time() {
        let [draining, starting] =
            [Phase::Draining, Phase::Starting].map(|it| [critical(row(0), it)]);
        let stop: [(&[Endpoint], u64); 4] = [(&draining, 1), (&[], 6), (&[], 4), (&starting, 0)];
        assert_eq!(
            waits(BalancerSettings::default(), &stop),
            [true, true, false, false]
        );

        let stuck: [(&[Endpoint], u64); 4] = [
            (&draining, 1),
            (&starting, 59),
            (&draining, 1),
            (&starting, 1),
        ];
        assert_eq!(
            waits(BalancerSettings::default(), &stuck),
            [true, false, false, false]
        );
    }

    #[test]
    fn a_service_that_is_down_holds_no_call() {
        let [failed, starting] = [Phase::Running, Phase::Starting].map(|it| [critical(row(0), it)]);
        for down in [&failed[..], &starting, &[]] {
            let steps = [(&[row(0)][..], 1), (down, 0), (&starting, 0)];
            assert_eq!(waits(BalancerSettings::default(), &steps), [false; 3]);
        }
    }

    #[test]
    fn only_the_drain_of_a_selected_instance_is_a_restart() {
        let settings = BalancerSettings::default().narrowed(EndpointFilter::tag("primary"));
        let primary = row(0).tagged(vec!["primary".to_owned()]);
        let serving = [primary.clone(), row(1)];

        let restarts = [critical(primary.clone(), Phase::Draining), row(1)];
        let steps = [(&serving[..], 0), (&restarts, 0)];
        assert_eq!(waits(settings.clone(), &steps), [false, true]);

        let fails = [
            critical(primary, Phase::Running),
            critical(row(1), Phase::Draining),
        ];
        assert_eq!(
            waits(settings, &[(&serving, 0), (&fails, 0)]),
            [false, false]
        );
    }
}
