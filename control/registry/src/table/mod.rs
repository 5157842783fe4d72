//! The tables of the registry: rows with the indexes over them, and their form in a checkpoint.
//!
//! A table keeps its own indexes consistent; rules between tables are the registry's.

mod acl;
mod acme;
mod autopilot;
mod bridge;
mod check;
mod config_entry;
mod config_rows;
mod connect;
mod coordinate;
mod decision;
mod federation;
mod history;
mod id_allocator;
mod indexes;
mod kv_key;
mod lock_delay;
mod mesh;
mod query;
mod recent_keys;
mod release;
mod service;
mod slots;
mod staged;
pub(crate) mod stored;
mod tombstones;

pub(crate) use acl::{AclChanged, AclRows, AclTables};
pub use acme::AcmeRows;
pub use autopilot::AutopilotRow;
pub use bridge::{BridgeBoard, BridgeRow};
pub(crate) use check::CheckTable;
pub(crate) use config_entry::ConfigTable;
pub use config_rows::ConfigRow;
pub(crate) use config_rows::folded;
pub(crate) use connect::ConnectTable;
pub(crate) use coordinate::{CoordinateRows, CoordinateTable};
pub use decision::DecisionRow;
pub use federation::Federation;
pub use history::{Content, Version};
pub(crate) use history::{HistoryRow, HistoryTable, ROW_OVERHEAD};
pub(crate) use id_allocator::IdAllocator;
pub(crate) use indexes::TableIndexes;
pub(crate) use kv_key::KvKey;
pub use lock_delay::LockDelay;
pub(crate) use mesh::{MeshMembers, MeshRows, MeshTable};
pub use query::QueryRow;
pub(crate) use query::QueryTable;
pub(crate) use recent_keys::RecentKeys;
pub(crate) use release::ReleaseTable;
pub use service::ServiceRow;
pub(crate) use slots::{SlotRows, SlotTable};
pub(crate) use staged::Staged;
pub use staged::{Spool, StoredPiece};
pub(crate) use tombstones::Tombstones;
