//! The rows of services, instances, nodes and checks, and their columns. Pure.

use std::collections::{BTreeMap, BTreeSet};

use callboard_proto::api::health::HealthCheck;
use serde_json::{Value, json};

use super::model::{Definition, Node, status};
use super::view::Layout;
use crate::check_output::first_line;

/// All statuses, as flags accept them.
pub(super) const STATUSES: [&str; 4] = ["passing", "warning", "critical", "maintenance"];

pub(super) const SERVICES: Layout = Layout {
    what: "services",
    key: &["Service"],
    columns: &[
        "Service",
        "Status",
        "Passing",
        "Warning",
        "Critical",
        "Maintenance",
    ],
    wide: &["Tags", "Nodes"],
};

pub(super) const INSTANCES: Layout = Layout {
    what: "instances",
    key: &["ID", "Node"],
    columns: &["ID", "Node", "Address", "Status", "Weight", "Reason"],
    wide: &["Service", "Tags", "Meta"],
};

pub(super) const NODES: Layout = Layout {
    what: "nodes",
    key: &["Node"],
    columns: &["Node", "Address", "Status", "Instances", "Reason"],
    wide: &["Agent", "Meta"],
};

pub(super) const CHECKS: Layout = Layout {
    what: "checks",
    key: &["Check", "Node"],
    columns: &["Check", "Node", "Instance", "Status", "Output"],
    wide: &["Service", "Name", "Type", "Interval"],
};

/// What the row of a service says about its instances.
#[derive(Default)]
struct ServiceSummary<'a> {
    statuses: Vec<&'static str>,
    tags: BTreeSet<&'a String>,
    nodes: BTreeSet<&'a str>,
}

/// One row for each service, with the number of its instances by status.
pub(super) fn services(nodes: &[Node]) -> Vec<Value> {
    let mut all: BTreeMap<&str, ServiceSummary<'_>> = BTreeMap::new();
    for node in nodes {
        for instance in &node.services {
            let service = all.entry(&instance.service).or_default();
            service.statuses.push(status(&node.checks_of(&instance.id)));
            service.tags.extend(instance.tags.iter().flatten());
            service.nodes.insert(&node.name);
        }
    }
    all.iter()
        .map(|(name, summary)| service(name, summary))
        .collect()
}

fn service(name: &str, summary: &ServiceSummary<'_>) -> Value {
    let statuses = &summary.statuses;
    let counts = STATUSES.map(|wanted| statuses.iter().filter(|it| **it == wanted).count());
    let [passing, warning, critical, maintenance] = counts;

    // As in `status`: maintenance is deliberate, so it does not hide the status of the other
    // instances.
    let status = match (critical, warning, maintenance) {
        (1.., _, _) => "critical",
        (0, 1.., _) => "warning",
        (0, 0, 1..) => "maintenance",
        (0, 0, 0) => "passing",
    };
    json!({
        "Service": name,
        "Status": status,
        "Passing": passing,
        "Warning": warning,
        "Critical": critical,
        "Maintenance": maintenance,
        "Tags": summary.tags,
        "Nodes": summary.nodes,
    })
}

/// The row of an instance, given the checks that it depends on.
pub(super) fn instance(
    node: &str,
    node_address: &str,
    instance: &Definition,
    checks: &[&HealthCheck],
) -> Value {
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

    let status = status(checks);
    let weight = if status == "warning" {
        instance.weights.warning
    } else {
        instance.weights.passing
    };
    json!({
        "ID": instance.id,
        "Service": instance.service,
        "Node": node,
        "Address": address,
        "Status": status,
        "Weight": weight,
        "Reason": reason(checks),
        "Tags": instance.tags,
        "Meta": instance.meta,
    })
}

/// The row of a node.
pub(super) fn node(node: &Node) -> Value {
    let checks = node.checks_of("");
    json!({
        "Node": node.name,
        "Address": node.address,
        "Status": status(&checks),
        "Instances": node.services.len(),
        "Reason": reason(&checks),
        "Agent": node.agent_check().is_some(),
        "Meta": node.meta,
    })
}

/// The row of a check.
pub(super) fn check(check: &HealthCheck) -> Value {
    let status = status(&[check]);
    json!({
        "Check": check.id,
        "Node": check.node,
        "Instance": check.instance,
        "Service": check.service,
        "Status": status,
        "Output": if status == "maintenance" { &check.notes } else { &check.output },
        "Name": check.name,
        "Type": check.kind,
        "Interval": check.interval,
        "Timeout": check.timeout,
        "Notes": check.notes,
    })
}

/// The output of the check that determines the status; empty if all checks pass.
fn reason(checks: &[&HealthCheck]) -> String {
    let combined = status(checks);
    match (
        combined,
        checks.iter().find(|check| status(&[check]) == combined),
    ) {
        ("passing", _) | (_, None) => String::new(),
        ("maintenance", Some(check)) => check.notes.to_string(),
        (_, Some(check)) if check.output.is_empty() => check.id.to_string(),
        (_, Some(check)) => format!("{}: {}", check.id, first_line(&check.output)),
    }
}
