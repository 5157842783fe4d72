//! The rows of services, instances, nodes and checks, and their columns. Pure.

use std::collections::{BTreeMap, BTreeSet};

use callboard_proto::api::health::HealthCheck;
use serde_json::{Value, json};

use super::model::{Node, status};
use super::view::Layout;
use crate::check_output::first_line;
use crate::output::text;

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

/// One row for each service, with the number of its instances by status.
pub(super) fn services(nodes: &[Node]) -> Vec<Value> {
    #[derive(Default)]
    struct Service<'a> {
        statuses: Vec<&'static str>,
        tags: BTreeSet<&'a str>,
        nodes: BTreeSet<&'a str>,
    }
    let mut all: BTreeMap<String, Service<'_>> = BTreeMap::new();
    for node in nodes {
        for instance in &node.services {
            let service = all.entry(text(instance, "Service")).or_default();
            service
                .statuses
                .push(status(&node.checks_of(&text(instance, "ID"))));
            service.tags.extend(
                instance["Tags"]
                    .as_array()
                    .into_iter()
                    .flatten()
                    .filter_map(Value::as_str),
            );
            service.nodes.insert(&node.name);
        }
    }
    let row = |(name, service): (String, Service<'_>)| {
        let counts = STATUSES.map(|wanted| {
            service
                .statuses
                .iter()
                .filter(|status| **status == wanted)
                .count()
        });
        // As in `status`: maintenance is deliberate, so it does not hide the status of the other
        // instances.
        let status = match counts {
            [_, 0, 0, 0] => "passing",
            [_, 0, 0, _] => "maintenance",
            [_, _, 0, _] => "warning",
            _ => "critical",
        };
        let [passing, warning, critical, maintenance] = counts;
        json!({
            "Service": name,
            "Status": status,
            "Passing": passing,
            "Warning": warning,
            "Critical": critical,
            "Maintenance": maintenance,
            "Tags": service.tags,
            "Nodes": service.nodes,
        })
    };
    all.into_iter().map(row).collect()
}

/// The row of an instance, given the checks that it depends on.
pub(super) fn instance(
    node: &str,
    node_address: &str,
    instance: &Value,
    checks: &[&HealthCheck],
) -> Value {
    let host = instance["Address"]
        .as_str()
        .filter(|host| !host.is_empty())
        .unwrap_or(node_address);
    let address = match (
        text(instance, "SocketPath"),
        instance["Port"].as_u64().unwrap_or_default(),
    ) {
        (path, _) if !path.is_empty() => format!("unix://{path}"),
        (_, 0) => host.to_owned(),
        (_, port) if host.contains(':') => format!("[{host}]:{port}"),
        (_, port) => format!("{host}:{port}"),
    };
    let status = status(checks);
    let weight = &instance["Weights"][if status == "warning" {
        "Warning"
    } else {
        "Passing"
    }];
    json!({
        "ID": instance["ID"],
        "Service": instance["Service"],
        "Node": node,
        "Address": address,
        "Status": status,
        "Weight": weight,
        "Reason": reason(checks),
        "Tags": instance["Tags"],
        "Meta": instance["Meta"],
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
