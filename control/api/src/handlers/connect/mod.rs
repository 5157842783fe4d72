//! `/v1/connect/…` and `/v1/discovery-chain/`: the CA, intentions and routing of the mesh.

pub(crate) mod ca;
pub(crate) mod discovery_chain;
pub(crate) mod intention_input;
pub(crate) mod intention_write;
pub(crate) mod intentions;
