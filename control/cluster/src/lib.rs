//! The replicated registry as the rest of the control node sees it: writes, reads, waiting for
//! changes, leadership and membership.
//!
//! [`Cluster`] is the only handle; no type of the consensus engine or of the gossip library is
//! visible outside. A write returns when it is on disk at a quorum and visible on this node.
//!
//! [`acl`] decides what a token may do, [`tls`] holds the certificates of a node, [`watch`] wakes
//! blocked readers, and [`tasks`] owns background tasks.

pub mod acl;
mod agent;
pub mod auto_encrypt;
pub mod client_connections;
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
pub mod links;
mod membership;
mod options;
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
pub use membership::join::retry_join;
pub use membership::leave::ForceLeaveError;
pub use membership::server_info::{Health, ServerHealth, ServerInfo};
pub use options::{BootstrapMode, ClusterOptions, Network};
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
