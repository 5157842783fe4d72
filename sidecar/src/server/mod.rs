//! Starts the sidecar, applies new settings, and stops it without losing requests.
//!
//! `start` builds the parts, `running` follows the events of the `lifecycle`, and `stop` ends the
//! workers. `fixed_ports` and `upstream_ports` connect the bound sockets with their targets, and
//! `edge` with its `edge_ports` does so for traffic from outside. `pod_name` and `mesh_identity`
//! hold up the start until there are a name and a certificate.

pub(crate) mod addresses;
mod control_client;
mod edge;
mod edge_ports;
mod fixed_ports;
mod life_report;
pub(crate) mod lifecycle;
mod mesh_identity;
mod pod_name;
mod running;
pub(crate) mod start;
mod stop;
mod unknown_upstreams;
mod upstream_ports;
