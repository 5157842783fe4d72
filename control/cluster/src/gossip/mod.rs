//! Membership by gossip: which nodes are up, which are gone, and broadcasts to all of them.
//!
//! The protocol is SWIM (Das et al. 2002), implemented by foca, over UDP; whole member lists travel
//! over TCP when two nodes connect, and so do datagrams where UDP is closed. Delivery is best
//! effort, so nothing durable is sent this way. Round-trip times measured here give each node its
//! network coordinate. [`Gossip`] is the handle; no type of foca is visible outside this module.

pub(crate) mod allowed_networks;
mod broadcast;
mod coordinate_probe;
pub(crate) mod displacement;
mod error;
mod foca_config;
mod foreign;
#[cfg(feature = "testing")]
pub(crate) mod fuzz;
mod handle;
pub(crate) mod join;
mod key_identity;
mod keyed_connection;
mod keyring;
mod keyring_operation;
mod member_info;
mod member_list;
mod name_clash;
pub(crate) mod obstacle;
mod options;
mod outbox;
mod push_pull;
mod rejoin;
mod serve;
mod start;
mod statement;
mod task;
mod tcp_fallback;
mod vivaldi;

pub use broadcast::{BROADCAST_MAX, Broadcast, TimedBroadcast};
pub use error::JoinError;
pub use handle::Gossip;
pub use keyring::{KeyError, Keyring, KeyringOptions};
pub use keyring_operation::KeyReport;
pub use member_info::{MemberInfo, MemberRole};
pub use member_list::{Member, MemberList, MemberStatus};
pub use options::{GossipOptions, GossipSockets};
pub use push_pull::KeyOperation;
pub use statement::Statement;
