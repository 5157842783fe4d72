//! Consul's HTTP API.
//!
//! Each directory uses only those before it: `response`, `guard`, `query`, `request`, `read`,
//! `route`, `placement`, `handlers`, `serve`. A handler module declares its routes, and
//! `serve::run` takes every request along the same path from that declaration. Handlers change
//! state only by proposing a command.

mod api;
mod audit_log;
pub mod console;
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
pub use guard::browser::HostNames;
pub use guard::limits::{HttpLimits, Rate, RateMode};
pub use handlers::release::advance_releases;
pub use serve::dispatch::read_locally;
pub use serve::listener::{HttpListener, serve};
pub use serve::route_table::names as routes;
