//! Copies of the services of other datacenters, which stay readable while a link is down.
//!
//! The first read of a remote service opens one unfiltered stream from its origin, which all
//! readers of this server share. The rows stay outside Raft, with the origin's index, and are saved
//! in the data directory. Permissions are checked for each reader, as the origin would check them.
//! No error ever replaces a copy.

mod copy;
mod failover;
mod follow;
mod handle;
mod origin;
mod siblings;
mod stored;
mod update;
mod upkeep;
mod wan_address;

pub use copy::{CopyState, ServiceCopy};
pub use failover::Failover;
pub use handle::{Copies, CopyView};
pub use origin::Origin;
pub use update::HEARTBEAT;
pub use wan_address::{instance_for_wan, node_for_wan};

/// The name that stands for all datacenters.
pub const ALL: &str = "_all";
