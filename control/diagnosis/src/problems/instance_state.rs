//! Tells an instance that has failed from one that gets no calls on purpose. Pure.

use callboard_proto::api::health::{HealthCheck, ServiceEntry};
use callboard_proto::check::{NODE_MAINTENANCE, RELEASE_HOLD, SERVICE_MAINTENANCE};
use callboard_proto::check_type::CheckType;
use callboard_proto::condition::{Cause, Condition, Phase};
use callboard_proto::instance::STARTED_META;
use callboard_proto::{Check, CheckStatus};
use schemars::JsonSchema;
use serde::Serialize;

use super::conditions::Conditions;

/// How long a process of the SDK or the sidecar may take to become usable, in seconds.
const START_GRACE_S: u64 = 120;

/// Whether an instance gets calls, or why not.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum InstanceState {
    // Of the states that its checks and its calls give it, the later one in this list decides.
    /// Its checks pass.
    Passing,
    /// A check warns.
    Warning,
    /// A problem of the calls to its service names it.
    Failing,
    /// A caller avoids it.
    Ejected,
    /// It has not been usable yet, and still has time.
    Starting,
    /// A check is critical.
    Failed,
    /// A release holds it back.
    HeldBack,
    /// It finishes its requests before it leaves.
    Draining,
    /// It or its node is in maintenance.
    Maintenance,
}

/// What matters of a check, in the registry or in a response.
pub struct CheckFacts<'a> {
    id: &'a str,
    status: CheckStatus,
    condition: Condition,
    has_output: bool,
    /// Whether an agent probes it, and has no result yet.
    awaits_first_probe: bool,
}

impl<'a> CheckFacts<'a> {
    /// Takes them from a row of the registry.
    #[must_use]
    pub fn of_row(check: &'a Check, condition: Condition) -> Self {
        Self {
            id: check.id.as_str(),
            status: check.status,
            condition,
            has_output: !check.output.is_empty(),
            awaits_first_probe: is_probe(&check.kind) && check.created == check.modified,
        }
    }

    fn of_response(check: &'a HealthCheck, conditions: &Conditions) -> Self {
        Self {
            id: check.id.as_str(),
            status: check.status,
            condition: conditions.of(check),
            has_output: !check.output.is_empty(),
            awaits_first_probe: is_probe(&check.kind) && check.create_index == check.modify_index,
        }
    }
}

pub(super) fn is_maintenance(check_id: &str) -> bool {
    check_id == NODE_MAINTENANCE || check_id.starts_with(SERVICE_MAINTENANCE)
}

fn is_probe(kind: &str) -> bool {
    CheckType::named(kind).is_some_and(CheckType::is_periodic)
}

impl InstanceState {
    /// Judges a row of `/v1/health/service` at a time in seconds since 1970.
    #[must_use]
    pub fn of_entry(entry: &ServiceEntry, conditions: &Conditions, now: i64) -> Self {
        let started = entry.service.meta.get(STARTED_META);
        let checks = entry.checks.iter();
        let checks = checks.map(|check| CheckFacts::of_response(check, conditions));
        Self::of(checks, started.map(|text| &**text), now)
    }

    /// Judges the checks of an instance and its node. `started` is its [`STARTED_META`].
    pub fn of<'a>(
        checks: impl Iterator<Item = CheckFacts<'a>>,
        started: Option<&str>,
        now: i64,
    ) -> Self {
        let started = started.and_then(|text| text.parse().ok());
        let is_young = started.is_some_and(|started| now.abs_diff(started) < START_GRACE_S);
        let states = checks.map(|check| check.state(is_young));
        states.max().unwrap_or(Self::Passing)
    }

    /// Whether the registry lets callers use the instance.
    #[must_use]
    pub fn is_usable(self) -> bool {
        self <= Self::Ejected
    }

    /// Whether the instance comes, waits or goes, as in every deployment.
    #[must_use]
    pub fn is_transient(self) -> bool {
        matches!(self, Self::Starting | Self::HeldBack | Self::Draining)
    }
}

impl CheckFacts<'_> {
    /// What this check says about an instance. `is_young` says whether its process has just
    /// started.
    fn state(&self, is_young: bool) -> InstanceState {
        if self.id.starts_with(RELEASE_HOLD) {
            return InstanceState::HeldBack;
        }

        let is_draining = self.condition.phase == Phase::Draining;
        if is_maintenance(self.id) {
            // An instance without heartbeats drains by maintenance.
            return if is_draining {
                InstanceState::Draining
            } else {
                InstanceState::Maintenance
            };
        }

        match self.status {
            CheckStatus::Passing => InstanceState::Passing,
            CheckStatus::Warning => InstanceState::Warning,
            CheckStatus::Critical if is_draining => InstanceState::Draining,
            CheckStatus::Critical if self.is_starting(is_young) => InstanceState::Starting,
            CheckStatus::Critical => InstanceState::Failed,
        }
    }

    fn is_starting(&self, is_young: bool) -> bool {
        let Condition { phase, cause } = self.condition;
        if !self.has_output && cause == Cause::Other {
            return is_young || self.awaits_first_probe;
        }
        // Waiting does not cure an address at which callers are refused.
        is_young && phase == Phase::Starting && cause != Cause::ListensElsewhere
    }
}

#[cfg(test)]
mod tests {
    use callboard_proto::text_facts::{DRAINING_OUTPUT, condition_of_check};

    use super::InstanceState::{Draining, Failed, HeldBack, Maintenance, Starting};
    use super::*;

    #[test]
    fn a_start_and_a_drain_are_no_failures() {
        let critical = |id, output: &str, notes| CheckFacts {
            id,
            status: CheckStatus::Critical,
            condition: condition_of_check(id, notes, output),
            has_output: !output.is_empty(),
            awaits_first_probe: false,
        };
        let maintenance = "_service_maintenance:web";
        for (check, started, expect) in [
            (critical("c", DRAINING_OUTPUT, ""), None, Draining),
            (critical("c", "draining the queue failed", ""), None, Failed),
            (critical(maintenance, "", "draining"), None, Draining),
            (critical(RELEASE_HOLD, "", ""), None, HeldBack),
            (critical(maintenance, "", "new disk"), None, Maintenance),
            (
                critical("c", "starting: refused", ""),
                Some("990"),
                Starting,
            ),
            (critical("c", "", ""), Some("990"), Starting),
            (critical("c", "starting: refused", ""), Some("800"), Failed),
            (critical("c", "refused", ""), Some("990"), Failed),
            (critical("c", "TTL expired", ""), Some("990"), Failed),
            (critical("c", "", ""), None, Failed),
        ] {
            let condition = check.condition;
            let state = InstanceState::of([check].into_iter(), started, 1_000);
            assert_eq!(state, expect, "{condition:?}, started at {started:?}");
        }
    }
}
