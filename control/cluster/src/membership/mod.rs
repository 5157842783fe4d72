//! Which nodes belong to the cluster: how it forms, how nodes join and leave, and how healthy its
//! servers are.
//!
//! `gossip` finds the members. The leader makes the Raft configuration (`autopilot`) and the
//! catalog (`reconcile`) match them. `quorum` tells which voters respond, and by that the `gate`
//! decides on every change of the voters.

pub(crate) mod autopilot;
pub(crate) mod bootstrap;
pub(crate) mod cluster_id;
pub(crate) mod coordinates;
pub(crate) mod deregister_member;
pub(crate) mod gate;
pub(crate) mod health;
pub(crate) mod hearing;
pub(crate) mod join;
pub(crate) mod known_members;
pub(crate) mod leave;
pub(crate) mod peer_releases;
pub(crate) mod quorum;
pub(crate) mod reconcile;
pub(crate) mod recovery;
pub(crate) mod removal;
pub(crate) mod servers;
pub(crate) mod stored;
