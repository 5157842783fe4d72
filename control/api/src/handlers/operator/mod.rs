//! `/v1/operator/…`: Raft, gossip keys, autopilot and usage.

pub(crate) mod autopilot;
pub(crate) mod keyring;
pub(crate) mod raft;
pub(crate) mod usage;
