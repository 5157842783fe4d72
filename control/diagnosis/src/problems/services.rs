//! Judges services by their instances, and the checks that do not pass. Pure.

use std::collections::HashSet;

use callboard_proto::api::health::HealthCheck;
use callboard_proto::bridge::BRIDGE;
use callboard_proto::check::SERF_HEALTH;
use callboard_proto::condition::Cause;

use super::catalog::InstanceHealth;
use super::facts::Facts;
use super::instance_state::{InstanceState, is_maintenance};
use super::member::FAILED;
use super::problem::{Kind, Severity};
use super::read_result::ReadResult;
use super::report::Report;
use crate::explain::first_line;

/// Adds a problem for each service that has no usable instance.
pub(super) fn judge(report: &mut Report, facts: &Facts) {
    // The check of the bridge's watchdog is critical while all is well.
    let suspects = facts.catalog.suspects.iter();
    for (name, result) in suspects.filter(|(name, _)| *name != BRIDGE) {
        report.note("services", result);
        let ReadResult::Seen { value, is_filtered } = result else {
            continue;
        };

        // The instances that the token may not see may be usable.
        if !is_filtered {
            judge_outage(report, name, value, facts.served_elsewhere.contains(name));
        }
    }

    report.note("services", &facts.catalog.services);
}

/// Adds a problem if no instance is usable, unless all only come or go. If calls fail meanwhile,
/// that is a problem of the calls.
fn judge_outage(
    report: &mut Report,
    name: &str,
    instances: &[InstanceHealth],
    is_served_elsewhere: bool,
) {
    let states = || instances.iter().map(|instance| instance.state);
    if states().any(InstanceState::is_usable) || states().all(InstanceState::is_transient) {
        return;
    }

    let mut text = format!("none of its {} instances can be called", instances.len());
    let severity = if is_served_elsewhere {
        text.push_str("; its rules lead the calls to another service");
        Severity::Warning
    } else if states().any(|state| state == InstanceState::Failed) {
        Severity::Critical
    } else {
        Severity::Warning
    };
    report
        .add(
            (severity, Kind::ServiceDown),
            format!("service {name}"),
            text,
            format!("callboard doctor {name}"),
        )
        .of_service(name);
}

/// Adds a warning for each check that does not pass, unless its instance only comes or goes.
pub(super) fn judge_checks(report: &mut Report, facts: &Facts) {
    let members = facts.members.value().into_iter().flatten();
    let failed = members.filter(|member| member.status == FAILED);
    let down: HashSet<&str> = failed.map(|member| member.name.as_str()).collect();

    // A command reads the instances a moment after the checks, so one may have passed or left.
    let instances = facts.catalog.suspects.values();
    let troubled: HashSet<(&str, &str)> = instances
        .filter_map(ReadResult::value)
        .flatten()
        .filter(|it| it.state != InstanceState::Passing && !it.state.is_transient())
        .map(|instance| (instance.node.as_str(), instance.id.as_str()))
        .collect();

    for result in &facts.catalog.checks {
        report.note("checks", result);
        for check in result.value().into_iter().flatten() {
            let node = check.node.as_str();
            let is_worth_reporting = match check.instance.as_str() {
                // The failed member is already reported.
                "" => check.id.as_str() != SERF_HEALTH || !down.contains(node),
                BRIDGE => false,
                instance => !check.is_hold() && troubled.contains(&(node, instance)),
            };
            if is_worth_reporting {
                judge_check(report, check, facts.catalog.conditions.of(check).cause);
            }
        }
    }
}

fn judge_check(report: &mut Report, check: &HealthCheck, cause: Cause) {
    let instance = check.instance.as_str();
    let subject = match instance {
        "" => format!("node {}", check.node),
        _ => format!("{instance} on {}", check.node),
    };

    let (kind, text, remedy) = if is_maintenance(check.id.as_str()) {
        let remedy = match instance {
            "" => "callboard maint -disable, at that node".to_owned(),
            _ => format!("callboard maint -disable -service {instance}, at that node"),
        };
        let text = format!("in maintenance: {}", first_line(&check.notes));
        (Kind::Maintenance, text, remedy)
    } else {
        let remedy = match missing_heartbeats(cause) {
            _ if instance.is_empty() => "look at the node".to_owned(),
            Some(remedy) => remedy.to_owned(),
            None => format!("callboard doctor {}", check.service),
        };
        let text = format!("{}: {}", check.name, first_line(&check.output));
        (Kind::Check, text, remedy)
    };

    report
        .add((Severity::Warning, kind), subject, text, remedy)
        .of_service(check.service.as_str())
        .on_node(check.node.as_str());
}

/// The remedy for a check whose heartbeats are missing, which says nothing about the application.
#[must_use]
pub fn missing_heartbeats(cause: Cause) -> Option<&'static str> {
    (cause == Cause::Expired).then_some(
        "no heartbeat arrives: the sidecar or process that sends it has ended, cannot reach its \
         agent, or has a token that was deleted; its log says which",
    )
}
