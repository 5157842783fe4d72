//! The state that the guard, the checks and the reconciler of a registration share: the health of
//! the instance, and the progress of the registration.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use callboard_proto::CheckStatus;
use callboard_proto::check::STARTING;
use callboard_proto::condition::{self, Cause, Condition};
use callboard_proto::definition::Figures;
use callboard_proto::text_facts::{CRASHED_OUTPUT, DRAINING_OUTPUT, RUNTIME_STUCK};
use parking_lot::Mutex;
use tokio::sync::{Notify, watch};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use super::attributes::DesiredAttributes;
use super::finding::Finding;
use super::in_flight::InFlight;
use super::in_process_check::InProcessCheck;
use super::service::Service;
use super::service_quality;
use crate::error::Error;

/// The phase of a registration.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Phase {
    /// Being registered: not confirmed yet, or lost by the registry.
    Registering,
    /// Confirmed.
    Registered,
    /// The registry refuses it (4xx). Tried again at growing intervals.
    Refused,
    /// Deregistered, or handed over to another process.
    Gone,
    /// The process ended the registration but could not deregister. The instance becomes critical
    /// when its heartbeats stop.
    Abandoned,
}

/// The state of a registration.
#[derive(Debug, Clone)]
#[non_exhaustive]
pub struct RegistrationState {
    /// The phase.
    pub phase: Phase,
    /// How often the registration was confirmed. More than once means that the registry lost it in
    /// between.
    pub registrations: u64,
    /// How many heartbeats were confirmed.
    pub beats: u64,
    /// The status that was confirmed last.
    pub status: Option<CheckStatus>,
    /// The last failure, until a request succeeds.
    pub error: Option<Arc<Error>>,
}

impl RegistrationState {
    pub(super) fn new(phase: Phase) -> Self {
        Self {
            phase,
            registrations: 0,
            beats: 0,
            status: None,
            error: None,
        }
    }
}

pub(crate) struct SharedState {
    instance: String,
    // The replacement IDs, each chosen because another process had the previous one.
    renamed: [OnceLock<String>; 2],
    health: Mutex<Health>,
    pub(super) attributes: DesiredAttributes,
    /// Wakes the reconciler.
    pub(super) wake: Notify,
    /// The state that the reconciler publishes to the guard.
    pub(super) published: watch::Sender<RegistrationState>,
    pub(super) in_flight: InFlight,
    // The largest number while nothing was measured.
    lag_us: AtomicU64,
    handed_over: AtomicBool,
    /// Cancelled when the registry has confirmed the drain. A confirmed critical status does not
    /// prove that: it may be an earlier one, with a passing heartbeat still on its way.
    pub(super) drain_confirmed: CancellationToken,
}

/// Everything from which the status of the instance is derived.
struct Health {
    // The status and output that the application reports.
    reported: Finding,
    checks: Vec<CheckState>,
    draining: bool,
    has_crashed: bool,
    // Whether the status has been critical from the beginning.
    is_starting: bool,
    // Since when the application's runtime has been stuck.
    stuck: Option<Instant>,
    has_runtime_ended: bool,
    figures: Option<Figures>,
}

/// The last result of a check in this process.
struct CheckState {
    name: String,
    status: CheckStatus,
    // There is no output before the first run: the registry writes the first one at once, and
    // delays later ones with the same status by minutes.
    output: Option<String>,
    cause: Cause,
}

impl CheckState {
    fn before_first_run(check: &InProcessCheck) -> Self {
        Self {
            name: check.name().to_owned(),
            status: check.initial_status(),
            output: None,
            cause: Cause::Other,
        }
    }
}

impl SharedState {
    pub(super) fn new(service: &Service, checks: &[InProcessCheck]) -> Self {
        Self {
            instance: service.instance_id().to_owned(),
            renamed: Default::default(),
            health: Mutex::new(Health {
                reported: Finding::of_output(service.status, service.output.clone()),
                checks: checks.iter().map(CheckState::before_first_run).collect(),
                draining: false,
                has_crashed: false,
                is_starting: true,
                stuck: None,
                has_runtime_ended: false,
                figures: None,
            }),
            attributes: DesiredAttributes::of(&service.request),
            wake: Notify::new(),
            published: watch::Sender::new(RegistrationState::new(Phase::Registering)),
            in_flight: service.in_flight.clone(),
            lag_us: AtomicU64::new(u64::MAX),
            handed_over: AtomicBool::new(false),
            drain_confirmed: CancellationToken::new(),
        }
    }

    /// Returns the ID of the instance.
    pub(super) fn instance(&self) -> &str {
        self.renamed
            .iter()
            .rev()
            .find_map(OnceLock::get)
            .unwrap_or(&self.instance)
    }

    /// Sets another ID; returns false if the maximum number of renames is reached.
    pub(super) fn rename(&self, id: &str) -> bool {
        // Earlier IDs are kept, because `instance` has handed out references to them.
        for slot in &self.renamed {
            if slot.set(id.to_owned()).is_ok() {
                return true;
            }
        }
        false
    }

    /// Changes the state that the guard shows, and wakes the tasks that wait for it.
    pub(super) fn publish(&self, change: impl FnOnce(&mut RegistrationState)) {
        self.published.send_modify(change);
    }

    /// Changes the health, and wakes the reconciler if the status changes, a failure gets its first
    /// output, or its phase or cause changes.
    fn update(&self, change: impl FnOnce(&mut Health)) {
        let mut health = self.health.lock();
        let old = health.status();
        health.is_starting &= old.status == CheckStatus::Critical;
        change(&mut health);
        let new = health.status();
        drop(health);

        let explains_failure =
            new.status != CheckStatus::Passing && old.output.is_empty() && !new.output.is_empty();
        if new.status != old.status || explains_failure || new.condition != old.condition {
            self.wake.notify_one();
        }
    }

    pub(super) fn set_reported(&self, status: CheckStatus, output: String) {
        self.update(|health| health.reported = Finding::of_output(status, output));
    }

    pub(super) fn set_check(&self, position: usize, finding: Finding) {
        self.update(|health| {
            if let Some(check) = health.checks.get_mut(position) {
                check.status = finding.status;
                check.output = Some(finding.output);
                check.cause = finding.condition.cause;
            }
        });
    }

    pub(super) fn set_stuck(&self, since: Option<Instant>) {
        self.update(|health| health.stuck = since);
    }

    pub(super) fn set_runtime_ended(&self) {
        self.update(|health| health.has_runtime_ended = true);
    }

    pub(super) fn set_lag(&self, lag: Duration) {
        let lag_us = u64::try_from(lag.as_micros()).unwrap_or(u64::MAX - 1);
        self.lag_us.store(lag_us, Relaxed);
    }

    pub(super) fn lag(&self) -> Option<Duration> {
        let lag_us = self.lag_us.load(Relaxed);
        (lag_us != u64::MAX).then(|| Duration::from_micros(lag_us))
    }

    pub(super) fn set_draining(&self) {
        self.health.lock().draining = true;
        // Wake the reconciler even if the status was critical before: without heartbeats the
        // reconciler has to enable maintenance mode.
        self.wake.notify_one();
    }

    pub(super) fn set_crashed(&self) {
        self.health.lock().has_crashed = true;
    }

    pub(super) fn is_draining(&self) -> bool {
        self.health.lock().draining
    }

    pub(super) fn set_handed_over(&self) {
        self.handed_over.store(true, Relaxed);
    }

    pub(super) fn is_handed_over(&self) -> bool {
        self.handed_over.load(Relaxed)
    }

    pub(super) fn set_figures(&self, figures: Figures) {
        self.health.lock().figures = Some(figures);
    }

    /// Returns what the next heartbeat reports.
    pub(super) fn status(&self) -> Finding {
        self.health.lock().status()
    }

    /// Returns whether the application has reported metrics.
    pub(super) fn has_reported_figures(&self) -> bool {
        self.health.lock().figures.is_some()
    }

    /// Returns the metrics of the next heartbeat.
    pub(super) fn figures(&self) -> Option<Figures> {
        let reported = self.health.lock().figures;
        service_quality::figures(
            reported,
            self.in_flight.quality(),
            crate::system::resident_memory(),
        )
    }
}

impl std::fmt::Debug for SharedState {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Registration")
            .field("instance", &self.instance())
            .field("standing", &*self.published.borrow())
            .finish()
    }
}

impl Health {
    /// Returns the worst status, and an output that names its sources.
    fn status(&self) -> Finding {
        if self.draining {
            let (output, condition) = if self.has_crashed {
                (CRASHED_OUTPUT, Condition::CRASHED)
            } else {
                (DRAINING_OUTPUT, Condition::DRAINING)
            };
            return Finding {
                status: CheckStatus::Critical,
                output: output.to_owned(),
                condition,
            };
        }

        // The checks have ended with the runtime, so their last results say nothing.
        if self.has_runtime_ended {
            let output = "the application's runtime has ended".to_owned();
            return Finding::critical(Cause::Other, output);
        }

        // A stuck application cannot update what it has reported, so that is replaced.
        let mut worst = self.reported.status;
        let mut output = self.reported.output.clone();
        if let Some(since) = self.stuck {
            worst = CheckStatus::Critical;
            output = format!("{RUNTIME_STUCK}{:.1} s", since.elapsed().as_secs_f64());
        }

        for check in &self.checks {
            worst = worst.max(check.status);
            if let Some(text) = &check.output
                && (check.status != CheckStatus::Passing || check.cause == Cause::OpenPort)
            {
                if !output.is_empty() {
                    output.push_str("; ");
                }
                output.push_str(&format!("{}: {text}", check.name));
            }
        }

        // This tells a start from a failure, for which `callboard status` raises a problem.
        let is_waiting = worst == CheckStatus::Critical && self.stuck.is_none();
        if self.is_starting && is_waiting && !output.is_empty() {
            output.insert_str(0, STARTING);
        } else if !self.is_starting && is_waiting && output.is_empty() {
            // An empty output would look like that of a check which has not run yet.
            output.push_str("the application reports itself as critical");
        }

        let mut condition = Condition::caused_by(self.cause());
        if self.is_starting && is_waiting {
            condition.phase = condition::Phase::Starting;
        }
        Finding {
            status: worst,
            output,
            condition,
        }
    }

    /// Returns the cause that all failures have. A wrong address counts in any case, because no
    /// other remedy makes the instance usable.
    fn cause(&self) -> Cause {
        let of_checks = self.checks.iter().map(|check| (check.status, check.cause));
        let causes: Vec<Cause> = of_checks
            .chain([(self.reported.status, self.reported.condition.cause)])
            .filter_map(|(status, cause)| (status != CheckStatus::Passing).then_some(cause))
            // Requests that block all workers make an instance busy, not dead.
            .chain(self.stuck.map(|_since| Cause::TimedOut))
            .collect();

        let has_open_port = self.checks.iter().any(|it| it.cause == Cause::OpenPort);
        match causes.first() {
            None if has_open_port => Cause::OpenPort,
            _ if causes.contains(&Cause::ListensElsewhere) => Cause::ListensElsewhere,
            Some(first) if causes.iter().all(|cause| cause == first) => *first,
            _ => Cause::Other,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_words_of_an_application_do_not_change_its_phase() {
        let state = SharedState::new(&Service::new("web"), &[]);
        state.set_reported(CheckStatus::Passing, String::new());
        for output in ["starting: the second worker failed", DRAINING_OUTPUT] {
            state.set_reported(CheckStatus::Critical, output.into());
            assert_eq!(state.status().condition, Condition::default(), "{output}");
        }

        state.set_draining();
        assert_eq!(state.status().condition, Condition::DRAINING);
    }

    #[test]
    fn the_worst_status_counts_and_the_output_names_its_source() {
        let service = Service::new("web");
        let check = |name: &str| {
            InProcessCheck::new(name, Duration::from_secs(1), || async {
                Ok::<(), String>(())
            })
        };
        let state = SharedState::new(&service, &[check("db"), check("disk")]);
        assert_eq!(
            state.status().status,
            CheckStatus::Critical,
            "no check has run yet"
        );
        state.set_check(
            0,
            Finding::of_output(CheckStatus::Critical, "refused".into()),
        );
        assert_eq!(state.status().output, "starting: db: refused");
        state.set_check(0, Finding::of_output(CheckStatus::Passing, "fine".into()));
        state.set_check(
            1,
            Finding::of_output(CheckStatus::Warning, "90 % full".into()),
        );
        assert_eq!(state.status().output, "disk: 90 % full");
        state.set_reported(CheckStatus::Critical, "no licence".into());
        let Finding { status, output, .. } = state.status();
        assert_eq!(
            (status, output.as_str()),
            (CheckStatus::Critical, "no licence; disk: 90 % full")
        );
        state.set_reported(CheckStatus::Passing, String::new());
        state.set_check(1, Finding::of_output(CheckStatus::Passing, String::new()));
        state.set_stuck(Some(Instant::now()));
        let Finding { status, output, .. } = state.status();
        assert!(
            status == CheckStatus::Critical && output.contains("runtime has been stuck"),
            "{output}"
        );
        state.set_stuck(None);
        assert_eq!(state.status().status, CheckStatus::Passing);
        state.set_draining();
        assert_eq!(state.status().status, CheckStatus::Critical);
    }
}
