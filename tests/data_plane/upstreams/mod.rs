//! The sidecar's upstreams: which instances they call, how long their connections last, and how
//! they are reloaded.

mod connections;
mod fixed_names;
mod named_ports;
pub(crate) mod redis;
mod reload;
mod rules;
mod selection;
pub(crate) mod stage;
mod tag_checks;
