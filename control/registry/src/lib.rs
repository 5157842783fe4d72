//! The registry: a deterministic state machine, driven by commands.
//!
//! `apply` is the only way to change it. It uses no clock, no random numbers and no settings, so
//! replicas that apply the same commands have identical state. Rows are in persistent maps: cloning
//! is cheap, and a reader keeps the state that it started with. `callboard-cluster` applies the
//! commands; all other crates read.
//!
//! [`prepared_query`] evaluates prepared queries, and [`snapshot`] reads and writes archives of a
//! registry.

mod acl;
mod apply;
mod autopilot;
mod bridge;
mod catalog;
mod checkpoint;
mod command;
mod config_entry;
mod connect;
mod coordinate;
mod decision;
mod decoder;
mod excerpt;
mod excerpt_changes;
mod federation;
mod global;
mod history;
mod invariants;
mod kv;
mod mesh;
mod node;
pub mod prepared_query;
mod query;
mod release;
mod restore;
mod row_change;
pub mod service_copy;
mod session;
mod size;
mod slot;
pub mod snapshot;
mod state;
mod table;
mod topic;
mod topic_index;
mod topic_size;
mod txn;

#[cfg(test)]
mod tests;

pub use checkpoint::CheckpointError;
pub use command::{
    ADDRESS_COMMANDS, AclCommand, AclRefusal, Author, AutopilotCommand, AutopilotSettings,
    BRIDGE_COMMANDS, BridgeCommand, BridgeRequest, CaRoot, CaSettings, Command, CommercialSettings,
    ConnectCommand, DECISION_COMMANDS, Decision, DecisionCommand, DecisionVerb, Fact, FactKey,
    Federate, Figures, GlobalKey, GlobalRow, Hidden, HistoryLimits, KvCondition, KvVerb,
    LedgerEntry, LedgerPage, MeshWrite, Missing, NEWEST_COMMANDS, NewTokens, NodeCoordinate,
    NodeUpdate, Note, Outcome, PIECE_MAX, Piece, PrimaryRow, Prune, QueryBody, QueryCommand,
    RELEASE_COMMANDS, REPLICATION_COMMANDS, RESTORE_MAX, RISING_INDEX_COMMANDS, ROOTS_MAX, Refusal,
    Registration, Release, ReleaseCommand, Replicate, RestoreCommand, RowVerb, SECRET_COMMANDS,
    Subject, Tally, TxnFault, TxnOp, TxnOutcome, TxnRow, Write, entry_beginning, known_entry,
};
pub use config_entry::CHAIN_KINDS;
pub use excerpt::Excerpt;
pub use excerpt_changes::{ExcerptChanges, ExcerptVersion};
pub use query::Resolved;
pub use release::{ReleaseMember, Side};
pub use row_change::{CheckChange, RowChange};
pub use session::SessionChange;
pub use size::SizeMeter;
pub use state::Registry;
pub use table::{
    AutopilotRow, BridgeBoard, BridgeRow, ConfigRow, Content, DecisionRow, Federation, QueryRow,
    ServiceRow, Spool, StoredPiece, Version,
};
pub use topic::{AclTopic, ChangedTopics, Topic};
pub use topic_size::is_many;
