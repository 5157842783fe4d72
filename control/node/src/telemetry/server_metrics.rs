//! Metrics of a server that cannot be read from its current state. Recorded by `follow`, shown by
//! `consul`.

use callboard_cluster::timings::Timings;
use parking_lot::Mutex;

/// The role of this node, and what it knows of the other servers.
#[derive(Debug, Default)]
pub(super) struct ServerMetrics {
    /// How often this node became leader.
    pub(super) elections_won: Timings,
    /// How often it stood for election.
    pub(super) candidacies: Timings,
    /// The time since the leader heard of each other server.
    pub(super) last_contact: Timings,
    /// On the leader: whether all servers are healthy, and how many may fail.
    pub(super) health: Mutex<Option<(bool, u64)>>,
}
