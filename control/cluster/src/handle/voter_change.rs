//! The changes of the voters, which `membership/gate.rs` decides on.

use callboard_consensus::Peer;

/// A change of the voters.
pub(crate) enum VoterChange {
    /// Starts a cluster with these voters, all of which have just promised to take part.
    Start(Vec<Peer>),
    /// Makes a learner a voter.
    Promote(u64),
    /// Removes a voter or a learner. The only voter stays.
    Remove(u64),
}
