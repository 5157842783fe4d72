//! The Callboard sidecar: the SDK as a proxy process next to an application in any language.
//!
//! The application calls a local port. The sidecar selects an instance of the service and forwards
//! the request. It also registers the application and deregisters it before it stops. Discovery,
//! balancing, pooling and retries are those of the SDK (`callboard`).
//!
//! The modules in the order of a request: `ports` (where clients connect), `clients` (their
//! connections, each served by one of the `workers`), `routing` (which service the request names),
//! `upstreams` (the open services), `forward` (to the instance and back) and `telemetry` (counts
//! and logs the outcome). `admin` serves readiness, metrics and user events. `server` starts all of
//! it from a [`Config`], and drains it without losing requests.

mod admin;
mod clients;
mod config;
mod error;
mod forward;
mod ports;
mod routing;
mod server;
mod telemetry;
mod upstreams;
mod workers;

pub use config::{
    CallConfig, Config, ControlConfig, EjectionConfig, Flags, Hash, HashBy, InboundConfig,
    ListenAddress, LogConfig, LogFormat, LoggedRequests, OutboundConfig, Policy, Protocol,
    ProxyProtocol, Selection, ServiceConfig, Timeouts, UpstreamConfig,
};
pub use error::Error;
pub use ports::inherited::Inherited;
pub use server::start::{Addresses, Lifecycle, Server};
pub use upstreams::directory::Source;
