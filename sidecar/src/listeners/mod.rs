//! The worker threads, which accept client connections and serve them.
//!
//! From the outside in: `threads` starts a worker, `accept` runs its listeners, `connection` serves
//! one client, and `request` handles one HTTP request. `auto_port` adds listeners to an inbound port
//! that follows its registration.

pub(crate) mod accept;
#[cfg(test)]
mod allocation_tests;
pub(crate) mod auto_port;
mod connection;
mod http_settings;
mod request;
pub(crate) mod threads;
