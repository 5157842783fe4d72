//! `/v1/operator/…`: Raft, gossip keys, autopilot, datacenters, a move from Consul and usage.

pub(crate) mod autopilot;
pub(crate) mod bridge;
pub(crate) mod datacenters;
pub(crate) mod keyring;
pub(crate) mod raft;
pub(crate) mod snapshots;
pub(crate) mod usage;
