//! Starts the sidecar, applies new settings, and stops it without losing requests.

pub(crate) mod start;
pub(crate) mod stop;
mod upstream_ports;
