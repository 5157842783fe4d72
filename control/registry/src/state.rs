//! The state of the registry, and the record of one command's changes.

use std::sync::Arc;

use callboard_proto::api::known_process::KnownProcess;
use callboard_proto::kv::KvEntry;
use callboard_proto::session::SessionRow;
use callboard_proto::text::Text;
use callboard_proto::{CheckId, Index, Instance, InstanceId, Node, NodeName, ServiceName};
use imbl::{OrdMap, OrdSet};

use crate::command::PrimaryRow;
use crate::row::InstanceRow;
use crate::table::{
    AclTables, AcmeRows, AddressIndex, AutopilotRow, BridgeRow, CheckTable, ConfigTable,
    ConnectTable, CoordinateTable, DecisionRow, Federation, HistoryTable, KvKey, LockDelay,
    MeshTable, QueryTable, RecentKeys, ReleaseTable, ServiceRow, SiteRow, SlotTable, Spool, Staged,
    TableIndexes, Tombstones,
};
use crate::topic::{ChangedTopics, Topic};

/// The whole state. Names are folded in keys; rows keep the case in which they were written.
#[derive(Debug, Clone, Default)]
pub struct Registry {
    pub(crate) index: Index,
    pub(crate) nodes: OrdMap<NodeName, Arc<Node>>,
    /// The ids of nodes, each with its node.
    pub(crate) node_ids: OrdSet<(Text, NodeName)>,
    pub(crate) node_addresses: AddressIndex,
    pub(crate) instances: OrdMap<(NodeName, InstanceId), Arc<InstanceRow>>,
    pub(crate) instance_addresses: AddressIndex,
    pub(crate) services: OrdMap<ServiceName, ServiceRow>,
    /// By node, instance (none for a check of the node) and id.
    pub(crate) checks: CheckTable,
    /// The instance of each check; check ids are unique on a node.
    pub(crate) check_owners: OrdMap<(NodeName, CheckId), InstanceId>,
    /// By node and instance (none for the node itself).
    pub(crate) decisions: OrdMap<(NodeName, InstanceId), Arc<DecisionRow>>,
    pub(crate) kv: OrdMap<KvKey, Arc<KvEntry>>,
    /// The sum of the sizes of all keys.
    pub(crate) kv_bytes: u64,
    pub(crate) recent_keys: RecentKeys,
    pub(crate) sessions: OrdMap<Text, Arc<SessionRow>>,
    /// The sessions of each node.
    pub(crate) sessions_on: OrdSet<(NodeName, Text)>,
    /// The keys locked by each session.
    pub(crate) locks: OrdSet<(Text, Text)>,
    /// By key. Not part of the agreed state, because a release may lack them.
    pub(crate) lock_delays: OrdMap<Text, LockDelay>,
    /// Not part of the agreed state either.
    pub(crate) known_processes: OrdMap<Text, KnownProcess>,
    pub(crate) tombstones: Tombstones,
    pub(crate) config: ConfigTable,
    pub(crate) releases: ReleaseTable,
    pub(crate) acl: AclTables,
    pub(crate) connect: ConnectTable,
    pub(crate) slots: SlotTable,
    pub(crate) queries: QueryTable,
    pub(crate) autopilot: Option<AutopilotRow>,
    pub(crate) coordinates: CoordinateTable,
    pub(crate) mesh: MeshTable,
    pub(crate) primary: Option<PrimaryRow>,
    pub(crate) federation: Federation,
    pub(crate) bridge: Option<Arc<BridgeRow>>,
    /// By the name of the edges.
    pub(crate) acme: OrdMap<Text, AcmeRows>,
    /// By the name of the datacenter.
    pub(crate) sites: OrdMap<Text, SiteRow>,
    pub(crate) history: HistoryTable,
    pub(crate) staged: Option<Staged>,
    /// Where this process keeps staged pieces; without one, in memory. Not part of the state.
    pub(crate) spool: Option<Arc<dyn Spool>>,
    pub(crate) table_indexes: TableIndexes,
    /// How often this process has replaced the whole state. Not part of the state, and never
    /// written.
    pub(crate) restore_generation: u64,
}

/// The changes of a command while it is applied.
pub(crate) struct Change<'a> {
    /// The index of the command, if it changes anything.
    pub(crate) at: Index,
    pub(crate) changed: bool,
    pub(crate) touched: &'a mut ChangedTopics,
}

impl Change<'_> {
    pub(crate) fn touch(&mut self, topic: Topic) -> Index {
        self.changed = true;
        self.touched.add(topic);
        self.at
    }

    /// As [`Self::touch`], for a row that belongs to a node.
    pub(crate) fn touch_on(&mut self, node: &NodeName, topic: Topic) -> Index {
        self.touched.add(Topic::Node(node.clone()));
        self.touch(topic)
    }

    /// Reports a change of an instance, its checks or its node to the readers of the service for
    /// which it accepts mutual TLS, if there is one.
    pub(crate) fn touch_mesh_of(&mut self, instance: &Instance) {
        if let Some(service) = instance.mesh_service() {
            self.touched.add(Topic::Mesh(service.folded()));
        }
    }
}

impl Registry {
    /// An empty registry that keeps the pieces of a restore in a spool.
    #[must_use]
    pub fn with_spool(spool: Arc<dyn Spool>) -> Registry {
        Registry {
            spool: Some(spool),
            ..Registry::default()
        }
    }

    /// Marks this state as the replacement of another one.
    #[must_use]
    pub fn replacing(self, other: &Registry) -> Registry {
        Registry {
            restore_generation: other.restore_generation + 1,
            spool: other.spool.clone(),
            ..self
        }
    }

    /// The number of complete replacements before this state. Indexes of different generations
    /// cannot be compared.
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
