//! The replicated registry as the rest of the control node sees it: writes, reads, waiting for
//! changes, leadership and membership.
//!
//! [`Cluster`] is the handle; no type of the consensus engine or of the gossip library is
//! visible outside. A write returns when it is on disk at a quorum and visible on this node.
//!
//! It knows nothing of the routes of the HTTP API, of DNS or of health checks: the crates above
//! plug those in through [`RpcHandlers`].
//!
//! # Invariants
//!
//! - A new state is published before readers are woken, and before its writer gets a response.
//! - A write whose response is lost is repeated only if the log shows that it had no effect.
//! - A command is written only if every node that receives the log has stated that it reads it.
//! - A duty of the leader writes through a [`LeaderTerm`], and so only in the term that decided.
//! - Raft and gossip run in a runtime of their own, so that no request delays a heartbeat.
//!
//! # The way of a write
//!
//! [`Cluster::propose`] queues a command, and `write/batch.rs` joins waiting ones into a log entry.
//! `write/leader_forwarding.rs` hands that to the local log, or to the leader, where it arrives in
//! `rpc/answer.rs`. Once it is committed, `write/machine.rs` applies it on every node and wakes
//! readers through [`watch`]. A read passes [`Cluster::query`], which waits in `read/barrier.rs`.
//!
//! | Module | Responsible for |
//! | --- | --- |
//! | `start`, `handle` | building the [`Cluster`], and its interface |
//! | `leader_term`, `pauses` | the handle of the leader's duties; noticing a pause of this process |
//! | `write`, `read`, [`watch`] | writes, the freshness of reads, and blocked readers |
//! | `gossip`, `membership` | which nodes are up, and which of them receive the log and vote |
//! | `rpc`, `agent` | requests between nodes; client agents without a copy of the registry |
//! | [`links`] | connections to other datacenters |
//! | `comparison`, `upkeep` | background checks of the registry and of this node |
//! | [`acl`], [`tls`], [`auto_encrypt`] | what a token may do; the certificates of a node |
//! | [`tasks`] | the owner of background tasks |
//!
//! # Terms
//!
//! | Term | Means |
//! | --- | --- |
//! | statement | what a member tells the others by gossip: its cluster, release and condition |
//! | excerpt | the rows of the registry that one client agent holds |
//! | observer | a client agent that has an excerpt, and receives no log |
//! | diverged | a node whose registry differs from the leader's, although their logs agree |
//! | duty | a background task whose end is a failure of the node |
//! | greeting | the message that two linked servers exchange every second |

pub mod acl;
mod agent;
pub mod auto_encrypt;
pub mod client_connections;
pub mod commit;
mod comparison;
pub mod descriptors;
mod error;
#[cfg(feature = "testing")]
pub mod fuzz;
mod gossip;
mod handle;
mod http2;
pub mod identity;
pub mod join_command;
mod leader_term;
pub mod links;
mod membership;
mod options;
mod pauses;
pub mod private_files;
mod read;
mod role;
mod rpc;
pub mod sockets;
mod start;
pub mod tasks;
#[cfg(test)]
mod tests;
pub mod timings;
pub mod tls;
pub mod ttl_timers;
mod upkeep;
pub mod watch;
mod write;

pub use agent::access_control::{AccessControl, Agent, AgentResponse, NameLookup, StreamHandler};
pub use agent::certificate_issuer::{
    AgentCertificate, CertificateIssuer, CertificateRequest, Issuing,
};
pub use callboard_consensus::long_work;
pub use error::Error;
pub use gossip::allowed_networks::only_from;
pub use gossip::{
    BROADCAST_MAX, Broadcast, Gossip, GossipOptions, GossipSockets, JoinError, KeyError,
    KeyOperation, KeyReport, Keyring, KeyringOptions, Member, MemberInfo, MemberList, MemberRole,
    MemberStatus, Statement, TimedBroadcast,
};
pub use handle::{Cluster, View};
pub use leader_term::LeaderTerm;
pub use membership::former_address::FormerAddress;
pub use membership::join::retry_join;
pub use membership::leave::ForceLeaveError;
pub use membership::server_info::{Health, ServerHealth, ServerInfo};
pub use options::{BootstrapMode, ClusterOptions, Network};
pub use pauses::Pause;
pub use role::Role;
pub use rpc::{RpcHandlers, RpcServer, RpcTls};
pub use upkeep::certificate_expiry::state_expiry;
pub use upkeep::clock_check::check_clock;
pub use upkeep::decision_expiry::expire_decisions;
pub use upkeep::history_trim::trim_history;
pub use write::leader_memory::{
    CheckTimers, HeartbeatOutcome, PresenceId, SessionHolder, SessionTimers,
};
pub use write::quota::{QUOTA_DEFAULT, Quota};
pub use write::restore::Restore;
