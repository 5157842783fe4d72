//! The Callboard sidecar: the SDK as a proxy process next to an application in any language.
//!
//! The application calls a local port. The sidecar selects an instance of the service and forwards
//! the request. It also registers the application and deregisters it before it stops. Discovery,
//! balancing, pooling and retries are those of the SDK (`callboard`).
//!
//! This crate is internal to the program `callboard-sidecar`: its items can change in any version.
//! Only those that the binary and the tests use are public.
//!
//! # Layers
//!
//! Each module imports only those before it.
//!
//! 1. `system`, `error`, `retry_after`: what only Linux has; why the process did not start, or
//!    stopped early; the wait for which a server asks.
//! 2. `config`: the settings, from flags, the environment and a file.
//! 3. `outcome`: how a call ends, and the status for each kind of failure.
//! 4. `ports`: listening sockets, which are bound, inherited, or handed to a new process.
//! 5. `clients`: the connection of one client: its bytes, its state and its request bodies.
//! 6. `telemetry`: counters, the access log and traces.
//! 7. `upstreams`: the open services, each with its instances and its balancer.
//! 8. `worker`: the state that the connections of one thread share.
//! 9. `forward`: carries a request or a raw connection to an instance of a given upstream.
//! 10. `edge`: admits clients from outside: TLS, routes by host and path, limits for each client.
//! 11. `routing`: finds the upstream for a request, and admits callers at the inbound port.
//! 12. `listeners`: the worker threads, which accept connections and serve them.
//! 13. `registration`: keeps the local application in the catalog.
//! 14. `admin`: readiness, metrics, status pages and user events.
//! 15. `server`: starts all of this from a [`Config`], reloads it, and drains it.
//! 16. `docker`: registers the containers of a host, and carries no traffic.
//!
//! # The way of a request
//!
//! A request stays on one worker thread, and goes down the layers:
//!
//! 1. `listeners::accept` accepts the connection. `listeners::connection` detects its protocol.
//! 2. `listeners::request` asks the port's `routing::listener_target` for the upstream.
//! 3. `forward::http` removes the hop-by-hop headers, and calls an instance through the SDK.
//! 4. `forward::response_body` streams the response to the client.
//! 5. `forward::report` counts and logs the outcome in `telemetry`.
//!
//! A connection that is not HTTP goes from step 1 to `forward::tcp`, which copies its bytes.

#[cfg(windows)]
compile_error!("the sidecar does not support Windows; use Linux or macOS");

mod admin;
mod clients;
mod config;
mod docker;
mod edge;
mod error;
mod forward;
mod listeners;
mod outcome;
mod ports;
mod registration;
mod retry_after;
mod routing;
mod server;
mod system;
mod telemetry;
mod upstreams;
mod worker;

pub use config::{
    CallConfig, Config, ControlConfig, EdgeFlags, EjectionConfig, Flags, Hash, HashBy,
    ListenAddress, LogConfig, LogFormat, LoggedRequests, OutboundConfig, Policy, Protocol,
    ProxyProtocol, ServiceConfig, Timeouts, UpstreamConfig,
};
pub use docker::{DockerFlags, register_containers};
pub use error::{Error, HostsFileError};
pub use ports::inherited::Inherited;
pub use server::addresses::Addresses;
pub use server::lifecycle::Lifecycle;
pub use server::start::Server;
pub use upstreams::directory::Source;
