//! `/v1/agent/…`: what is registered on one node, and the node process itself.

pub(crate) mod checks;
pub(crate) mod connect;
pub(crate) mod dns;
pub(crate) mod health;
pub(crate) mod instances;
pub(crate) mod maintenance;
pub(crate) mod members;
pub(crate) mod presence;
pub(crate) mod process;
pub(crate) mod self_info;
pub(crate) mod services;
pub(crate) mod sidecar;
