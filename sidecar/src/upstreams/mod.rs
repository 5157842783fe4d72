//! The services that the sidecar calls, each with its catalog and its balancer.

pub(crate) mod catalog_feed;
pub(crate) mod directory;
pub(crate) mod upstream;
