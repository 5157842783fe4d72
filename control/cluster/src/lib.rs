//! The replicated registry as the rest of the control node sees it: writes, reads, waiting for
//! changes, leadership and membership.
//!
//! This crate is internal to the program `callboard`: its items can change in any version.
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
//! - After a change of the voters, those that respond are a majority: `membership/gate.rs`.
//! - A duty of the leader writes through a [`LeaderTerm`], and so only in the term that decided.
//! - Silence counts against a client only while the leader runs and can hear: `pauses.rs`.
//! - Raft and gossip run in a runtime of their own, so that no request delays a heartbeat.
//!
//! # The way of a write
//!
//! [`Cluster::propose`] queues a command, and `write/batch.rs` joins waiting ones into a log entry.
//! `write/leader_forwarding.rs` hands that to the local log, or to the leader, where it arrives in
//! `serve/answer.rs`. Once it is committed, `write/machine.rs` applies it on every node and wakes
//! readers through [`watch`]. A read passes [`Cluster::query`], which waits in
//! `handle/read_barrier.rs`.
//!
//! # Layers
//!
//! Each module imports only those before it.
//!
//! 1. `error`, `identity`, `tasks`, `timings`: helpers.
//! 2. `clock`, `pauses`, `ttl_timers`, `watch`: the time of day, pauses, timers, and blocked readers.
//! 3. `descriptors`, `client_connections`, `refusals`, `sockets`, `http2`: connections.
//! 4. `tls`, `tokens`: the certificates and the tokens of this node.
//! 5. `gossip`, `join_command`: which nodes are up.
//! 6. `rpc`, `feed`: the messages between nodes, their client, and a client agent's servers.
//! 7. `write`: the way from a proposal through the log to the registry.
//! 8. `options`, `handle`, `role`, `leader_term`: the handles of the node and of a leader's duties.
//! 9. `acl`, `auto_encrypt`: what a token may do, and certificates for client agents.
//! 10. `membership`, `comparison`, `upkeep`: who receives the log and votes; background checks.
//! 11. `agent`, `links`: client agents, and connections to other datacenters.
//! 12. `serve`, `start`, `fuzz`: the port between nodes, and what builds all of this.
//!
//! # Terms
//!
//! | Term | Means |
//! | --- | --- |
//! | statement | what a member tells the others by gossip: its cluster, release and condition |
//! | excerpt | the rows of the registry that one client agent holds |
//! | observer | a client agent that has an excerpt, and receives no log |
//! | diverged | a node whose registry differs from the leader's, although their logs agree |
//! | displaced | a server that has lost its data, and began a cluster beside its former one |
//! | cut off | a server that has had no leader for longer than an election takes |
//! | detour | the way to the leader through another server |
//! | duty | a background task whose end is a failure of the node |
//! | greeting | the message that two linked servers exchange every second |

pub mod acl;
mod agent;
pub mod auto_encrypt;
pub mod client_connections;
mod clock;
mod comparison;
pub mod descriptors;
mod error;
mod feed;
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
mod refusals;
mod role;
mod rpc;
mod serve;
pub mod sockets;
mod start;
pub mod tasks;
#[cfg(test)]
mod tests;
pub mod timings;
pub mod tls;
mod tokens;
pub mod ttl_timers;
mod upkeep;
pub mod watch;
mod write;

pub use callboard_consensus::long_work;
pub use clock::{Clock, TimeOfDay};
pub use error::Error;
pub use gossip::allowed_networks::only_from;
pub use gossip::{
    BROADCAST_MAX, Broadcast, Gossip, GossipOptions, GossipSockets, JoinError, KeyError,
    KeyOperation, KeyReport, Keyring, KeyringOptions, Member, MemberInfo, MemberList, MemberRole,
    MemberStatus, Statement, TimedBroadcast,
};
pub use handle::restore::Restore;
pub use handle::{Cluster, View};
pub use leader_term::LeaderTerm;
pub use membership::join::retry_join;
pub use membership::known_members::has_known_members;
pub use membership::leave::{LeaveError, Left};
pub use membership::removal::ForceLeaveError;
pub use membership::stored::FormerAddress;
pub use options::{BootstrapMode, ClusterOptions, Network};
pub use pauses::Pause;
pub use role::Role;
pub use rpc::RpcTls;
pub use rpc::access_control::{
    AccessControl, Agent, AgentResponse, NameLookup, NotPermitted, StreamHandler,
};
pub use rpc::certificate_issuer::{
    AgentCertificate, CertificateIssuer, CertificateRequest, Issuing,
};
pub use rpc::leader_memory::{
    CheckTimers, HeartbeatOutcome, PresenceId, SessionHolder, SessionTimers,
};
pub use rpc::server_info::{Health, ServerHealth, ServerInfo};
pub use serve::{RpcHandlers, RpcServer};
pub use upkeep::certificate_expiry::state_expiry;
pub use upkeep::clock_check::check_clock;
pub use upkeep::decision_expiry::expire_decisions;
pub use upkeep::history_trim::trim_history;
pub use write::quota::{QUOTA_DEFAULT, Quota};
