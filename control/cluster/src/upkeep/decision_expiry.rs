//! Ends operators' decisions about instances and nodes that have been gone for the stated time.
//!
//! The registry has no clock, so the leader measures the time and proposes the end. A new leader
//! measures from its election: a decision may end late, but never early.

use std::collections::HashMap;
use std::time::Duration;

use callboard_proto::{Index, InstanceId, NodeName};
use callboard_registry::{Command, DecisionCommand, DecisionVerb, Registry, Topic};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use tracing::{info, warn};

use crate::handle::Cluster;
use crate::leader_term::LeaderTerm;

/// The pause after a failed write.
const RETRY: Duration = Duration::from_secs(1);
/// How long changes are gathered, because each look reads all decisions.
const GATHER: Duration = Duration::from_millis(500);
/// The pause while no decision waits to expire.
const IDLE: Duration = Duration::from_secs(3600);
/// The maximum number of commands in one write.
const BATCH_MAX: usize = 256;

/// Runs until `stop` is cancelled.
pub async fn expire_decisions(cluster: Cluster, stop: CancellationToken) {
    cluster.while_leader(stop, as_leader).await;
}

async fn as_leader(term: LeaderTerm) {
    let mut absences = Absences::default();
    loop {
        let mut changes = term.hub().subscribe(&[Topic::Decisions]);
        let (mut due, pause) = absences.due(&term.registry(), Instant::now());
        if due.is_empty() {
            tokio::select! {
                () = changes.changed() => tokio::time::sleep(pause.min(GATHER)).await,
                () = tokio::time::sleep(pause) => {}
            }
            continue;
        }
        if term.has_just_resumed() {
            tokio::time::sleep(RETRY).await;
            continue;
        }

        due.truncate(BATCH_MAX);
        let commands: Vec<Command> = due.iter().cloned().map(Command::Decide).collect();
        if let Err(error) = term.propose_all(&commands).await {
            warn!(
                error = &error as &dyn std::error::Error,
                "could not end expired decisions; retrying"
            );
            tokio::time::sleep(RETRY).await;
            continue;
        }
        for DecisionCommand { node, instance, .. } in due {
            info!(%node, %instance, "an operator's decisions expired after the deregistration");
        }
    }
}

/// When this leader first saw each deregistration.
#[derive(Default)]
struct Absences(HashMap<(NodeName, InstanceId, Index), Instant>);

impl Absences {
    /// The decisions that have expired, and the time until the next one does.
    fn due(&mut self, registry: &Registry, now: Instant) -> (Vec<DecisionCommand>, Duration) {
        let known = std::mem::take(&mut self.0);
        let mut due = Vec::new();
        let mut pause = IDLE;
        for row in registry.decisions() {
            let Some(gone) = row.gone else { continue };
            let key = (row.node.clone(), row.instance.clone(), gone);
            let since = known.get(&key).copied().unwrap_or(now);
            self.0.insert(key, since);
            match row.forget_after.saturating_sub(now - since) {
                Duration::ZERO => {
                    let node = row.node.clone();
                    let instance = row.instance.clone();
                    due.push(DecisionCommand {
                        node,
                        instance,
                        verb: DecisionVerb::Expire { gone },
                    });
                }
                left => pause = pause.min(left),
            }
        }
        (due, pause)
    }
}

#[cfg(test)]
mod tests {
    use callboard_proto::{Instance, Node, ServiceName};

    use super::*;
    use callboard_registry::{ChangedTopics, NodeUpdate, Registration};

    #[test]
    fn the_time_counts_from_the_last_deregistration() {
        let node = NodeName::parse("n").unwrap();
        let id = InstanceId::parse("web").unwrap();
        let register = Command::Register(Box::new(Registration {
            node: Node {
                name: node.clone(),
                ..Node::default()
            },
            node_update: NodeUpdate::Put,
            instance: Some(
                Instance {
                    id: id.clone(),
                    service: ServiceName::parse("web").unwrap(),
                    ..Instance::default()
                }
                .into(),
            ),
            checks: Vec::new(),
            checks_replace: false,
        }));
        let deregister = Command::DeregisterNode { node: node.clone() };
        let verb = DecisionVerb::Weigh {
            passing: 3,
            warning: None,
            forget_after: Duration::from_secs(60),
        };
        let mut registry = Registry::default();
        let mut absences = Absences::default();
        let start = Instant::now();
        let mut step = |commands: &[&Command], second: u64| {
            for command in commands {
                registry.apply(Command::clone(command), &mut ChangedTopics::default());
            }
            let (due, pause) = absences.due(&registry, start + Duration::from_secs(second));
            (due.len(), pause.as_secs())
        };
        let decide = Command::Decide(DecisionCommand {
            node,
            instance: id,
            verb,
        });
        assert_eq!(step(&[&register, &decide], 0), (0, IDLE.as_secs()));
        assert_eq!(step(&[&deregister], 1000), (0, 60));
        assert_eq!(step(&[], 1059), (0, 1));
        assert_eq!(step(&[&register, &deregister], 1060), (0, 60));
        assert_eq!(step(&[], 1120).0, 1);
    }
}
