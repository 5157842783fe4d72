//! The replicated registry as the rest of the control node sees it: writes, reads, waiting for changes, leadership and
//! membership.
//!
//! [`Cluster`] is the only handle; no type of the consensus engine or of the gossip library is visible outside. A write
//! returns when it is on disk at a quorum and visible on this node.
//!
//! [`acl`] decides what a token may do, [`tls`] holds the certificates of a node, and [`watch`] wakes blocked readers.

mod access_control;
pub mod acl;
mod agent_forwarding;
mod allowed_networks;
pub mod auto_encrypt;
mod batch;
mod certificate_expiry;
mod certificate_issuer;
pub mod client_connections;
mod comparison;
mod cut_off;
mod decision_expiry;
pub mod descriptors;
mod error;
#[cfg(feature = "testing")]
pub mod fuzz;
mod gossip;
mod handle;
mod hanging_log;
mod history_trim;
pub mod identity;
mod leader_forwarding;
mod leader_memory;
mod leader_request;
pub mod links;
mod lock_delay;
mod log_entry;
mod machine;
mod membership;
mod observer;
mod operator_log;
mod options;
mod outdated;
pub mod private_files;
mod quota;
mod read_barrier;
mod readers;
mod recovery;
mod restore;
mod rpc;
mod size_monitor;
pub mod sockets;
mod spool;
mod start;
mod state_hash;
#[cfg(test)]
mod tests;
pub mod timings;
pub mod tls;
pub mod ttl_timers;
pub mod watch;
mod write_outcomes;

pub use access_control::{AccessControl, Agent, AgentResponse, NameLookup, StreamHandler};
pub use allowed_networks::only_from;
pub use certificate_expiry::state_expiry;
pub use certificate_issuer::{AgentCertificate, CertificateIssuer, CertificateRequest, Issuing};
pub use decision_expiry::expire_decisions;
pub use error::Error;
pub use gossip::{
    BROADCAST_MAX, Broadcast, Gossip, GossipOptions, GossipSockets, JoinError, KeyError, KeyOperation, KeyReport,
    Keyring, KeyringOptions, Member, MemberInfo, MemberList, MemberRole, MemberStatus, Statement, TimedBroadcast,
};
pub use handle::{Cluster, View};
pub use history_trim::trim_history;
pub use leader_memory::{CheckTimers, HeartbeatOutcome, PresenceId, SessionHolder, SessionTimers};
pub use membership::join::retry_join;
pub use membership::leave::ForceLeaveError;
pub use membership::server_info::{Health, ServerHealth, ServerInfo};
pub use options::{BootstrapMode, ClusterOptions, Network};
pub use quota::{QUOTA_DEFAULT, Quota};
pub use restore::Restore;
pub use rpc::{RpcHandlers, RpcServer, RpcTls};
