//! What the registry knows about the time before a problem: a deployment, a changed rule, or a stop.

use std::ops::RangeInclusive;
use std::sync::Arc;
use std::time::Duration;

use callboard_cluster::acl::Access;
use callboard_diagnosis::traffic::{CallProblem, ChangeKind, PrecedingChange};
use callboard_proto::acl::{Level, Resource};
use callboard_proto::config_entry::EntryKind;
use callboard_proto::instance::STARTED_META;
use callboard_proto::{InstanceId, NodeName, ServiceName};
use callboard_registry::{Registry, Subject};

use super::verdict_checks::is_critical;
use crate::change_log::{Change, ChangeLog, ChangeRow, RowFilter, RowKind};

/// How long before a problem a change is suspected, in seconds.
const BEFORE_S: u64 = 120;
/// The beginning of a problem is known only to a step of the history.
const AFTER_S: u64 = 5;

/// Finds the last change of a service just before its problem. `now_s` is in seconds since 1970.
#[must_use]
pub fn preceding_change(
    problem: &CallProblem,
    registry: &Registry,
    log: &ChangeLog,
    access: &Access,
    now_s: u64,
) -> Option<PrecedingChange> {
    // What came before the first calls has not changed them.
    let age_s = problem.age_seconds?;
    let oldest_s = (age_s + BEFORE_S).min(problem.called_for_s.saturating_sub(AFTER_S));
    let times = now_s.saturating_sub(oldest_s)..=(now_s + AFTER_S).saturating_sub(age_s);

    let service = &problem.service;
    let filter = RowFilter {
        kinds: vec![RowKind::Instance],
        service: service.to_owned(),
        ..RowFilter::default()
    };
    // The id of a row is its time in microseconds.
    let mut rows = log.list(&filter, times.start() * 1_000_000);
    rows.retain(|row| row.is_readable(access));
    if let Some(stop) = stop(registry, &rows) {
        return Some(stop);
    }

    let changes = changed_rule(service, registry, access, &times)
        .into_iter()
        .chain(deployment(registry, &rows, &times));
    changes
        .max_by_key(|(time_s, _)| *time_s)
        .map(|(_, change)| change)
}

fn changed_rule(
    service: &str,
    registry: &Registry,
    access: &Access,
    times: &RangeInclusive<u64>,
) -> Option<(u64, PrecedingChange)> {
    let mut kinds = vec![
        EntryKind::ServiceDefaults,
        EntryKind::ServiceResolver,
        EntryKind::ServiceSplitter,
        EntryKind::ServiceRouter,
    ];
    if access.may(Resource::Intention, service, Level::Read) {
        kinds.push(EntryKind::ServiceIntentions);
    }

    let written = kinds.into_iter().filter_map(|kind| {
        let version = registry.versions(&Subject::config(kind, service)).pop()?;
        Some((version.author.as_ref()?.time.as_secs(), kind))
    });
    let (time_s, kind) = written
        .filter(|(time_s, _)| times.contains(time_s))
        .max_by_key(|(time_s, _)| *time_s)?;
    let text = format!("a change of its {kind}");
    Some((
        time_s,
        PrecedingChange::new(ChangeKind::Rule, &kind.to_string(), text),
    ))
}

/// The end of the last instance. Calls may fail before it, while the instance drains.
fn stop(registry: &Registry, rows: &[Arc<ChangeRow>]) -> Option<PrecedingChange> {
    let row = rows.last()?;
    if registry.service(&row.service).next().is_some() {
        return None;
    }

    let instance = format!("{} on {}", row.instance, row.node);
    let text = format!("the stop of its last instance, {instance}");
    Some(PrecedingChange::new(ChangeKind::Stop, &instance, text))
}

/// The last registration within `times`, unless its version ran before them.
fn deployment(
    registry: &Registry,
    rows: &[Arc<ChangeRow>],
    times: &RangeInclusive<u64>,
) -> Option<(u64, PrecedingChange)> {
    let registered = || rows.iter().filter(|row| row.action == Change::Registered);
    let row = registered().rfind(|row| times.contains(&(row.id / 1_000_000)))?;
    registry.instance(&row.node, row.instance.as_str())?;

    let is_older = |node: &NodeName, instance: &InstanceId, end: u64| {
        !registered().any(|it| it.node == *node && it.instance == *instance && it.id < end)
    };
    let has_older_twin = registry.service(&row.service).any(|(node, instance)| {
        let version = instance.meta.get("version").map_or("", |it| it.as_ref());
        version == &*row.version && is_older(&node.name, &instance.id, u64::MAX)
    });
    // Without a version, a restart of all instances may have brought a new one.
    let replaces_twin = rows.iter().any(|gone| {
        gone.action == Change::Deregistered
            && !gone.version.is_empty()
            && gone.version == row.version
            && is_older(&gone.node, &gone.instance, gone.id)
    });
    if has_older_twin || replaces_twin {
        return None;
    }

    let instance = format!("{} on {}", row.instance, row.node);
    let text = match &*row.version {
        "" => format!("the start of {instance}"),
        version => format!("the deployment of version {version}"),
    };
    let change = PrecedingChange::new(ChangeKind::Deployment, &instance, text);
    Some((row.id / 1_000_000, change))
}

/// Whether a process of a service has started after its last crash, `crash_age_s` ago, and has run
/// for a minute. If the service is down nevertheless, that has another cause.
#[must_use]
pub fn has_outlived_crashes(
    registry: &Registry,
    service: &str,
    crash_age_s: u64,
    now_s: u64,
) -> bool {
    const PROOF_S: u64 = 60;
    let Ok(service) = ServiceName::parse(service) else {
        return false;
    };
    registry.service(&service).any(|(_, instance)| {
        let started = instance.meta.get(STARTED_META);
        let age_s = started.and_then(|text| now_s.checked_sub(text.parse().ok()?));
        age_s.is_some_and(|age_s| (PROOF_S..=crash_age_s).contains(&age_s))
    })
}

/// Whether a service has a usable instance whose process has run for some time, or does not tell.
#[must_use]
pub fn stays_up(registry: &Registry, service: &str, time: Duration, now_s: u64) -> bool {
    let Ok(service) = ServiceName::parse(service) else {
        return false;
    };
    registry.service(&service).any(|(node, instance)| {
        let started = instance
            .meta
            .get(STARTED_META)
            .and_then(|text| text.parse().ok());
        // A start far in the future is from a wrong clock, and tells nothing.
        let is_steady = started.is_none_or(|started| now_s.abs_diff(started) >= time.as_secs());
        is_steady && !is_critical(registry, &node.name, &instance.id)
    })
}
