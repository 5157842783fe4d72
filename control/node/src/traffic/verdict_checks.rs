//! Publishes the leader's verdicts on instances, each as a passing check.
//!
//! A check reaches every reader with the instance, at any agent and in any datacenter. Since it
//! passes, it changes nothing for DNS or for clients that do not know it.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::{Duration, Instant};

use callboard_cluster::{Cluster, LeaderTerm};
use callboard_diagnosis::traffic::{Candidates, InstanceKey, Traffic, Verdicts};
use callboard_proto::check::{CALLERS_VERDICT, CheckOwner};
use callboard_proto::{
    Check, CheckId, CheckStatus, Index, InstanceId, Node, NodeName, ServiceName,
};
use callboard_registry::{
    CheckRow, Command, InstanceRow, Missing, NodeUpdate, Registration, Registry,
};
use parking_lot::Mutex;
use tokio_util::sync::CancellationToken;
use tracing::{info, warn};

/// How often the summaries are judged within their interval.
const ROUNDS_PER_INTERVAL: u32 = 10;
/// After how many rounds the registry is searched for verdicts that this leader did not publish.
const ROUNDS_PER_SEARCH: u32 = ROUNDS_PER_INTERVAL * 6;
/// The maximum number of commands in one write.
const BATCH_MAX: usize = 256;

/// Runs until `stop` is cancelled.
pub async fn publish_verdicts(
    cluster: Cluster,
    table: Arc<Mutex<Traffic>>,
    stop: CancellationToken,
) {
    cluster
        .while_leader(stop, |term| as_leader(term, &table))
        .await;
}

/// Whether an instance or its node has a critical check; maintenance counts as one.
pub fn is_critical(registry: &Registry, node: &NodeName, id: &InstanceId) -> bool {
    let mut checks = registry
        .checks_of(node, id)
        .chain(registry.checks_of(node, &InstanceId::none()));
    checks.any(|check| check.status == CheckStatus::Critical)
}

/// Decides in rounds, from the calls that processes report, which instances all callers should
/// avoid. Each such *verdict* is published as a check in the registry, which is removed when the
/// verdict ends.
async fn as_leader(term: LeaderTerm, table: &Mutex<Traffic>) {
    let mut verdicts = Verdicts::default();
    // The instances that have or should have a check.
    let mut published = BTreeSet::new();
    let mut searched_index = Index::ZERO;
    let mut rounds = (0..ROUNDS_PER_SEARCH).cycle();

    loop {
        let pause =
            Duration::from_millis((table.lock().interval_ms() / ROUNDS_PER_INTERVAL).into());
        tokio::time::sleep(pause).await;

        let now = Instant::now();
        let registry = term.registry();
        let summaries = table.lock().at(now);
        verdicts.update(&summaries, |service| candidates(&registry, service), now);

        // The checks of an earlier leader, a restore or an import must end too. The search reads
        // all checks, so it is rare, and skipped if none has changed.
        let is_search_due = rounds.next() == Some(ROUNDS_PER_SEARCH - 1);
        if is_search_due && searched_index != registry.checks_index() {
            searched_index = registry.checks_index();
            let found = registry
                .checks()
                .filter(|check| check.id.as_str().starts_with(CALLERS_VERDICT));
            published
                .extend(found.map(|check| (check.node.to_string(), check.instance.to_string())));
        }

        let commands = next_batch(&registry, &verdicts.instances(), &mut published);
        if let Err(error) = term.propose_all(&commands).await {
            warn!(
                error = &error as &dyn std::error::Error,
                "could not publish verdicts on instances; retrying"
            );
        }
    }
}

/// The commands that bring the checks of the registry closer to those that are `wanted`. An
/// instance leaves `published` only once the registry has no check for it, so that a failed write
/// is repeated.
fn next_batch(
    registry: &Registry,
    wanted: &BTreeSet<InstanceKey>,
    published: &mut BTreeSet<InstanceKey>,
) -> Vec<Command> {
    let mut commands = Vec::new();
    published.extend(wanted.iter().cloned());
    published.retain(|instance| {
        if commands.len() == BATCH_MAX {
            return true;
        }
        let command = change(registry, instance, wanted.contains(instance));
        let is_pending = command.is_some();
        commands.extend(command);
        is_pending || wanted.contains(instance)
    });
    commands
}

/// The instances of a service that are not critical, and their proxies. At most half as many as
/// there are instances may be avoided.
fn candidates(registry: &Registry, service: &str) -> Candidates {
    let Ok(name) = ServiceName::parse(service) else {
        return Candidates {
            instances: BTreeSet::new(),
            verdicts_max: 0,
        };
    };

    let instance = |(node, instance): (&Arc<Node>, &Arc<InstanceRow>)| {
        (!is_critical(registry, &node.name, &instance.id))
            .then(|| (node.name.to_string(), instance.id.to_string()))
    };

    let mut instances: BTreeSet<InstanceKey> =
        registry.service(&name).filter_map(instance).collect();
    let verdicts_max = instances.len() / 2;
    instances.extend(registry.mesh_service(&name).filter_map(instance));
    Candidates {
        instances,
        verdicts_max,
    }
}

/// Returns the command that adds or removes the check that tells all callers to avoid an instance;
/// none if the registry is already as wanted.
///
/// The check is passing, so that it changes nothing for DNS or for clients that do not know it.
fn change(registry: &Registry, (node, instance): &InstanceKey, is_wanted: bool) -> Option<Command> {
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
    let check = Check {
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

    // An agent removes the checks of its node that it does not know. In every Callboard version, it
    // leaves those alone that are marked as an application's.
    let check = CheckRow::of_application(check);
    Some(Command::Register(Box::new(Registration {
        node: Node {
            name: node,
            ..Node::default()
        },
        node_update: NodeUpdate::Skip,
        instance: None,
        checks: vec![check.into_new(true)],
        checks_replace: false,
    })))
}
