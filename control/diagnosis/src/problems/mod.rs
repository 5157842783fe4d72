//! The one judge of a cluster's problems, behind `status`, `doctor`, the console's overview and the
//! metric.
//!
//! `facts` reads the state, and `judge` decides what needs attention. The command line reads all of
//! it through the public HTTP API, so it also judges Consul. A node takes the
//! catalog from its registry, and the few other facts from its own API, without a socket.

mod bridge;
mod calls;
mod catalog;
mod clocks;
mod conditions;
mod containers;
mod cut_off;
mod datacenters;
mod edges;
mod enforcement;
mod facts;
mod instance_state;
mod judge;
mod member;
mod metrics;
mod problem;
mod processes;
mod quorum;
mod read_quorum;
mod read_result;
mod read_states;
mod refused;
mod releases;
mod report;
mod services;
mod settings;
mod site;
mod state;
mod states;
mod story;
mod upkeep;

pub use catalog::{CatalogHealth, InstanceHealth};
pub use conditions::{CheckCondition, Conditions};
pub use facts::{Facts, gather};
pub use instance_state::{CheckFacts, InstanceState};
pub use judge::judge;
pub use member::Member;
pub use metrics::write_metrics;
pub use problem::{Area, Kind, Problem, Severity};
pub use read_quorum::read_quorum;
pub use read_result::{ReadResult, Source};
pub use read_states::read_states;
pub use report::{Calls, Hidden, Report};
pub use services::missing_heartbeats;
pub use state::{Services, Status};
