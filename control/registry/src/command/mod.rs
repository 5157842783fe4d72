//! Commands: the writes in the replicated log, and their results.
//!
//! A command contains everything that its effect depends on; the registry adds neither time nor
//! random numbers. It was validated before it was proposed; whether it fits the present state is
//! reported by its [`Outcome`].

mod acl;
mod acme;
mod autopilot;
mod bridge;
mod conditional;
mod connect;
mod coordinate;
mod decision;
mod global;
mod kv;
mod mesh;
mod note;
mod outcome;
mod query;
mod registration;
mod release;
mod restore;
mod service_release;
mod site;
mod txn;
pub(crate) mod value_bytes;
pub(crate) mod with_names;
mod write;

pub use acl::{AclCommand, AclRefusal, NewTokens, Write};
pub use acme::AcmeCommand;
pub use autopilot::{AutopilotCommand, AutopilotSettings, CommercialSettings};
pub use bridge::{BridgeCommand, BridgeRequest, LedgerEntry, LedgerPage};
pub use conditional::{Conditional, ConditionalWrite, Premise};
pub use connect::{CaRoot, CaSettings, ConnectCommand, Hidden, ROOTS_MAX};
pub use coordinate::NodeCoordinate;
pub use decision::{DecisionCommand, DecisionVerb};
pub use global::{Fact, FactKey, Federate, GlobalKey, GlobalRow, PrimaryRow, Replicate};
pub use kv::KvCondition;
pub use mesh::MeshWrite;
pub use note::{Author, HistoryLimits, Note, Subject};
pub use outcome::{Outcome, Refusal};
pub use query::{QueryBody, QueryCommand};
pub use registration::{Missing, NodeUpdate, Prune, Registration};
pub use release::{
    NEWEST_COMMANDS, OLDEST_COMMANDS, commands_needed, entry_beginning, known_entry,
};
pub use restore::{PIECE_MAX, Piece, RESTORE_MAX, RestoreCommand, Restoring};
pub use service_release::{Decision, Figures, Release, ReleaseCommand, Tally};
pub use site::{SiteCommand, SiteWrite};
pub use txn::{KvVerb, RowVerb, TxnFault, TxnOp, TxnOutcome, TxnRow};
pub use write::Command;
