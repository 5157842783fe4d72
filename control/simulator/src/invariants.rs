//! The invariants that must hold after every step, that is whenever all tasks wait and time is
//! about to pass.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use callboard_proto::Index;
use callboard_proto::condition::Cause;
use callboard_proto::text::Text;
use callboard_registry::Registry;

use crate::history::{KEYS, value};
use crate::node::{Node, Process};
use crate::system::elapsed;

#[derive(Default)]
pub(crate) struct Invariants {
    nodes: Vec<Observed>,
    /// The whole state at each index that a registry has shown.
    contents: BTreeMap<Index, Vec<u8>>,
    /// For each session, the index of its creation and the time until which its holder may rely on
    /// it.
    pub(crate) leases: BTreeMap<Text, (Index, Duration)>,
    /// An index at which a heartbeat had been accepted, and the time until which no later write may
    /// fail its check.
    pub(crate) heartbeat: Option<(Index, Duration)>,
    pub(crate) steps: u64,
}

struct Observed {
    node: Arc<Node>,
    /// The process at the last step, and the index of its registry.
    last: Option<(Arc<Process>, Index)>,
    /// The last term in which the node led.
    led: u64,
}

impl Invariants {
    /// Starts to observe a new or recovered cluster.
    pub(crate) fn observe(&mut self, nodes: &[Arc<Node>]) {
        let nodes = nodes
            .iter()
            .map(|node| Observed {
                node: node.clone(),
                last: None,
                led: 0,
            })
            .collect();
        *self = Invariants {
            nodes,
            steps: self.steps,
            ..Invariants::default()
        };
    }

    /// Checks every running server, and panics at the first broken invariant.
    pub(crate) fn check(&mut self) {
        self.steps += 1;
        for Observed { node, last, led } in &mut self.nodes {
            let Some(process) = node.process() else {
                continue;
            };
            let name = &node.name;
            let registry = process.cluster.registry();

            // A leader has stored its vote, so no restart may take it back to an earlier term.
            let term = process.cluster.leadership().borrow().term;
            assert!(
                term >= *led,
                "{name} led in term {led}, and is back in term {term}"
            );
            if process.cluster.is_leader() {
                *led = term;
            }

            // A recovery may replace a server's history, so the server is checked only from its
            // first entry after the recovery.
            if process.cluster.is_recovering() {
                *last = None;
                continue;
            }
            if process.cluster.is_diverged() {
                assert!(
                    last.is_none(),
                    "{name} has stopped serving although it had the history of the cluster"
                );
                continue;
            }

            // Within one process the index only rises. The checks below are needed only when it has
            // moved, or the process is new.
            let index = registry.index();
            let before = last
                .replace((process.clone(), index))
                .filter(|(last, _)| Arc::ptr_eq(last, &process));
            match before {
                Some((_, before)) if before == index => continue,
                Some((_, before)) => assert!(
                    before < index,
                    "the index of {name} went from {before} to {index}"
                ),
                None => {}
            }

            assert!(
                *process.watched.lock() == value(&registry, KEYS[0]),
                "a blocked reader of {name} was not woken"
            );

            // All servers must have the same registry at the same index. A restore in progress and
            // lock delays are exempt, because pieces arrive and delays end without a new index.
            let has_delays = registry.lock_delays_since(&Registry::default()).count() > 0;
            if registry.restore_progress().is_none() && !has_delays {
                let content = checkpoint(&registry);
                let known = self
                    .contents
                    .entry(index)
                    .or_insert_with(|| content.clone());
                assert!(
                    *known == content,
                    "two registries differ at index {index}\n{name} has {registry:?}"
                );
            }

            if let Some((accepted, until)) = self.heartbeat {
                let mut failed = registry
                    .checks()
                    .filter(|it| it.details.condition.cause == Cause::Expired);
                assert!(
                    elapsed() >= until || failed.all(|check| check.modified <= accepted),
                    "a check expired before its TTL, at {until:?}"
                );
            }

            // A session must last as long as its holder was promised. One that this server has not
            // applied yet has not ended.
            for (id, (created, until)) in &self.leases {
                let has_ended = index >= *created && registry.session(id).is_none();
                assert!(
                    !has_ended || elapsed() >= *until,
                    "session {id} ended before its TTL, at {until:?}"
                );
            }
        }
    }
}

pub(crate) fn checkpoint(registry: &Registry) -> Vec<u8> {
    let mut bytes = Vec::new();
    registry
        .write_to(&mut bytes)
        .expect("memory can be written");
    bytes
}
