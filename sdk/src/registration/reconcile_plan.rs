//! Decides the next step of a registration, and what a response means for it. Pure, without a
//! socket or a clock.
//!
//! The instance is registered until that is confirmed. From then on heartbeats follow at a third of
//! the TTL with 10 % jitter, and immediately when the status changes, and the registration is
//! compared periodically. A heartbeat that gets a 404 means that the registry lost the instance: it
//! is registered again immediately. After any other failure the whole registration is sent again,
//! since the server may have lost it too; the wait grows, up to half the heartbeat interval. A
//! heartbeat over a new connection may have reached a server with older data, so the registration
//! is compared immediately. There is no limit of attempts.

use std::time::Duration;

use tokio::time::Instant;

use crate::retry::Backoff;

/// Minimum interval between two comparisons, however often the watch shows a difference.
const AUDIT_EVERY_MIN: Duration = Duration::from_secs(1);

/// Settings of a [`ReconcilePlan`].
#[derive(Debug, Clone, Copy)]
pub(crate) struct PlanSettings {
    /// The TTL of the heartbeat check; none without heartbeats.
    pub ttl: Option<Duration>,
    /// How often the registration is compared.
    pub audit_every: Duration,
    /// The wait between attempts after failures.
    pub backoff: Backoff,
}

/// The next action of a registration.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Act {
    /// Send the whole registration.
    Register,
    /// Send a heartbeat.
    Beat,
    /// Compare the registry's data with the registration.
    Audit,
    /// Nothing until this time, or until the status changes.
    Rest(Instant),
}

/// The result of an [`Act`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum ActResult {
    /// The registration is correct.
    Done,
    /// The registry does not know the instance, or has other data.
    Missing,
    /// Unknown, because the request failed.
    Failed,
}

/// The state of one registration, and when each act is due.
#[derive(Debug)]
pub(crate) struct ReconcilePlan {
    settings: PlanSettings,
    registered: bool,
    // Whether a heartbeat was accepted since the registration. If none ever is, registering again
    // immediately would loop.
    has_heartbeat: bool,
    failures: u32,
    // Whether the registry has to hear of a change before the next heartbeat is due.
    has_unsent_change: bool,
    register_at: Instant,
    beat_at: Instant,
    audit_at: Instant,
    // When the registration was last compared or sent.
    audited: Option<Instant>,
    // Whether the last heartbeat used a new connection.
    used_new_connection: bool,
}

impl ReconcilePlan {
    /// Builds a plan that begins with a registration.
    #[must_use]
    pub(crate) fn new(settings: PlanSettings, now: Instant) -> Self {
        Self {
            settings,
            registered: false,
            has_heartbeat: false,
            failures: 0,
            has_unsent_change: false,
            register_at: now,
            beat_at: now,
            audit_at: now,
            audited: None,
            used_new_connection: false,
        }
    }

    /// Returns whether the registry is believed to have the instance.
    #[must_use]
    pub(crate) fn is_registered(&self) -> bool {
        self.registered
    }

    /// Records a change of the status, which makes a heartbeat due immediately.
    pub(crate) fn request_heartbeat(&mut self) {
        self.has_unsent_change = true;
    }

    /// Records that a presence was opened or has ended. Either way the registry has to hear of the
    /// instance now: a server that has just returned waits only briefly.
    pub(super) fn presence_changed(&mut self, now: Instant) {
        self.has_unsent_change = true;
        self.register_at = now;
    }

    /// Records that the registry may publish wrong data. The registration is compared within a
    /// second.
    pub(crate) fn request_audit(&mut self, now: Instant) {
        let soon = self
            .audited
            .map_or(now, |then| now.max(then + AUDIT_EVERY_MIN));
        self.audit_at = self.audit_at.min(soon);
    }

    /// Records whether a heartbeat used a new connection, and returns whether the registration must
    /// be compared for that reason: a control node that restarted with an older copy of its
    /// data knows the check, but may publish another address. Where every heartbeat uses a new
    /// connection this is no indication, and the periodic comparison remains.
    pub(crate) fn audit_if_reconnected(&mut self, fresh: bool, now: Instant) -> bool {
        let has_reconnected = fresh && !self.used_new_connection;
        self.used_new_connection = fresh;
        if has_reconnected {
            self.request_audit(now);
        }
        has_reconnected
    }

    /// Returns what is due.
    #[must_use]
    pub(crate) fn next(&self, now: Instant) -> Act {
        if !self.registered {
            return if now >= self.register_at {
                Act::Register
            } else {
                Act::Rest(self.register_at)
            };
        }

        // A heartbeat comes before a comparison, because the TTL is running.
        let has_heartbeats = self.settings.ttl.is_some();
        if has_heartbeats && (self.has_unsent_change || now >= self.beat_at) {
            Act::Beat
        } else if now >= self.audit_at {
            Act::Audit
        } else if has_heartbeats {
            Act::Rest(self.beat_at.min(self.audit_at))
        } else {
            Act::Rest(self.audit_at)
        }
    }

    /// Records that an act begins, which carries the current status.
    pub(crate) fn begin(&mut self) {
        self.has_unsent_change = false;
    }

    /// Records the result of a registration, a heartbeat or an audit (a comparison with the
    /// registry's copy), and schedules what is due next. `random` is any random number, for jitter.
    ///
    /// | Act | `Done` | `Missing` | `Failed` |
    /// | --- | --- | --- | --- |
    /// | `Register` | schedule heartbeat and audit | back off | back off |
    /// | `Beat` | schedule heartbeat | register now (1) | back off |
    /// | `Audit` | schedule audit | register now | schedule audit (2) |
    ///
    /// To back off is to register again after a pause that grows with each failure.
    ///
    /// 1. Back off if no heartbeat has succeeded since the registration. Otherwise registrations
    ///    and heartbeats could alternate without a pause.
    /// 2. Back off if the service sends no heartbeats. If it does, the next one detects a problem.
    pub(crate) fn record_result(&mut self, act: Act, result: ActResult, now: Instant, random: u32) {
        if matches!(act, Act::Register | Act::Audit) {
            self.audited = Some(now);
        }

        match (act, result) {
            (Act::Rest(_), _) => {}

            // Only a successful heartbeat resets `failures`. So the backoff keeps growing if
            // registrations succeed but heartbeats do not.
            (Act::Register, ActResult::Done) => {
                self.registered = true;
                self.has_heartbeat = false;
                self.beat_at = now + self.beat_after(random);
                self.audit_at = now + self.settings.audit_every;
            }
            (Act::Beat, ActResult::Done) => {
                self.has_heartbeat = true;
                self.failures = 0;
                self.beat_at = now + self.beat_after(random);
            }
            (Act::Audit, ActResult::Done) => self.audit_at = now + self.settings.audit_every,

            // The registry has lost or changed the instance.
            (Act::Beat, ActResult::Missing) if self.has_heartbeat => self.register_again_at(now),
            (Act::Audit, ActResult::Missing) => self.register_again_at(now),

            (Act::Audit, ActResult::Failed) if self.settings.ttl.is_some() => {
                self.audit_at = now + self.settings.audit_every;
            }

            // A server that fails may have lost the instance too. So the whole registration is sent
            // again, whichever act has failed.
            (Act::Register | Act::Beat | Act::Audit, ActResult::Failed | ActResult::Missing) => {
                self.failures = self.failures.saturating_add(1);
                self.register_again_at(now + self.backoff().delay(self.failures, random));
            }
        }
    }

    fn register_again_at(&mut self, at: Instant) {
        self.registered = false;
        self.register_at = at;
    }

    /// A registration costs the registry little more than a heartbeat, so it is tried at least
    /// twice as often. With the time of a failed connection before it, the registry has the
    /// instance back within one heartbeat interval.
    fn backoff(&self) -> Backoff {
        let Backoff { base, max } = self.settings.backoff;
        let max = self.settings.ttl.map_or(max, |ttl| max.min(ttl / 6));
        Backoff {
            base: base.min(max),
            max,
        }
    }

    /// A third of the TTL, with 10 % jitter.
    fn beat_after(&self, random: u32) -> Duration {
        let third = self.settings.ttl.unwrap_or_default() / 3;
        third.mul_f64(0.9 + 0.2 * f64::from(random) / f64::from(u32::MAX))
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    const TTL: Duration = Duration::from_secs(9);

    fn plan(ttl: Option<Duration>) -> (ReconcilePlan, Instant) {
        let now = Instant::now();
        let settings = PlanSettings {
            ttl,
            audit_every: Duration::from_secs(30),
            backoff: Backoff::default(),
        };
        (ReconcilePlan::new(settings, now), now)
    }

    fn seconds(from: Instant, act: Act) -> f64 {
        let Act::Rest(until) = act else {
            panic!("{act:?} is not a rest")
        };
        (until - from).as_secs_f64()
    }

    #[test]
    fn heartbeats_follow_at_a_third_of_the_ttl() {
        let (mut plan, now) = plan(Some(TTL));
        assert_eq!(plan.next(now), Act::Register);
        plan.record_result(Act::Register, ActResult::Done, now, 0);
        assert!((seconds(now, plan.next(now)) - 2.7).abs() < 0.001);
        let then = now + Duration::from_secs(3);
        assert_eq!(plan.next(then), Act::Beat);
        plan.record_result(Act::Beat, ActResult::Done, then, u32::MAX);
        assert!((seconds(then, plan.next(then)) - 3.3).abs() < 0.001);
    }

    #[test]
    fn a_changed_status_is_sent_at_once() {
        let (mut plan, now) = plan(Some(TTL));
        plan.record_result(Act::Register, ActResult::Done, now, 0);
        plan.request_heartbeat();
        assert_eq!(plan.next(now), Act::Beat);
        plan.begin();
        plan.record_result(Act::Beat, ActResult::Done, now, 0);
        assert!(matches!(plan.next(now), Act::Rest(_)));
    }

    #[test]
    fn a_lost_instance_is_registered_at_once_and_a_failure_waits() {
        let (mut plan, now) = plan(Some(TTL));
        plan.record_result(Act::Register, ActResult::Done, now, 0);
        plan.record_result(Act::Beat, ActResult::Done, now, 0);
        plan.record_result(Act::Beat, ActResult::Missing, now, 0);
        assert_eq!(plan.next(now), Act::Register);
        plan.record_result(Act::Register, ActResult::Failed, now, 0);
        assert!((seconds(now, plan.next(now)) - 0.1).abs() < 0.001);
        plan.record_result(Act::Register, ActResult::Failed, now, 0);
        assert!((seconds(now, plan.next(now)) - 0.2).abs() < 0.001);
        plan.record_result(Act::Register, ActResult::Done, now, 0);
        plan.record_result(Act::Beat, ActResult::Failed, now, 0);
        assert!(!plan.is_registered());
    }

    #[test]
    fn the_registration_is_compared_periodically() {
        let (mut plan, now) = plan(None);
        plan.record_result(Act::Register, ActResult::Done, now, 0);
        let then = now + Duration::from_secs(30);
        assert_eq!(plan.next(then), Act::Audit);
        plan.record_result(Act::Audit, ActResult::Done, then, 0);
        assert!((seconds(then, plan.next(then)) - 30.0).abs() < 0.001);
        plan.record_result(Act::Audit, ActResult::Missing, then, 0);
        assert_eq!(plan.next(then), Act::Register);
    }

    #[test]
    fn a_possible_difference_is_compared_soon_but_not_too_often() {
        let (mut plan, now) = plan(Some(TTL));
        plan.record_result(Act::Register, ActResult::Done, now, 0);
        plan.request_audit(now);
        assert!(
            (seconds(now, plan.next(now)) - 1.0).abs() < 0.001,
            "the registration was just sent"
        );
        let then = now + Duration::from_secs(2);
        plan.request_audit(then);
        assert_eq!(plan.next(then), Act::Audit);
        plan.record_result(Act::Audit, ActResult::Done, then, 0);
        plan.request_audit(then);
        assert!(
            (seconds(then, plan.next(then)) - 0.7).abs() < 0.001,
            "the next heartbeat comes first"
        );
        assert_eq!(
            plan.next(then + Duration::from_millis(600)),
            plan.next(then)
        );
    }

    #[test]
    fn a_new_connection_triggers_a_comparison_unless_every_heartbeat_has_one() {
        let (mut plan, mut now) = plan(Some(TTL));
        plan.record_result(Act::Register, ActResult::Done, now, 0);
        let mut beat = |plan: &mut ReconcilePlan, fresh| {
            now += Duration::from_secs(3);
            plan.record_result(Act::Beat, ActResult::Done, now, 0);
            let doubtful = plan.audit_if_reconnected(fresh, now);
            assert_eq!(plan.next(now) == Act::Audit, doubtful);
            if doubtful {
                plan.record_result(Act::Audit, ActResult::Done, now, 0);
            }
            doubtful
        };
        assert!(!beat(&mut plan, false), "the connection is reused");
        assert!(beat(&mut plan, true), "another server may have responded");
        assert!(
            !beat(&mut plan, true) && !beat(&mut plan, true),
            "the server closes each connection"
        );
        assert!(!beat(&mut plan, false));
        assert!(beat(&mut plan, true));
    }

    proptest! {
        /// Whatever the responses, the next act is due in bounded time, and successful heartbeats
        /// are never further apart than half the TTL.
        #[test]
        fn the_plan_never_gives_up(answers in proptest::collection::vec((0u8..3, any::<u32>()), 1..80)) {
            let (mut plan, mut now) = plan(Some(TTL));
            for (answer, random) in answers {
                if let Act::Rest(until) = plan.next(now) {
                    prop_assert!(until > now && until - now <= TTL.mul_f64(1.1 / 3.0));
                    now = until;
                }
                let act = plan.next(now);
                prop_assert!(!matches!(act, Act::Rest(_)), "after a rest an act is due");
                plan.begin();
                let told = [ActResult::Done, ActResult::Missing, ActResult::Failed][usize::from(answer)];
                plan.record_result(act, told, now, random);
                if act == Act::Beat && told == ActResult::Done {
                    prop_assert!(seconds(now, plan.next(now)) <= TTL.as_secs_f64() / 2.0);
                }
            }
        }
    }
}
