//! The replicated registry as the rest of the control node sees it: writes, reads, waiting for changes, leadership and
//! membership.
//!
//! [`Cluster`] is the only handle; no type of the consensus engine or of the gossip library is visible outside. A write
//! returns when it is on disk at a quorum and visible on this node.

mod access_control;
mod agent_forwarding;
mod autopilot;
mod batch;
mod bootstrap;
mod bootstrap_promise;
mod cluster_id;
mod coordinates;
mod decision_expiry;
mod deregister_member;
mod error;
mod gossip;
mod handle;
mod hanging_log;
mod health;
mod health_history;
mod join;
mod known_members;
mod leader_forwarding;
mod leader_memory;
mod leader_request;
mod leave;
mod lock_delay;
mod log_entry;
mod machine;
mod observer;
mod operator_log;
mod options;
mod outdated;
mod read_barrier;
mod readers;
mod reconcile;
mod recovery;
mod rpc;
mod server_info;
mod servers;
pub mod sockets;
mod start;
#[cfg(test)]
mod tests;
mod write_outcomes;

pub use access_control::{AccessControl, Agent, AgentResponse, NameLookup, StreamHandler};
pub use decision_expiry::expire_decisions;
pub use error::Error;
pub use gossip::{
    BROADCAST_MAX, Broadcast, Gossip, GossipOptions, GossipSockets, JoinError, KeyError, KeyOperation, KeyReport,
    Keyring, KeyringOptions, Member, MemberInfo, MemberList, MemberRole, MemberStatus, Statement, TimedBroadcast,
};
pub use handle::{Cluster, View};
pub use join::retry_join;
pub use leader_memory::{HeartbeatOutcome, LeaderMemory, PresenceId};
pub use leave::ForceLeaveError;
pub use options::{BootstrapMode, ClusterOptions, Network};
pub use rpc::RpcTls;
pub use server_info::{Health, ServerHealth, ServerInfo};
