//! The replicated log of a control node: the only place that names openraft and redb.
//!
//! This crate is internal to the program `callboard`: its items can change in any version.
//!
//! This package knows bytes, not the registry. The caller supplies a [`Machine`]; [`Raft::propose`]
//! makes bytes durable on a quorum, passes them to the machine in log order, and returns the
//! machine's response.
//!
//! # Invariants
//!
//! - An entry or a vote is acknowledged only after its sync. After a failed write, the log accepts
//!   no further one until the process restarts.
//! - A checkpoint is durable under its final name before the entries that it replaces are purged.
//! - A proposer gets its response only after the machine has published the new state.
//! - A node that may have forgotten a promise does not vote: after a restart until the leader's
//!   lease has ended, and with a damaged log until that is repaired.
//!
//! # The way of a proposal
//!
//! [`Raft::propose`] checks the limits and hands the bytes to the engine, which is openraft. The
//! engine appends them through `log/store.rs`, and the thread of `log/disk.rs` syncs them.
//! Meanwhile `network.rs` sends them to the followers, which receive them in [`Raft::answer`]. Once
//! a quorum has stored the entry, `state.rs` applies it and responds to the proposer.
//!
//! # Modules
//!
//! | Module | Responsible for |
//! | --- | --- |
//! | [`raft`] | the handle: propose, read barrier, shutdown |
//! | `membership` | adds, promotes and removes members |
//! | [`machine`] | the interface of the state that entries are applied to |
//! | `state` | applies committed entries, restores and checkpoints the machine |
//! | `log` | entries, vote and committed position: the newest in memory, all of them in append-only files |
//! | `checkpoint` | checkpoint files: format, checksum, retention, which one a restart loads |
//! | `data_dir`, `file_names` | the lock of the data directory; the names of the files in it |
//! | [`folder`] | access to files, which a simulation replaces |
//! | [`offline`] | truncates the log of a stopped node |
//! | `abstention` | when a restarted or damaged node must not vote |
//! | `timers` | heartbeats and election timeouts, only while they are needed |
//! | `recover`, `era` | new members for a cluster that lost its majority |
//! | `fork`, `engine_slot` | discards a history that contradicts the leader's |
//! | `divergence` | replaces a state that differs from the leader's |
//! | `compaction` | frees the space of the log at a start |
//! | `observer` | a node that keeps no log |
//! | `published_status` | publishes the status to subscribers |
//! | `quorum` | whether a leader is in contact with a quorum, and its silence without one |
//! | `responses` | which members have responded lately |
//! | `maintenance` | the background task: publishes the status, takes checkpoints, purges the log |
//! | [`transport`], `network`, `checkpoint_transfer` | messages and checkpoints between nodes, as bytes |
//! | `codec`, `messages` | the encoding of those messages, which all releases share |
//!
//! It is a package of its own because instantiating openraft takes about a minute of compile time.

// This is the first package of the control node that needs Unix.
#[cfg(windows)]
compile_error!("the control node does not support Windows; use Linux or macOS");

mod abstention;
#[cfg(feature = "bugs")]
pub mod bugs;
mod checkpoint;
mod checkpoint_transfer;
mod codec;
mod compaction;
mod data_dir;
mod divergence;
mod engine_slot;
mod era;
mod error;
mod file_names;
pub mod folder;
mod fork;
#[cfg(feature = "testing")]
pub mod fuzz;
mod log;
mod long_work;
pub mod machine;
mod maintenance;
mod membership;
mod messages;
mod network;
mod observer;
pub mod offline;
mod options;
mod published_status;
mod quorum;
pub mod raft;
mod recover;
mod responses;
mod start;
mod state;
mod status;
#[cfg(test)]
mod storage_tests;
mod timers;
pub mod transport;
mod types;

pub use checkpoint::CheckpointReader;
pub use checkpoint_transfer::CheckpointReceiver;
pub use data_dir::OUTDATED;
pub use error::Error;
pub use long_work::long_work;
pub use machine::{Committed, Machine};
pub use options::{Bootstrap, Options};
pub use raft::{Barrier, Proposed, Raft, WithoutLease};
pub use status::{Follower, Leadership, Peer, Role, Status};
pub use transport::{Rpc, Transport, Unreachable};
