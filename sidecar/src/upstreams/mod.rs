//! The services that the sidecar calls, each with its catalog and its balancer.

pub(crate) mod directory;
pub(crate) mod ejection_log;
pub(crate) mod named;
pub(crate) mod targets;
pub(crate) mod tunnels;
pub(crate) mod upstream;
