//! A whole registry as bytes, and back.
//!
//! The bytes depend on the state only: two replicas at the same index write the same bytes. Only
//! rows are written; indexes over them are rebuilt. The history, the details of rows and the
//! lock delays follow them. `stored` lists the parts that earlier formats lack.

use std::collections::BTreeMap;
use std::io::{Read, Write};
use std::sync::Arc;

use callboard_proto::api::known_process::KnownProcess;
use callboard_proto::bridge::BRIDGE;
use callboard_proto::config_entry::EntryKind;
use callboard_proto::kv::KvEntry;
use callboard_proto::session::SessionRow;
use callboard_proto::text::Text;
use callboard_proto::{Index, Node, NodeName, ServiceName};
use imbl::OrdMap;
use serde::ser::SerializeSeq as _;
use serde::{Deserialize, Serialize, Serializer};

use crate::appendix;
use crate::command::{Hidden, QueryBody, value_bytes};
use crate::decoder::Decoder;
use crate::row::{CheckRow, DetailList, HasRows, InstanceRow};
use crate::size::key_size;
use crate::state::Registry;
use crate::stored::checkpoint_parts::{OLDEST_FORMAT, Part};
use crate::table::stored::OneValue;
use crate::table::{
    AclRows, AclTables, AutopilotRow, ConfigRow, ConnectTable, CoordinateRows, CoordinateTable,
    DecisionRow, KvKey, LockDelay, MeshRows, MeshTable, QueryRow, RecentKeys, ServiceRow, SiteRow,
    SlotRows, SlotTable, Staged, TableIndexes, Tombstones, folded,
};

/// The first byte: the format of the rest, which is [`CommonRows`] and each [`Part`].
const FORMAT: u8 = 14;
/// The first byte of the history: its format.
const HISTORY_FORMAT: u8 = 1;
/// In place of the index after which short-lived keys are forgotten. Something must stand there,
/// because the appendix follows.
const FORGETS_NOTHING: Index = Index(u64::MAX);

type Keys = OrdMap<KvKey, Arc<KvEntry>>;

/// Why bytes are not a registry.
#[derive(Debug, thiserror::Error)]
pub enum CheckpointError {
    /// Reading or writing failed.
    #[error("checkpoint bytes")]
    Io(#[from] std::io::Error),
    /// Another version wrote it.
    #[error(
        "checkpoint format {0} is unknown; this version reads formats {OLDEST_FORMAT} to {FORMAT}"
    )]
    Format(u8),
    /// The bytes are damaged.
    #[error("checkpoint is damaged")]
    Damaged(#[from] postcard::Error),
    /// The rows contradict each other.
    #[error("checkpoint is inconsistent: {0}")]
    Inconsistent(String),
}

/// The rows that every format has. Postcard writes fields in their order without
/// names, so their order and types are part of the format.
#[derive(Serialize)]
struct CommonRows {
    index: Index,
    table_indexes: TableIndexes,
    nodes: Vec<Arc<Node>>,
    /// With the folded name of the node, which the row does not contain.
    instances: Vec<(NodeName, Arc<InstanceRow>)>,
    services: Vec<(ServiceName, Index)>,
    checks: Vec<Arc<CheckRow>>,
    #[serde(serialize_with = "serialize_keys")]
    kv: Keys,
    tombstones: Vec<(Text, Index)>,
    tombstones_floor: Index,
    sessions: Vec<Arc<SessionRow>>,
    config: Vec<(Text, Index, Index)>,
    config_changed: Vec<(EntryKind, Index)>,
    slots: Vec<Arc<SlotRows>>,
    queries: Vec<(QueryBody, Index, Index)>,
    queries_changed: Index,
    acl: AclRows,
    connect: ConnectTable,
    staged: Option<Staged>,
    autopilot: Option<AutopilotRow>,
    coordinates: CoordinateRows,
    mesh: MeshRows,
}

/// The named fields at the end.
#[derive(Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
struct Appendix {
    /// They are read apart, because serde would hold a copy of flattened fields.
    #[serde(flatten, skip_deserializing)]
    details: DetailList,
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    lock_delays: BTreeMap<Text, LockDelay>,
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    known_processes: BTreeMap<Text, KnownProcess>,
}

/// Writes the same bytes as serde's default, but each value in one piece.
fn serialize_keys<S: Serializer>(entries: &Keys, to: S) -> Result<S::Ok, S::Error> {
    #[derive(Serialize)]
    struct Value<'a>(#[serde(serialize_with = "value_bytes::serialize")] &'a [u8]);

    let mut list = to.serialize_seq(Some(entries.len()))?;
    for entry in entries.values() {
        let KvEntry {
            key,
            value,
            flags,
            session,
            lock_index,
            created,
            modified,
        } = &**entry;
        list.serialize_element(&(
            key,
            Value(value),
            flags,
            session,
            lock_index,
            created,
            modified,
        ))?;
    }
    list.end()
}

fn read_key(from: &mut Decoder<'_>) -> Result<KvEntry, CheckpointError> {
    #[derive(Deserialize)]
    struct Value(#[serde(deserialize_with = "value_bytes::deserialize")] Arc<[u8]>);

    let (key, Value(value), flags, session, lock_index, created, modified) = from.value()??;
    Ok(KvEntry {
        key,
        value,
        flags,
        session,
        lock_index,
        created,
        modified,
    })
}

/// Reads keys as changes to the present ones, so that only the differences need memory.
fn read_keys(from: &mut Decoder<'_>, present: &Keys) -> Result<Keys, CheckpointError> {
    let mut keys = present.clone();
    let mut unmatched = present.iter().peekable();

    // Both the present keys and the stored ones are sorted, so one pass merges them.
    for _ in 0..from.value::<usize>()?? {
        let mut entry = read_key(from)?;
        let place = KvKey::from(&entry.key);
        while let Some((absent, _)) = unmatched.next_if(|(known, _)| **known < place) {
            keys.remove(absent);
        }
        match unmatched.next_if(|(known, _)| **known == place) {
            Some((_, known)) if **known == entry => continue,
            Some((_, known)) if known.value == entry.value => entry.value = known.value.clone(),
            _ => {}
        }
        keys.insert(place, Arc::new(entry));
    }

    for (absent, _) in unmatched {
        keys.remove(absent);
    }
    Ok(keys)
}

/// Decodes keys and keeps none.
fn skip_keys(from: &mut Decoder<'_>, _present: &Keys) -> Result<Keys, CheckpointError> {
    for _ in 0..from.value::<usize>()?? {
        read_key(from)?;
    }
    Ok(Keys::new())
}

type KeyReader = fn(&mut Decoder<'_>, &Keys) -> Result<Keys, CheckpointError>;

fn read_staged(
    from: &mut Decoder<'_>,
    present: &Registry,
) -> Result<Option<Staged>, CheckpointError> {
    let Some((id, size, _length, pieces)) = from.value::<Option<(Text, u64, u64, usize)>>()??
    else {
        return Ok(None);
    };
    let mut staged = Staged::new(id, size);
    for _ in 0..pieces {
        staged.push(from.value()??, present.spool.as_deref());
    }
    Ok(Some(staged))
}

impl CommonRows {
    /// Reads the fields in the order of their declaration.
    fn read(
        from: &mut Decoder<'_>,
        present: &Registry,
        keys: KeyReader,
    ) -> Result<CommonRows, CheckpointError> {
        Ok(CommonRows {
            index: from.value()??,
            table_indexes: from.value()??,
            nodes: from.value()??,
            instances: from.value()??,
            services: from.value()??,
            checks: from.value()??,
            kv: keys(from, &present.kv)?,
            tombstones: from.value()??,
            tombstones_floor: from.value()??,
            sessions: from.value()??,
            config: from.value()??,
            config_changed: from.value()??,
            slots: from.value()??,
            queries: from.value()??,
            queries_changed: from.value()??,
            acl: from.value()??,
            connect: from.value()??,
            staged: read_staged(from, present)?,
            autopilot: from.value()??,
            coordinates: from.value()??,
            mesh: from.value()??,
        })
    }

    /// Collects the rows of a registry for the part that all checkpoint formats share. Lookup
    /// tables that can be rebuilt from the rows are left out.
    fn of(registry: &Registry) -> CommonRows {
        CommonRows {
            index: registry.index,
            table_indexes: registry.table_indexes,
            nodes: registry.nodes.values().cloned().collect(),
            instances: registry
                .instances
                .iter()
                .map(|((node, _), row)| (node.clone(), row.clone()))
                .collect(),
            services: registry
                .services
                .values()
                .map(|row| (row.name.clone(), row.index))
                .collect(),
            checks: registry.checks().cloned().collect(),
            kv: registry.kv.clone(),
            tombstones: registry
                .tombstones
                .by_key
                .iter()
                .map(|(key, index)| (key.clone(), *index))
                .collect(),
            tombstones_floor: registry.tombstones.floor,
            sessions: registry.sessions.values().cloned().collect(),
            // Config entries and queries are stored as the JSON that was accepted, and parsed again
            // when they are read.
            config: registry
                .config
                .rows
                .values()
                .map(|row| (row.body.clone(), row.created, row.modified))
                .collect(),
            config_changed: registry
                .config
                .changed
                .iter()
                .map(|(kind, index)| (*kind, *index))
                .collect(),
            slots: registry.slots.rows(),
            queries: registry
                .queries
                .rows
                .values()
                .map(|row| (row.body.clone(), row.created, row.modified))
                .collect(),
            queries_changed: registry.queries.changed,
            acl: registry.acl.rows(),
            connect: registry.connect.clone(),
            staged: registry.staged.clone(),
            autopilot: registry.autopilot.clone(),
            coordinates: registry.coordinates.rows(),
            mesh: registry.mesh.rows(),
        }
    }

    /// Builds a registry from the rows of a checkpoint, and rebuilds the lookup tables that a
    /// checkpoint leaves out.
    fn into_registry(self) -> Result<Registry, String> {
        let mut registry = Registry {
            index: self.index,
            table_indexes: self.table_indexes,
            slots: SlotTable::from_rows(self.slots)?,
            acl: AclTables::from_rows(self.acl),
            connect: self.connect,
            staged: self.staged,
            recent_keys: RecentKeys::starting(self.index),
            autopilot: self.autopilot,
            coordinates: CoordinateTable::from_rows(self.coordinates),
            ..Registry::default()
        };
        registry.restore_catalog(self.nodes, self.services, self.instances, self.checks);

        // The locks of sessions and the total size follow from the keys.
        let locked = self.kv.values().filter(|entry| !entry.session.is_empty());
        registry.locks = locked
            .map(|entry| (entry.session.clone(), entry.key.clone()))
            .collect();
        registry.kv_bytes = self.kv.values().map(|entry| key_size(entry)).sum();
        registry.kv = self.kv;

        registry.tombstones = Tombstones {
            by_index: self
                .tombstones
                .iter()
                .map(|(key, index)| (*index, key.clone()))
                .collect(),
            by_key: self.tombstones.into_iter().collect(),
            floor: self.tombstones_floor,
        };

        registry.sessions_on = self
            .sessions
            .iter()
            .map(|session| (session.node.folded(), session.id.clone()))
            .collect();
        registry.sessions = self
            .sessions
            .into_iter()
            .map(|session| (session.id.clone(), session))
            .collect();

        for (body, created, modified) in self.config {
            let row = ConfigRow::read(body, created, modified)?;
            registry
                .config
                .rows
                .insert((row.entry.kind(), folded(row.entry.name())), row);
        }
        registry.config.changed = self.config_changed.into_iter().collect();

        for (body, created, modified) in self.queries {
            registry
                .queries
                .insert(QueryRow::read(body, created, modified)?);
        }
        registry.queries.changed = self.queries_changed;

        // The members of the mesh follow from the instances; only the numbers of addresses are
        // stored.
        registry.mesh = MeshTable::from_rows(self.mesh, registry.instances.iter())?;
        Ok(registry)
    }
}

impl HasRows for Registry {
    fn list_details(&self, list: &mut DetailList) {
        self.instances.list_details(list);
        self.checks.list_details(list);
        self.decisions.list_details(list);
        self.releases.rows.list_details(list);
    }

    fn take_details(&mut self, list: &mut DetailList) {
        self.instances.take_details(list);
        self.checks.take_details(list);
        self.decisions.take_details(list);
        self.releases.rows.take_details(list);
    }
}

impl Registry {
    /// Writes the whole registry.
    ///
    /// # Errors
    /// When writing fails.
    pub fn write_to(&self, to: &mut dyn Write) -> Result<(), CheckpointError> {
        self.write_agreed_state(to)?;
        self.write_history(to)?;

        let mut fields = Appendix {
            lock_delays: self.lock_delays.clone().into_iter().collect(),
            known_processes: self.known_processes.clone().into_iter().collect(),
            ..Appendix::default()
        };
        self.list_details(&mut fields.details);
        let mut bytes = Vec::new();
        if fields != Appendix::default() {
            appendix::append(&mut bytes, &fields);
        }
        Ok(to.write_all(&bytes)?)
    }

    /// Writes the state that all servers agree on, and compare by its hash. A stored history,
    /// the stored details of rows and the lock delays may differ between servers.
    ///
    /// # Errors
    /// When writing fails.
    pub fn write_agreed_state(&self, mut to: &mut dyn Write) -> Result<(), CheckpointError> {
        let has_sites = !self.sites.is_empty();
        to.write_all(&[if has_sites { FORMAT } else { Part::Acme as u8 }])?;
        postcard::to_io(&CommonRows::of(self), &mut to)?;

        // In the order of `Part`.
        let parts = (
            Vec::from_iter(&self.acl.secrets),
            Vec::from_iter(self.decisions()),
            &self.primary,
            &self.federation,
            Vec::from_iter(self.releases.rows.values().flatten()),
            &self.bridge,
            Vec::from_iter(
                self.acme
                    .iter()
                    .map(|(edge, rows)| (edge, OneValue::of(rows))),
            ),
        );
        postcard::to_io(&parts, &mut to)?;
        if has_sites {
            postcard::to_io(&Vec::from_iter(&self.sites), &mut to)?;
        }
        Ok(())
    }

    fn write_history(&self, mut to: &mut dyn Write) -> Result<(), CheckpointError> {
        let rows = self.history.rows();
        postcard::to_io(&(HISTORY_FORMAT, self.history.limits, rows.len()), &mut to)?;
        for row in rows {
            postcard::to_io(&row, &mut to)?;
        }

        let forgets_after = self.history.forgets_after.unwrap_or(FORGETS_NOTHING);
        postcard::to_io(&forgets_after, &mut to)?;
        Ok(())
    }

    /// Whether a written state has the node of a bridge, and so may hold a move from Consul. Reads
    /// only its beginning.
    ///
    /// # Errors
    /// When [`Self::write_to`] did not write the bytes.
    pub fn has_bridge_node(from: &mut dyn Read) -> Result<bool, CheckpointError> {
        let (_format, _index, _table_indexes, nodes): (u8, Index, TableIndexes, Vec<Node>) =
            Decoder::new(from).value()??;
        Ok(nodes.iter().any(|node| node.name.as_str() == BRIDGE))
    }

    /// Reads a whole registry.
    ///
    /// # Errors
    /// When [`Self::write_to`] did not write the bytes.
    pub fn read_from(from: &mut dyn Read) -> Result<Registry, CheckpointError> {
        Registry::default().read_sharing(from)
    }

    /// As [`Self::read_from`], with the same result, but keys that are equal in this state share
    /// their memory.
    ///
    /// # Errors
    /// When [`Self::write_to`] did not write the bytes.
    pub fn read_sharing(&self, from: &mut dyn Read) -> Result<Registry, CheckpointError> {
        self.read_with(from, read_keys)
    }

    /// Reads a state without the memory for its keys, which are only decoded.
    ///
    /// # Errors
    /// When [`Self::write_to`] did not write the bytes.
    pub fn read_without_keys(from: &mut dyn Read) -> Result<Registry, CheckpointError> {
        Registry::default().read_with(from, skip_keys)
    }

    /// Decodes a checkpoint of any known format, and checks its invariants. `keys` reads the keys,
    /// and may share their memory with those of `self`.
    fn read_with(&self, from: &mut dyn Read, keys: KeyReader) -> Result<Registry, CheckpointError> {
        let mut from = Decoder::new(from);
        // Each read can fail in two ways, hence `??`: by an I/O error, or by malformed bytes.
        let format: u8 = from.value()??;
        if !(OLDEST_FORMAT..=FORMAT).contains(&format) {
            return Err(CheckpointError::Format(format));
        }

        let rows = CommonRows::read(&mut from, self, keys)?;
        let secrets: Vec<(Text, Hidden)> = if Part::Secrets.is_in(format) {
            from.value()??
        } else {
            Vec::new()
        };
        let decisions: Vec<Arc<DecisionRow>> = if Part::Decisions.is_in(format) {
            from.value()??
        } else {
            Vec::new()
        };

        let mut registry = rows
            .into_registry()
            .map_err(CheckpointError::Inconsistent)?;
        registry.acl.secrets = secrets.into_iter().collect();
        registry.decisions = decisions.into_iter().map(|row| (row.key(), row)).collect();

        if Part::Primary.is_in(format) {
            registry.primary = from.value()??;
        }
        if Part::Facts.is_in(format) {
            registry.federation = from.value()??;
        }
        if Part::Releases.is_in(format) {
            registry.restore_releases(from.value()??);
        }
        if Part::Bridge.is_in(format) {
            registry.bridge = from.value()??;
        }
        if Part::Acme.is_in(format) {
            for (edge, value) in from.value::<Vec<(Text, OneValue)>>()?? {
                let rows = value.rows().map_err(CheckpointError::Inconsistent)?;
                registry.acme.insert(edge, rows);
            }
        }
        if Part::Sites.is_in(format) {
            let rows: Vec<(Text, SiteRow)> = from.value()??;
            registry.sites = rows.into_iter().collect();
        }

        // The history is optional in every format, and one of an unknown format is ignored.
        if !from.is_at_end()? && from.value::<u8>()?? == HISTORY_FORMAT {
            registry.history.limits = from.value()??;
            for _ in 0..from.value::<usize>()?? {
                let (subject, row) = from.value()??;
                registry.restore_versions(&subject, row);
            }
            if !from.is_at_end()? {
                let index = from.value()??;
                registry.history.forgets_after = (index != FORGETS_NOTHING).then_some(index);
            }

            let rest = from.rest()?;
            registry.read_details(&rest);
            let fields: Appendix = appendix::take(&rest).0.unwrap_or_default();
            registry.lock_delays = fields.lock_delays.into_iter().collect();
            registry.known_processes = fields.known_processes.into_iter().collect();
        }

        registry.verify().map_err(CheckpointError::Inconsistent)?;
        Ok(registry)
    }

    /// Fills an empty catalog with rows, and builds the indexes over them.
    pub(crate) fn restore_catalog(
        &mut self,
        nodes: Vec<Arc<Node>>,
        services: Vec<(ServiceName, Index)>,
        instances: Vec<(NodeName, Arc<InstanceRow>)>,
        checks: Vec<Arc<CheckRow>>,
    ) {
        let ids = nodes.iter().filter(|node| !node.id.is_empty());
        self.node_ids = ids
            .map(|node| (node.id.clone(), node.name.folded()))
            .collect();
        self.nodes = nodes
            .into_iter()
            .map(|node| (node.name.folded(), node))
            .collect();
        for (name, index) in services {
            let row = ServiceRow::new(name.clone(), index);
            self.services.insert(name.folded(), row);
        }

        for (node, instance) in instances {
            let key = (node, instance.id.clone());
            if let Some(row) = self.services.get_mut(&instance.service.folded()) {
                row.members.insert(key.clone());
            }
            self.instances.insert(key, instance);
        }
        (self.node_addresses, self.instance_addresses) = self.index_addresses();

        for check in checks {
            let node = check.node.folded();
            self.check_owners
                .insert((node.clone(), check.id.clone()), check.instance.clone());
            self.checks
                .insert((node, check.instance.clone(), check.id.clone()), check);
        }
    }
}
