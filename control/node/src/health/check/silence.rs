//! What the registry makes of an instance that it hears nothing from. Pure.
//!
//! Silence says nothing of the application, so callers use such an instance when they have no other.
//! It must stay listed for them, unless its address has passed to another program.

use std::collections::{BTreeMap, HashMap};

use callboard_proto::check::SERF_HEALTH;
use callboard_proto::condition::{Cause, Condition};
use callboard_proto::instance::STARTED_META;
use callboard_proto::{CheckStatus, Instance, NodeName};
use callboard_registry::{CheckRow, Command, Registry};

/// Returns whether the instance of a critical check is only silent, and no healthy instance of its
/// service has all its tags.
pub(super) fn is_last_resort(registry: &Registry, check: &CheckRow) -> bool {
    let node = &check.node;
    let Some(silent) = registry.instance(node, check.instance.as_str()) else {
        return false;
    };

    // The SDK's presence tells when its process ends. For other clients of a node that runs, a
    // missing heartbeat is the only sign of that.
    let agent = registry.check(node, SERF_HEALTH);
    let is_node_silent = agent.is_some_and(|agent| agent.status == CheckStatus::Critical);
    let is_of_sdk = silent.meta.get(STARTED_META).is_some();

    (is_node_silent || is_of_sdk)
        && !registry.has_said_no(node, &silent.id)
        && registry.nodes_of_stand_ins(silent).next().is_none()
}

/// Returns the commands that mark a silent instance's process as ended, wherever a later process has
/// registered another service at its address.
pub(super) fn end_displaced(registry: &Registry) -> Vec<Command> {
    let mut expired: BTreeMap<NodeName, Vec<&CheckRow>> = BTreeMap::new();
    for check in registry.checks_with(CheckStatus::Critical) {
        if check.details.condition.cause == Cause::Expired {
            expired.entry(check.node.folded()).or_default().push(check);
        }
    }

    let mut commands = Vec::new();
    for (node, checks) in expired {
        let latest = latest_by_address(registry, &node);
        for check in checks {
            let Some(silent) = registry.instance(&node, check.instance.as_str()) else {
                continue;
            };
            let listener = latest.get(&(&*silent.address, silent.port));
            if let Some(listener) = listener.filter(|listener| displaces(listener, silent)) {
                let output = format!("{}; {} has its port now", check.output, listener.service);
                commands.push(Command::UpdateCheck {
                    node: node.clone(),
                    id: check.id.clone(),
                    status: CheckStatus::Critical,
                    output: output.into(),
                    condition: Some(Condition::caused_by(Cause::ProcessEnded)),
                });
            }
        }
    }
    commands
}

/// Returns the healthy instance that was registered last at each address and port of a node.
fn latest_by_address<'a>(
    registry: &'a Registry,
    node: &NodeName,
) -> HashMap<(&'a str, u16), &'a Instance> {
    let mut latest: HashMap<_, &Instance> = HashMap::new();
    for instance in registry.instances_on(node) {
        if instance.port == 0 || !registry.passes(node, &instance.id) {
            continue;
        }
        let known = latest
            .entry((&*instance.address, instance.port))
            .or_insert(instance);
        if instance.created > known.created {
            *known = instance;
        }
    }
    latest
}

/// One process may register several services at one port.
fn displaces(listener: &Instance, silent: &Instance) -> bool {
    let started = silent.meta.get(STARTED_META);
    let is_same_process = started.is_some() && started == listener.meta.get(STARTED_META);
    listener.created > silent.created && listener.service != silent.service && !is_same_process
}
