//! The connection of one client, whatever its destination is.
//!
//! `client_io` reads and writes its bytes, with `proxy_protocol`, `interim` and `half_close` for
//! what hyper cannot do. `connection` has its state and its time limits. `request_body` streams
//! what the client uploads, and `expectation` delays that for `Expect: 100-continue`. At the edge,
//! `outside` describes the connection, and `usage` counts what its client has in use. At a limit,
//! `capacity` closes idle connections, and `limits` counts and logs it. `browsers` keeps the pages of
//! other sites out.

pub(crate) mod browsers;
pub(crate) mod capacity;
pub(crate) mod client_io;
pub(crate) mod connection;
pub(crate) mod expectation;
mod half_close;
pub(crate) mod interim;
pub(crate) mod limits;
pub(crate) mod outside;
pub(crate) mod proxy_protocol;
pub(crate) mod request_body;
mod tunnel_state;
pub(crate) mod usage;
