//! The tables of the registry: rows with the indexes over them, and their form in a checkpoint.
//!
//! A table keeps its own indexes consistent; rules between tables are the registry's.

mod acl;
mod autopilot;
mod config_entry;
mod connect;
mod coordinate;
mod decision;
mod id_allocator;
mod indexes;
mod kv_key;
mod mesh;
mod query;
mod service;
mod slots;
mod staged;
mod tombstones;

pub(super) use acl::{AclChanged, AclRows, AclTables};
pub use autopilot::AutopilotRow;
pub use config_entry::ConfigRow;
pub(super) use config_entry::{ConfigTable, folded};
pub(super) use connect::ConnectTable;
pub(super) use coordinate::{CoordinateRows, CoordinateTable};
pub use decision::DecisionRow;
pub(super) use id_allocator::IdAllocator;
pub(super) use indexes::TableIndexes;
pub(super) use kv_key::KvKey;
pub(super) use mesh::{MeshMembers, MeshRows, MeshTable};
pub use query::QueryRow;
pub(super) use query::QueryTable;
pub use service::ServiceRow;
pub(super) use slots::{SlotRows, SlotTable};
pub(super) use staged::Staged;
pub(super) use tombstones::Tombstones;
