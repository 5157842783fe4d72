//! The Callboard sidecar: the SDK as a proxy process next to an application in any language.
//!
//! The application calls a local port. The sidecar selects an instance of the service and forwards the request. It also
//! registers the application and deregisters it before it stops. Discovery, balancing, pooling and retries are those of
//! the SDK (`callboard`).
//!
//! The modules in the order of a request: `accept` (listeners and connections of a `worker`), `client_io` (HTTP/1.1 or
//! HTTP/2), `short_exchange` (plain HTTP/1.1 without hyper), `outbound` and `route` (which service the request names),
//! `inbound` (the port in front of the local application), `directory` and `upstream` (the open services),
//! `forward` (to the instance and back), `report` (counts and logs its outcome). In addition: `registration` (the local
//! application), `admin` (readiness, metrics, user events), `connection` (idle connections), `interim` (1xx answers),
//! `ports` and `socket` (where clients connect), `inherited` and `handover` (ports that another process has opened),
//! `access_log`, `spans` and `ejection_log`, `stop`, and `server`, which starts all of it from a [`Config`] and drains
//! it without losing requests.

mod accept;
mod access_log;
mod admin;
mod bind;
mod catalog_feed;
mod client_io;
mod config;
mod connection;
mod directory;
mod ejection_log;
mod error;
mod forward;
mod handover;
mod inbound;
mod inherited;
mod interim;
mod metrics;
mod outbound;
mod ports;
mod proxy_protocol;
mod record;
mod registration;
mod report;
mod route;
mod server;
mod short_exchange;
mod socket;
mod spans;
mod stop;
mod threads;
mod upstream;
mod worker;

pub use config::{
    CallConfig, Config, ControlConfig, EjectionConfig, Flags, Hash, HashBy, InboundConfig, ListenAddress, LogConfig,
    LogFormat, LoggedRequests, OutboundConfig, Policy, Protocol, ProxyProtocol, ServiceConfig, Timeouts,
    UpstreamConfig,
};
pub use directory::Source;
pub use error::Error;
pub use inherited::Inherited;
pub use server::{Addresses, Lifecycle, Server};
