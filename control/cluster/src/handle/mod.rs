//! The [`Cluster`]: the state that its tasks share, and its reads and writes.

pub(crate) mod bootstrap_promise;
mod cluster;
pub(crate) mod health_history;
mod leader_request;
pub(crate) mod read_barrier;
mod readers;
pub(crate) mod restore;
pub(crate) mod voter_change;

pub(crate) use cluster::Shared;
pub use cluster::{Cluster, View};
