//! The rows of services, instances, nodes and checks, and their columns. Pure.

use std::collections::{BTreeMap, BTreeSet};

use callboard_proto::api::health::HealthCheck;
use serde::Serialize;

use super::model::{Definition, Node};
use super::states::States;
use super::status::{Status, WithStatus};
use super::view::{Layout, cell, list_cell, map_cell, optional_cell};
use crate::check_output::first_line;

/// A service, with the number of its instances by status.
#[derive(Clone, PartialEq, Serialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct ServiceRow {
    service: String,
    status: Status,
    #[serde(skip)]
    of_checks: Status,
    passing: usize,
    warning: usize,
    critical: usize,
    maintenance: usize,
    tags: BTreeSet<String>,
    nodes: BTreeSet<String>,
}

pub(super) const SERVICES: Layout<ServiceRow> = Layout {
    what: "services",
    name: |row| &row.service,
    node: |_| None,
    columns: &[
        ("Service", |row| cell(&row.service)),
        ("Status", |row| row.status.cell()),
        ("Passing", |row| cell(row.passing)),
        ("Warning", |row| cell(row.warning)),
        ("Critical", |row| cell(row.critical)),
        ("Maintenance", |row| cell(row.maintenance)),
    ],
    wide: &[
        ("Tags", |row| list_cell(&row.tags)),
        ("Nodes", |row| list_cell(&row.nodes)),
    ],
};

impl WithStatus for ServiceRow {
    const FOLLOWS_CALLS: bool = true;

    fn has_status(&self, wanted: Status) -> bool {
        self.status == wanted || self.of_checks == wanted
    }

    fn mark_removed(&mut self) {
        self.status = Status::Removed;
    }
}

/// An instance, with the reason if it is not passing.
#[derive(Clone, PartialEq, Serialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct InstanceRow {
    #[serde(rename = "ID")]
    id: String,
    service: String,
    node: String,
    address: String,
    status: Status,
    #[serde(skip)]
    of_checks: Status,
    weight: Option<u64>,
    reason: String,
    tags: Option<Vec<String>>,
    meta: Option<BTreeMap<String, String>>,
}

pub(super) const INSTANCES: Layout<InstanceRow> = Layout {
    what: "instances",
    name: |row| &row.id,
    node: |row| Some(&row.node),
    columns: &[
        ("ID", |row| cell(&row.id)),
        ("Node", |row| cell(&row.node)),
        ("Address", |row| cell(&row.address)),
        ("Status", |row| row.status.cell()),
        ("Weight", |row| optional_cell(row.weight)),
        ("Reason", |row| cell(&row.reason)),
    ],
    wide: &[
        ("Service", |row| cell(&row.service)),
        ("Tags", |row| list_cell(row.tags.iter().flatten())),
        ("Meta", |row| map_cell(row.meta.as_ref())),
    ],
};

impl WithStatus for InstanceRow {
    const FOLLOWS_CALLS: bool = true;

    fn has_status(&self, wanted: Status) -> bool {
        self.status == wanted || self.of_checks == wanted
    }

    fn mark_removed(&mut self) {
        self.status = Status::Removed;
    }
}

/// A node. The checks of its instances do not count for its status.
#[derive(Clone, PartialEq, Serialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct NodeRow {
    node: String,
    address: String,
    status: Status,
    instances: usize,
    reason: String,
    agent: bool,
    meta: Option<BTreeMap<String, String>>,
}

pub(super) const NODES: Layout<NodeRow> = Layout {
    what: "nodes",
    name: |row| &row.node,
    node: |_| None,
    columns: &[
        ("Node", |row| cell(&row.node)),
        ("Address", |row| cell(&row.address)),
        ("Status", |row| row.status.cell()),
        ("Instances", |row| cell(row.instances)),
        ("Reason", |row| cell(&row.reason)),
    ],
    wide: &[
        ("Agent", |row| cell(row.agent)),
        ("Meta", |row| map_cell(row.meta.as_ref())),
    ],
};

impl WithStatus for NodeRow {
    fn has_status(&self, wanted: Status) -> bool {
        self.status == wanted
    }

    fn mark_removed(&mut self) {
        self.status = Status::Removed;
    }
}

/// A check. One that stands for maintenance has its reason as the output.
#[derive(Clone, PartialEq, Serialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct CheckRow {
    pub(super) check: String,
    pub(super) node: String,
    pub(super) instance: String,
    pub(super) service: String,
    pub(super) status: Status,
    pub(super) output: String,
    pub(super) name: String,
    #[serde(rename = "Type")]
    pub(super) kind: String,
    pub(super) interval: String,
    pub(super) timeout: String,
    pub(super) notes: String,
}

pub(super) const CHECKS: Layout<CheckRow> = Layout {
    what: "checks",
    name: |row| &row.check,
    node: |row| Some(&row.node),
    columns: &[
        ("Check", |row| cell(&row.check)),
        ("Node", |row| cell(&row.node)),
        ("Instance", |row| cell(&row.instance)),
        ("Status", |row| row.status.cell()),
        ("Output", |row| cell(&row.output)),
    ],
    wide: &[
        ("Service", |row| cell(&row.service)),
        ("Name", |row| cell(&row.name)),
        ("Type", |row| cell(&row.kind)),
        ("Interval", |row| cell(&row.interval)),
    ],
};

impl WithStatus for CheckRow {
    fn has_status(&self, wanted: Status) -> bool {
        self.status == wanted
    }

    fn mark_removed(&mut self) {
        self.status = Status::Removed;
    }
}

/// What the row of a service says about its instances.
#[derive(Default)]
struct ServiceSummary {
    statuses: Vec<Status>,
    of_checks: Vec<Status>,
    tags: BTreeSet<String>,
    nodes: BTreeSet<String>,
}

/// One row for each service.
pub(super) fn services(nodes: &[Node], states: &States) -> Vec<ServiceRow> {
    let mut all: BTreeMap<&str, ServiceSummary> = BTreeMap::new();
    for node in nodes {
        for instance in &node.services {
            let service = all.entry(&instance.service).or_default();
            let state = states.instance(&node.name, &instance.id);
            let of_checks = Status::of(&node.checks_of(&instance.id));
            service
                .statuses
                .push(state.map_or(of_checks, |it| it.status));
            service.of_checks.push(of_checks);
            service.tags.extend(instance.tags.iter().flatten().cloned());
            service.nodes.insert(node.name.clone());
        }
    }
    all.into_iter()
        .map(|(name, summary)| service(name, summary, states))
        .collect()
}

fn service(name: &str, summary: ServiceSummary, states: &States) -> ServiceRow {
    let count = |wanted| summary.statuses.iter().filter(|it| **it == wanted).count();
    let passing = count(Status::Passing);
    let warning = count(Status::Warning);
    let critical = count(Status::Critical);
    let maintenance = count(Status::Maintenance);

    // Maintenance is deliberate, so it does not hide the status of the other instances.
    let worst_first = [Status::Critical, Status::Warning, Status::Maintenance];
    let worst = worst_first
        .into_iter()
        .find(|it| summary.of_checks.contains(it));
    let of_checks = worst.unwrap_or(Status::Passing);
    ServiceRow {
        service: name.to_owned(),
        status: states.service(name).unwrap_or(of_checks),
        of_checks,
        passing,
        warning,
        critical,
        maintenance,
        tags: summary.tags,
        nodes: summary.nodes,
    }
}

/// The row of an instance, given the checks that it depends on.
pub(super) fn instance(
    node: &str,
    node_address: &str,
    instance: &Definition,
    checks: &[&HealthCheck],
    states: &States,
) -> InstanceRow {
    let host = if instance.address.is_empty() {
        node_address
    } else {
        &instance.address
    };
    let address = match instance.port {
        _ if !instance.socket_path.is_empty() => format!("unix://{}", instance.socket_path),
        ..=0 => host.to_owned(),
        port if host.contains(':') => format!("[{host}]:{port}"),
        port => format!("{host}:{port}"),
    };

    let status = Status::of(checks);
    let weight = if status == Status::Warning {
        instance.weights.warning
    } else {
        instance.weights.passing
    };
    let state = states.instance(node, &instance.id);
    let reason = match state.filter(|_| status == Status::Passing) {
        Some(state) => format!("{}; see callboard top {}", state.state, instance.service),
        None => reason(checks),
    };
    InstanceRow {
        id: instance.id.clone(),
        service: instance.service.clone(),
        node: node.to_owned(),
        address,
        status: state.map_or(status, |it| it.status),
        of_checks: status,
        weight,
        reason,
        tags: instance.tags.clone(),
        meta: instance.meta.clone(),
    }
}

/// The row of a node.
pub(super) fn node(node: &Node) -> NodeRow {
    let checks = node.checks_of("");
    NodeRow {
        node: node.name.clone(),
        address: node.address.clone(),
        status: Status::of(&checks),
        instances: node.services.len(),
        reason: reason(&checks),
        agent: node.agent_check().is_some(),
        meta: node.meta.clone(),
    }
}

/// The row of a check.
pub(super) fn check(check: &HealthCheck) -> CheckRow {
    let status = Status::of(&[check]);
    let output = match status {
        Status::Maintenance => &check.notes,
        _ => &check.output,
    };

    CheckRow {
        check: check.id.to_string(),
        node: check.node.to_string(),
        instance: check.instance.to_string(),
        service: check.service.to_string(),
        status,
        output: output.to_string(),
        name: check.name.to_string(),
        kind: check.kind.to_string(),
        interval: check.interval.to_string(),
        timeout: check.timeout.to_string(),
        notes: check.notes.to_string(),
    }
}

/// The output of the check that determines the status; empty if all checks pass.
fn reason(checks: &[&HealthCheck]) -> String {
    let combined = Status::of(checks);
    match (
        combined,
        checks.iter().find(|check| Status::of(&[check]) == combined),
    ) {
        (Status::Passing, _) | (_, None) => String::new(),
        (Status::Maintenance, Some(check)) => check.notes.to_string(),
        (_, Some(check)) if check.output.is_empty() => check.id.to_string(),
        (_, Some(check)) => format!("{}: {}", check.id, first_line(&check.output)),
    }
}
