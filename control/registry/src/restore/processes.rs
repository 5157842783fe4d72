//! Keeps what running processes have in the registry across a restore: their instances, their
//! sessions and their locks. A snapshot would only drop new ones, and bring dead ones back.

use std::sync::Arc;

use callboard_proto::check::SERF_HEALTH;
use callboard_proto::check_type::CheckType;
use callboard_proto::kv::{KvEntry, SEMAPHORE_FLAGS};
use callboard_proto::text::Text;
use callboard_proto::{InstanceId, Node, NodeName};

use crate::command::{Missing, NodeUpdate, Prune, Registration};
use crate::row::{CheckRow, InstanceRow};
use crate::state::{Change, Registry};

impl Registry {
    /// Gives this restored state the processes of `present`, the state that it replaces. Those of
    /// a snapshot of the same cluster (`is_own`) have ended, unless `present` has them too. Those
    /// of another cluster may be about to move here.
    pub(super) fn keep_processes(
        &mut self,
        present: &Registry,
        is_own: bool,
        change: &mut Change<'_>,
    ) {
        for (id, session) in &self.sessions.clone() {
            if present.session(id).map_or(is_own, |now| now != session) {
                self.end_session(id, change);
            }
        }
        self.lock_delays = present.lock_delays.clone();
        self.known_processes = present.known_processes.clone();

        let steering = if is_own { present } else { &*self }.before_steering();
        if is_own {
            self.turn_back_catalog(present, change);
        } else {
            self.yield_names(present, change);
            self.copy_catalog(present, Registry::has_process, change);
        }
        if let Some(steering) = steering {
            self.keep_steering(&steering, change);
        }

        self.keep_locks(present, change);
    }

    /// Whether a process keeps an instance registered: by heartbeats, or as the agent of its node.
    /// Without an id, whether the node has an agent.
    fn has_process(&self, node: &NodeName, id: &InstanceId) -> bool {
        let has_agent = self.check(node, SERF_HEALTH).is_some();
        let Some(instance) = self.instance(node, id.as_str()) else {
            return has_agent;
        };

        let mut checks = self.checks_of(node, id);
        (has_agent && !instance.is_of_application())
            || checks.any(|check| *check.kind == *CheckType::Ttl.name())
    }

    /// Gives each name that an agent has now to that agent. The sessions of its namesake in the
    /// snapshot end, since nothing else would end those without a TTL.
    fn yield_names(&mut self, present: &Registry, change: &mut Change<'_>) {
        for (key, node) in &present.nodes {
            let has_namesake = self.node(key).is_some_and(|saved| saved.id != node.id);
            if has_namesake && present.has_process(key, &InstanceId::none()) {
                self.end_sessions_on(key, change);
                self.put_node(key, Node::clone(node), change);
            }
        }
    }

    /// Takes the catalog of `present`, in which only what was registered by hand becomes as saved.
    fn turn_back_catalog(&mut self, present: &Registry, change: &mut Change<'_>) {
        let saved = self.clone();
        self.nodes = present.nodes.clone();
        self.node_ids = present.node_ids.clone();
        self.node_addresses = present.node_addresses.clone();
        self.instances = present.instances.clone();
        self.instance_addresses = present.instance_addresses.clone();
        self.services = present.services.clone();
        self.checks = present.checks.clone();
        self.check_owners = present.check_owners.clone();
        self.slots = present.slots.clone();
        self.mesh = present.mesh.clone();
        self.coordinates = present.coordinates.clone();
        // These have checks in the catalog, and an old one would hold back a running instance.
        self.decisions = present.decisions.clone();
        self.releases = present.releases.clone();

        for (node, id) in present.instances.keys() {
            if !present.has_process(node, id) && saved.instance(node, id.as_str()).is_none() {
                self.deregister_instance(node, id, Prune::Keep, Missing::Ignore, change);
            }
        }
        for node in present.nodes.keys() {
            let is_unused = self.instances_on(node).next().is_none()
                && present.sessions_on(node).next().is_none()
                && !present.has_process(node, &InstanceId::none());
            if is_unused && saved.node(node).is_none() {
                self.deregister_node(node, change);
            }
        }

        let is_by_hand = |saved: &Registry, node: &NodeName, id: &InstanceId| {
            let is_present = id.is_none() || present.instance(node, id.as_str()).is_some();
            let runs = is_present && present.has_process(node, id);
            !saved.has_process(node, id) && !runs
        };
        self.copy_catalog(&saved, is_by_hand, change);
    }

    /// Registers the nodes and instances of another state that `is_wanted` selects, with their
    /// checks and decisions. It gets no id for a node.
    fn copy_catalog(
        &mut self,
        from: &Registry,
        is_wanted: impl Fn(&Registry, &NodeName, &InstanceId) -> bool,
        change: &mut Change<'_>,
    ) {
        for (key, node) in &from.nodes {
            let instances = from.instances_on(key).map(|row| row.id.clone());
            for id in std::iter::once(InstanceId::none()).chain(instances) {
                if !is_wanted(from, key, &id) {
                    continue;
                }

                // Maintenance and holds follow from decisions and releases.
                let checks = from.checks_of(key, &id);
                let checks = checks.filter(|check| !from.is_decided(key, &check.id));
                let registration = Registration {
                    node: Node::clone(node),
                    node_update: if id.is_none() {
                        NodeUpdate::Put
                    } else {
                        NodeUpdate::Ensure
                    },
                    instance: from.registration(key, &id).map(|it| InstanceRow::clone(it)),
                    checks: checks
                        .map(|check| CheckRow::clone(check).into_new(true))
                        .collect(),
                    checks_replace: true,
                };
                // This is refused only if a live node has the id. Gossip settles that.
                self.register(registration, change);
                self.copy_decisions(from, &(key.clone(), id), change);
            }
        }
    }

    /// Takes over the sessions of `present`, each with exactly the keys that it holds there.
    fn keep_locks(&mut self, present: &Registry, change: &mut Change<'_>) {
        for session in present.sessions() {
            let saved: Vec<Text> = self.locked_by(&session.id).cloned().collect();
            for key in saved {
                self.unlock(&key, change);
            }

            self.insert_session(session.clone());
            for key in present.locked_by(&session.id) {
                self.keep_key(present.kv_get(key));
            }
            // Its holder then gets the lock delay to stop, as after any end of a session.
            if self.check_dependencies(session).is_err() {
                self.end_session(&session.id, change);
            }
        }

        // A semaphore lists its holders in a key that is not locked.
        let keys = present.kv.values();
        for entry in keys.filter(|it| it.flags == SEMAPHORE_FLAGS && it.session.is_empty()) {
            self.keep_key(Some(entry));
        }
    }

    fn keep_key(&mut self, entry: Option<&Arc<KvEntry>>) {
        if let Some(entry) = entry {
            self.tombstones.remove(&entry.key);
            self.put_entry(KvEntry::clone(entry));
        }
    }
}
