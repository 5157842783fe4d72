//! Consul's HTTP API.
//!
//! A request passes `serve` (sockets), `dispatch` (path to route) and one handler below `handlers`. `route` is how a
//! handler declares its paths, `route_table` lists them all and `openapi` describes them. `blocking_query` holds the
//! one wait loop of all reads, and `change_stream` their streaming form; `reply` chooses every status code. Handlers
//! change state only by proposing a command. With access control, a client agent has the leader handle writes
//! (`relay`), and servers check what it writes itself (`for_agents`).

mod absent;
mod api;
mod audit_log;
mod audited;
mod authorize_write;
mod blocking_query;
mod browser_guard;
mod byte_cache;
mod catch_up;
mod central_config;
mod change_stream;
pub mod console;
mod copy_read;
mod dispatch;
mod for_agents;
mod for_links;
mod forward;
mod gzip;
mod handlers;
mod header_timer;
mod input;
mod last_answers;
mod limits;
mod openapi;
mod question;
mod read_headers;
mod relay;
mod reply;
mod request;
mod request_body;
mod response_body;
mod response_cache;
mod route;
mod route_schema;
mod route_table;
mod row_filter;
mod serve;
mod server_read;
mod tenancy;
mod timestamp;
mod transfer;
mod translate;
mod turns;
mod unknown_input;

pub use api::{Api, Parts, ReadLocally, Reload};
pub use audit_log::AuditLog;
pub use browser_guard::HostNames;
pub use dispatch::read_locally;
pub use handlers::release::advance_releases;
pub use limits::{HttpLimits, Rate, RateMode};
pub use route_table::names as routes;
pub use serve::{HttpListener, serve};
