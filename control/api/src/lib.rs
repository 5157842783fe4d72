//! Consul's HTTP API, change streams and the console.
//!
//! This crate is internal to the program `callboard`: its items can change in any version.
//!
//! This crate owns the HTTP sockets, the routes, the permission checks of requests and the caches of
//! encoded responses. It does not know how the log is replicated or stored, and it reads no
//! configuration file: the binary hands it the [`Parts`] of a node.
//!
//! # The way of a request
//!
//! 1. `serve/listener.rs` accepts the connection, and `serve/dispatch.rs` checks the headers, finds
//!    the route and applies the rate limits.
//! 2. `serve/run.rs` asks `placement/destination.rs` who responds: this node, a server, the leader,
//!    another datacenter or the copy of one, or the bridge during a move from Consul.
//! 3. If it is this node, `serve/run.rs` checks the right that the route declares, and calls its
//!    handler in `handlers`.
//! 4. The handler of a write proposes a command. That of a read builds a `Query`, which
//!    `read/blocking.rs` serves at once or after a wait, or `read/change_stream.rs` as a stream.
//!
//! # Invariants
//!
//! - Handlers change the registry only by proposing a command.
//! - A route is declared once, beside its handler. Its placement and its part of the OpenAPI
//!   document follow from the declaration.
//! - A query's permissions are checked in the state that its response comes from.
//! - A blocked `Query` holds no state of the registry while it waits.
//! - A forwarded request carries the caller's token, and the receiver checks the permissions.
//!
//! # Layers
//!
//! Each module imports only those before it.
//!
//! 1. `audit_log`, `console`, `response`, `guard`, `query`, `consul_link`: parts without a request.
//! 2. `api`: the [`Api`], which holds their caches.
//! 3. `request`, `read`, `route`, `placement`: what all handlers share.
//! 4. `handlers`, `serve`: the routes, and the server.

mod api;
mod audit_log;
pub mod console;
mod consul_link;
mod guard;
mod handlers;
mod placement;
mod query;
mod read;
mod request;
mod response;
mod route;
mod serve;

pub use api::{Api, Parts, ReadLocally, Reload};
pub use audit_log::AuditLog;
pub use guard::limits::{HttpLimits, Rate, RateMode};
pub use handlers::release::advance_releases;
pub use handlers::status::why_not_ready;
pub use serve::dispatch::read_locally;
pub use serve::listener::{HttpListener, serve};
pub use serve::route_table::names as routes;
