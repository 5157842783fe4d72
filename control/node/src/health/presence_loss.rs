//! Expires the TTL checks and sessions of a process whose presence has ended, on the leader.

use std::time::Instant;

use callboard_cluster::Cluster;
use callboard_cluster::ttl_timers::sleep_until;
use callboard_proto::text::Text;
use callboard_proto::{CheckId, NodeName};
use callboard_registry::Registry;
use tokio_util::sync::CancellationToken;
use tracing::warn;

use crate::health::check::Checks;
use crate::health::presence::{Dependent, Loss, Table};
use crate::health::session::Sessions;

/// Runs until `stop` is cancelled.
pub async fn watch(cluster: Cluster, checks: Checks, sessions: Sessions, stop: CancellationToken) {
    let presences = checks.shared_presences();
    let mut term = None;
    loop {
        let next = presences.table.lock().next();
        let has_led = term.is_some();
        tokio::select! {
            () = stop.cancelled() => return,
            () = presences.lost.notified() => {}
            () = sleep_until(next) => expire(&cluster.registry(), &checks, &sessions),
            is_running = cluster.term_change(&mut term) => {
                if !is_running {
                    return;
                }
                if has_led {
                    *presences.table.lock() = Table::default();
                }
            }
        }
    }
}

fn expire(registry: &Registry, checks: &Checks, sessions: &Sessions) {
    let host_of = |dependent: &Dependent| match dependent {
        Dependent::Check((node, id)) => host_of_check(registry, node, id),
        Dependent::Session(id) => sessions.host_of(id),
    };
    let loss = checks
        .shared_presences()
        .table
        .lock()
        .due(Instant::now(), host_of);
    match loss {
        Loss::Ended(dependents) => {
            for dependent in dependents {
                match dependent {
                    Dependent::Check(key) => checks.process_ended(key),
                    Dependent::Session(id) => sessions.process_ended(&id),
                }
            }
        }
        Loss::Widespread(hosts) => {
            warn!(
                hosts,
                "processes on several hosts lost their connections at once; their TTLs decide"
            );
        }
    }
}

/// The address of a check's instance, or else of its node.
fn host_of_check(registry: &Registry, node: &NodeName, id: &CheckId) -> Option<Text> {
    let instance = registry.instance(node, registry.check(node, id.as_str())?.instance.as_str());
    match instance.filter(|instance| !instance.address.is_empty()) {
        Some(instance) => Some(instance.address.clone()),
        None => Some(registry.node(node)?.address.clone()),
    }
}
