//! The bodies of the responses that Consul does not have. A node writes them, and the command line
//! and the diagnosis read them.

pub mod bridge;
pub mod config_plan;
pub mod datacenters;
pub mod enforcement;
pub mod history;
pub mod quorum;
pub mod release;
pub mod site;
pub mod snapshots;
pub mod xds;
