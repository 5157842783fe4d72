//! The one judge of a cluster's problems, behind `status`, `doctor`, the console's overview and the
//! metric.
//!
//! `facts` reads the state through the public HTTP API, and `judge` decides what needs attention. A
//! node reads its own API without a socket. The command line reads it over the network, so it also
//! judges Consul and earlier releases.

mod cache;
mod calls;
mod cut_off;
mod datacenters;
mod facts;
mod judge;
mod metrics;
mod problem;
mod read_result;
mod report;
mod upkeep;

pub use cache::ProblemCache;
pub use facts::{Facts, Member, gather};
pub use judge::{judge, missing_heartbeats};
pub use metrics::series;
pub use problem::{Area, Kind, Problem, Severity};
pub use read_result::{ReadResult, Source};
pub use report::{Calls, Hidden, Report};
