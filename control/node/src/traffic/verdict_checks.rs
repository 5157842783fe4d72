//! Publishes the leader's verdicts on instances, each as a passing check.
//!
//! A check reaches every reader with the instance, at any agent and in any datacenter. Since it
//! passes, it changes nothing for DNS or for clients that do not know it.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::{Duration, Instant};

use callboard_cluster::Cluster;
use callboard_proto::api::check::NewCheck;
use callboard_proto::check::{CALLERS_VERDICT, CheckOwner};
use callboard_proto::{
    Check, CheckId, CheckStatus, Index, Instance, InstanceId, Node, NodeName, ServiceName,
};
use callboard_registry::{Command, Missing, NodeUpdate, Registration, Registry};
use parking_lot::Mutex;
use tokio_util::sync::CancellationToken;
use tracing::{info, warn};

use super::collector::Traffic;
use super::verdict::{Candidates, Place, Verdicts};

/// How often the summaries are judged within their interval.
const ROUNDS: u32 = 10;
/// The maximum number of commands in one write.
const BATCH_MAX: usize = 256;

/// Runs until `stop` is cancelled.
pub async fn publish_verdicts(
    cluster: Cluster,
    table: Arc<Mutex<Traffic>>,
    stop: CancellationToken,
) {
    cluster
        .while_leader(stop, || as_leader(&cluster, &table))
        .await;
}

/// Whether an instance or its node has a critical check; maintenance counts as one.
pub fn is_critical(registry: &Registry, node: &NodeName, id: &InstanceId) -> bool {
    let mut checks = registry
        .checks_of(node, id)
        .chain(registry.checks_of(node, &InstanceId::none()));
    checks.any(|check| check.status == CheckStatus::Critical)
}

async fn as_leader(cluster: &Cluster, table: &Mutex<Traffic>) {
    let mut verdicts = Verdicts::default();
    let mut published = BTreeSet::new();
    let mut searched = Index::ZERO;
    let mut rounds = (0..ROUNDS * 6).cycle();
    loop {
        let pause = Duration::from_millis((table.lock().interval_ms() / ROUNDS).into());
        tokio::time::sleep(pause).await;
        let now = Instant::now();
        let registry = cluster.registry();
        let summaries = table.lock().at(now);
        verdicts.update(&summaries, |service| candidates(&registry, service), now);
        // Finds the checks of an earlier leader, a restore or an import.
        if rounds.next() == Some(ROUNDS * 6 - 1)
            && std::mem::replace(&mut searched, registry.checks_index()) != searched
        {
            let found = registry
                .checks()
                .filter(|check| check.id.as_str().starts_with(CALLERS_VERDICT));
            published
                .extend(found.map(|check| (check.node.to_string(), check.instance.to_string())));
        }
        let wanted = verdicts.places();
        let mut commands = Vec::new();
        published.extend(wanted.iter().cloned());
        published.retain(|place| {
            if commands.len() == BATCH_MAX {
                return true;
            }
            let command = change(&registry, place, wanted.contains(place));
            let is_pending = command.is_some();
            commands.extend(command);
            is_pending || wanted.contains(place)
        });
        if !commands.is_empty()
            && let Err(error) = cluster.propose_as_leader(&commands).await
        {
            warn!(
                error = &error as &dyn std::error::Error,
                "could not publish verdicts on instances; retrying"
            );
        }
    }
}

fn candidates(registry: &Registry, service: &str) -> Candidates {
    let Ok(name) = ServiceName::parse(service) else {
        return Candidates {
            places: BTreeSet::new(),
            room: 0,
        };
    };
    let place = |(node, instance): (&Arc<Node>, &Arc<Instance>)| {
        (!is_critical(registry, &node.name, &instance.id))
            .then(|| (node.name.to_string(), instance.id.to_string()))
    };
    let mut places: BTreeSet<Place> = registry.service(&name).filter_map(place).collect();
    let room = places.len() / 2;
    places.extend(registry.mesh_service(&name).filter_map(place));
    Candidates { places, room }
}

/// The command that adds or removes the check of an instance, unless the registry is as wanted.
fn change(registry: &Registry, (node, instance): &Place, is_wanted: bool) -> Option<Command> {
    let node = NodeName::parse(node).ok()?;
    let instance = InstanceId::parse(instance).ok()?;
    let id = CheckId::parse(&format!("{CALLERS_VERDICT}{instance}")).ok()?;
    if registry.check(&node, id.as_str()).is_some() == is_wanted {
        return None;
    }
    if !is_wanted {
        info!(%node, %instance, "the verdict on an instance has ended; it gets its calls again");
        return Some(Command::DeregisterCheck {
            node,
            id,
            missing: Missing::Ignore,
        });
    }
    warn!(%node, %instance, "several callers fail at an instance; all callers will avoid it");
    let mut check = Check {
        node: node.clone(),
        id,
        name: "Avoided by callers".into(),
        status: CheckStatus::Passing,
        notes: "".into(),
        output: "Several callers fail here and succeed at other instances. This ends by itself."
            .into(),
        instance,
        service: ServiceName::none(),
        service_tags: Default::default(),
        kind: "".into(),
        definition: None,
        shown_definition: "".into(),
        owner: CheckOwner::Agent,
        created: Index::ZERO,
        modified: Index::ZERO,
    };
    // Agents of every release leave such a check alone.
    check.set_of_application();
    Some(Command::Register(Box::new(Registration {
        node: Node {
            name: node,
            ..Node::default()
        },
        node_update: NodeUpdate::Skip,
        instance: None,
        checks: vec![NewCheck {
            check,
            status_given: true,
        }],
        checks_replace: false,
    })))
}
