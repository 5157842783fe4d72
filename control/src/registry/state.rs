//! The state of the registry, and the record of one command's changes.

use std::sync::Arc;

use callboard_proto::kv::KvEntry;
use callboard_proto::session::SessionRow;
use callboard_proto::text::Text;
use callboard_proto::{Check, CheckId, Index, Instance, InstanceId, Node, NodeName, ServiceName};
use imbl::{OrdMap, OrdSet};

use super::table::{
    AclTables, AutopilotRow, ConfigTable, ConnectTable, CoordinateTable, DecisionRow, KvKey, MeshTable, QueryTable,
    ServiceRow, SlotTable, Staged, TableIndexes, Tombstones,
};
use super::topic::{ChangedTopics, Topic};

/// The whole state. Names are folded in keys; rows keep the case in which they were written.
#[derive(Debug, Clone, Default)]
pub struct Registry {
    pub(super) index: Index,
    pub(super) nodes: OrdMap<NodeName, Arc<Node>>,
    /// The ids of nodes, each with its node.
    pub(super) node_ids: OrdSet<(Text, NodeName)>,
    pub(super) instances: OrdMap<(NodeName, InstanceId), Arc<Instance>>,
    pub(super) services: OrdMap<ServiceName, ServiceRow>,
    /// By node, instance (none for a check of the node) and id.
    pub(super) checks: OrdMap<(NodeName, InstanceId, CheckId), Arc<Check>>,
    /// The instance of each check; check ids are unique on a node.
    pub(super) check_owners: OrdMap<(NodeName, CheckId), InstanceId>,
    /// By node and instance (none for the node itself).
    pub(super) decisions: OrdMap<(NodeName, InstanceId), Arc<DecisionRow>>,
    pub(super) kv: OrdMap<KvKey, Arc<KvEntry>>,
    pub(super) sessions: OrdMap<Text, Arc<SessionRow>>,
    /// The sessions of each node.
    pub(super) sessions_on: OrdSet<(NodeName, Text)>,
    /// The keys locked by each session.
    pub(super) locks: OrdSet<(Text, Text)>,
    pub(super) tombstones: Tombstones,
    pub(super) config: ConfigTable,
    pub(super) acl: AclTables,
    pub(super) connect: ConnectTable,
    pub(super) slots: SlotTable,
    pub(super) queries: QueryTable,
    pub(super) autopilot: Option<AutopilotRow>,
    pub(super) coordinates: CoordinateTable,
    pub(super) mesh: MeshTable,
    pub(super) staged: Option<Staged>,
    pub(super) table_indexes: TableIndexes,
    /// How often this process has replaced the whole state. Not part of the state, and never written.
    pub(super) restore_generation: u64,
}

/// The changes of a command while it is applied.
pub(super) struct Change<'a> {
    /// The index of the command, if it changes anything.
    pub(super) at: Index,
    pub(super) changed: bool,
    pub(super) touched: &'a mut ChangedTopics,
}

impl Change<'_> {
    pub(super) fn touch(&mut self, topic: Topic) -> Index {
        self.changed = true;
        self.touched.add(topic);
        self.at
    }

    /// As [`Self::touch`], for a row that belongs to a node.
    pub(super) fn touch_on(&mut self, node: &NodeName, topic: Topic) -> Index {
        self.touched.add(Topic::Node(node.clone()));
        self.touch(topic)
    }
}

impl Registry {
    /// Marks this state as the replacement of another one.
    #[must_use]
    pub fn replacing(self, other: &Registry) -> Registry {
        Registry { restore_generation: other.restore_generation + 1, ..self }
    }

    /// The number of complete replacements before this state. Indexes of different generations cannot be compared.
    #[must_use]
    pub fn restore_generation(&self) -> u64 {
        self.restore_generation
    }

    /// The index: the number of commands that changed something.
    #[must_use]
    pub fn index(&self) -> Index {
        self.index
    }
}
