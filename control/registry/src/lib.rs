//! The registry: a deterministic state machine, driven by commands.
//!
//! This crate is internal to the program `callboard`: its items can change in any version.
//!
//! `apply` is the only way to change it. It uses no clock, no random numbers and no settings, so
//! replicas that apply the same commands have identical state. Rows are in persistent maps: cloning
//! is cheap, and a reader keeps the state that it started with. `callboard-cluster` applies the
//! commands; all other crates read. This crate knows nothing of the log, the network or HTTP.
//!
//! # Invariants
//!
//! - A command that changes something raises the index by one, and a restore may raise it further.
//!   A command that changes nothing moves no index and wakes no reader.
//! - A refused command has changed no row: it is checked first, or runs on a copy.
//! - Stored logs are replayed by later releases, and members of several releases run together. So
//!   the effect of an existing command never changes; a new effect needs a new command.
//! - `invariants.rs` checks the rules between tables, after every checkpoint that is read.
//!
//! # The way of a command
//!
//! `command/` defines it. [`Registry::apply`] passes it to the file of its topic, such as `kv.rs`
//! or `catalog.rs`, which changes the rows in `state.rs` and `table/`. Each change is reported to
//! `Change::touch`, which collects the [`Topic`]s whose readers must wake.
//!
//! | Files | Responsible for |
//! | --- | --- |
//! | `row`, [`appendix`] | instances and checks in memory; the fields that rows and messages gain |
//! | `node`, `catalog`, `address`, `decision`, `mesh`, `slot`, `coordinate`, `last_resort` | the catalog |
//! | `kv`, `session`, `lock_delay`, `txn`, `history` | keys, locks, transactions and earlier versions |
//! | `acl`, `config_entry`, `connect`, `autopilot` | access control, rules, the CA and settings |
//! | `query`, [`prepared_query`] | storing and evaluating prepared queries |
//! | `release`, `bridge` | guarded releases of services; a move from Consul |
//! | `acme` | what edges share to get certificates |
//! | `stored` | what earlier releases have stored |
//! | `global`, `federation`, [`service_copy`] | what datacenters share |
//! | `excerpt`, `excerpt_changes` | the rows that a client agent gets |
//! | `checkpoint`, [`snapshot`], `restore` | the whole state as bytes, as an archive, and back |
//!
//! # Terms
//!
//! | Term | Means |
//! | --- | --- |
//! | folded | in lower case, the form of a name in the key of a table |
//! | to touch a topic | to report its change; returns the index of the command |
//! | decision | maintenance or weights that an operator has set, and that outlast a registration |
//! | hold | a critical check that keeps callers from an instance during a release |
//! | fact | a statement that linked datacenters share, such as the deletion of a token |

mod acl;
mod acme;
mod address;
pub mod appendix;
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
mod ensure;
mod excerpt;
mod excerpt_changes;
mod federation;
mod global;
mod history;
mod invariants;
mod known_processes;
mod kv;
mod last_resort;
mod lock_delay;
mod mesh;
mod node;
mod premise;
pub mod prepared_query;
mod query;
mod release;
mod restore;
mod row;
mod row_change;
pub mod service_copy;
mod session;
mod site;
mod size;
mod slot;
pub mod snapshot;
mod state;
mod stored;
mod table;
mod topic;
mod topic_index;
mod topic_size;
mod txn;

#[cfg(test)]
mod tests;

pub use checkpoint::CheckpointError;
pub use command::{
    AclCommand, AclRefusal, AcmeCommand, Author, AutopilotCommand, AutopilotSettings,
    BridgeCommand, BridgeRequest, CaRoot, CaSettings, Command, CommercialSettings, Conditional,
    ConditionalWrite, ConnectCommand, Decision, DecisionCommand, DecisionVerb, Fact, FactKey,
    Federate, Figures, GlobalKey, GlobalRow, Hidden, HistoryLimits, KvCondition, KvVerb,
    LedgerEntry, LedgerPage, MeshWrite, Missing, NEWEST_COMMANDS, NewTokens, NodeCoordinate,
    NodeUpdate, Note, OLDEST_COMMANDS, Outcome, PIECE_MAX, Piece, Premise, PrimaryRow, Prune,
    QueryBody, QueryCommand, RESTORE_MAX, ROOTS_MAX, Refusal, Registration, Release,
    ReleaseCommand, Replicate, RestoreCommand, Restoring, RowVerb, SiteCommand, SiteWrite, Subject,
    Tally, TxnFault, TxnOp, TxnOutcome, TxnRow, Write, commands_needed, entry_beginning,
    known_entry,
};
pub use config_entry::CHAIN_KINDS;
pub use excerpt::Excerpt;
pub use excerpt_changes::{ExcerptChanges, ExcerptVersion};
pub use query::Resolved;
pub use release::{ReleaseMember, Side};
pub use row::{
    CheckDetails, CheckRow, DetailList, Fields, HasRows, InstanceDetails, InstanceRow, NewCheckRow,
    ReleaseDetails, Row,
};
pub use row_change::{CheckChange, RowChange};
pub use session::SessionChange;
pub use size::SizeMeter;
pub use state::Registry;
pub use stored::OLDEST_PEER;
pub use table::{
    AcmeRows, AutopilotRow, BridgeBoard, BridgeRow, ConfigRow, Content, DecisionRow, Federation,
    LockDelay, QueryRow, ServiceRow, SiteRow, Spool, StoredPiece, Version,
};
pub use topic::{AclTopic, ChangedTopics, Topic};
pub use topic_size::is_many;
