//! Metrics of this node, in its own Prometheus format and in Consul's formats, read or sent; and
//! the stream of its log.

mod consul;
mod datacenters;
mod follow;
pub mod log_stream;
mod metrics;
mod naming;
mod node_state;
pub mod operations;
mod push;
mod rejections;
mod releases;
mod server_metrics;
mod statsd;
mod xds;

pub use crate::gauge::{Gauge, GaugeGuard};
pub use follow::follow;
pub use metrics::Telemetry;
pub use naming::Naming;
pub use push::{Receiver, push};
pub use rejections::{RejectionGuard, Rejections};
pub use releases::add_releases;
