//! Sockets, and the way from a request to its route.

pub(crate) mod absent;
pub(crate) mod audited;
pub(crate) mod dispatch;
pub(crate) mod for_agents;
pub(crate) mod for_links;
pub(crate) mod header_timer;
pub(crate) mod listener;
mod mistaken_durations;
pub(crate) mod openapi;
pub(crate) mod route_table;
pub(crate) mod run;
pub(crate) mod unknown_input;
