//! Writes, reads, renames and removes nodes.
//!
//! A name stays reserved for its node while that node is alive. An id belongs to one node: a
//! registration of the same id under another name replaces the old node and everything on it.

use std::sync::Arc;

use callboard_proto::check::SERF_HEALTH;
use callboard_proto::text::Text;
use callboard_proto::{CheckStatus, Index, InstanceId, Node, NodeName};

use crate::command::{NodeUpdate, Outcome, Refusal};
use crate::state::{Change, Registry};
use crate::topic::Topic;

impl Registry {
    /// The only node whose id begins with `prefix`. As in Consul, it consists of whole bytes.
    #[must_use]
    pub fn node_by_id(&self, prefix: &str) -> Option<&Arc<Node>> {
        let prefix = prefix.to_ascii_lowercase();
        let digits = prefix.bytes().filter(u8::is_ascii_hexdigit).count();
        let from = self
            .node_ids
            .range((prefix.as_str().into(), NodeName::none())..);
        let mut found = from.take_while(|(id, _)| id.starts_with(&prefix));
        let (_, name) = found
            .next()
            .filter(|_| digits > 0 && digits % 2 == 0 && found.next().is_none())?;
        self.nodes.get(name)
    }

    /// Refuses a write that would take the name or the id of another node that is alive.
    pub(crate) fn check_node_name(
        &self,
        key: &NodeName,
        node: &Node,
        update: NodeUpdate,
    ) -> Result<(), Refusal> {
        let known = self.nodes.get(key);
        match update {
            NodeUpdate::Skip if known.is_none() => return Err(Refusal::MissingNode),
            NodeUpdate::Skip | NodeUpdate::Ensure => return Ok(()),
            NodeUpdate::Put => {}
        }

        let name_has_other_id =
            |known: &Node| !node.id.is_empty() && !known.id.is_empty() && node.id != known.id;
        if let Some(known) = known
            && name_has_other_id(known)
            && self.is_alive(key)
        {
            return Err(name_reserved(node, &node.name, known));
        }

        // A rename removes the node with the former name, which must not be alive then.
        match self.former_self(key, node) {
            Some(former) if self.is_alive(&former.name.folded()) => {
                Err(name_reserved(node, &former.name, former))
            }
            _ => Ok(()),
        }
    }

    /// The node with the same id and another name, which this one replaces.
    pub(crate) fn former_self(&self, key: &NodeName, node: &Node) -> Option<&Arc<Node>> {
        self.nodes_with_id(&node.id)
            .find(|other| other.name.folded() != *key)
    }

    /// The nodes with exactly this id; none for an empty one.
    pub fn nodes_with_id<'a>(&'a self, id: &str) -> impl Iterator<Item = &'a Arc<Node>> + use<'a> {
        let id = Text::from(id);
        self.node_ids
            .range((id.clone(), NodeName::none())..)
            .take_while(move |(other, _)| *other == id)
            .filter_map(|(_, name)| self.nodes.get(name))
    }

    /// Returns whether the cluster members see the node as alive.
    fn is_alive(&self, key: &NodeName) -> bool {
        self.check(key, SERF_HEALTH)
            .is_some_and(|check| check.status != CheckStatus::Critical)
    }

    pub(crate) fn put_node(&mut self, key: &NodeName, mut node: Node, change: &mut Change<'_>) {
        let known = self.nodes.get(key).cloned();
        if known.as_ref().is_some_and(|known| known.same_as(&node)) {
            return;
        }

        node.created = known.as_ref().map_or(change.at, |known| known.created);
        node.modified = change.touch_on(key, Topic::Nodes);
        self.table_indexes.nodes = change.at;
        if let Some(known) = &known {
            self.node_ids.remove(&(known.id.clone(), key.clone()));
        }
        if !node.id.is_empty() {
            self.node_ids.insert((node.id.clone(), key.clone()));
        }
        let former = known.as_ref().map(|known| &*known.address);
        self.node_addresses.replace(key, former, &node.address);

        self.nodes.insert(key.clone(), Arc::new(node));
        self.bump_services_on(key, change);
        if known.is_none() {
            self.note_node_returned(key, change);
        }
    }

    pub(crate) fn deregister_node(&mut self, node: &NodeName, change: &mut Change<'_>) -> Outcome {
        let key = node.folded();
        if !self.nodes.contains_key(&key) {
            return Outcome::Done;
        }

        // First, so that removed checks need not search for dependent sessions.
        self.end_sessions_on(&key, change);
        let instances: Vec<_> = self
            .instances_on(&key)
            .map(|instance| instance.id.clone())
            .collect();
        for id in instances {
            self.remove_instance(&key, &id, change);
        }
        let checks: Vec<_> = self.checks_on(&key).map(|check| check.id.clone()).collect();
        for id in checks {
            self.remove_check(&key, &id, change);
        }

        self.note_gone(&key, &InstanceId::none(), change);
        self.remove_coordinate(&key, change);
        if let Some(node) = self.nodes.remove(&key) {
            self.node_ids.remove(&(node.id.clone(), key.clone()));
            self.node_addresses.remove(&key, &node.address);
        }
        self.table_indexes.nodes = change.touch_on(&key, Topic::Nodes);
        Outcome::Done
    }
}

fn name_reserved(node: &Node, name: &NodeName, holder: &Node) -> Refusal {
    Refusal::NameReserved {
        id: node.id.clone(),
        name: name.clone(),
        holder: holder.id.clone(),
        address: holder.address.clone(),
    }
}

impl Registry {
    /// All nodes, by name.
    pub fn nodes(&self) -> impl Iterator<Item = &Arc<Node>> {
        self.nodes.values()
    }

    /// One node.
    #[must_use]
    pub fn node(&self, name: &NodeName) -> Option<&Arc<Node>> {
        self.nodes.get(&name.folded())
    }

    /// The index of the last change of any node.
    #[must_use]
    pub fn nodes_index(&self) -> Index {
        self.table_indexes.nodes
    }
}
