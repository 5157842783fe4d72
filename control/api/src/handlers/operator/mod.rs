//! `/v1/operator/…`: Raft, gossip keys, autopilot, datacenters and usage.

pub(crate) mod autopilot;
pub(crate) mod datacenters;
pub(crate) mod keyring;
pub(crate) mod raft;
pub(crate) mod snapshots;
pub(crate) mod usage;
