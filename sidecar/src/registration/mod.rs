//! Keeps the local application in the catalog.
//!
//! `instance` registers and deregisters it. `checks` runs its health checks on this host, and
//! `reach` adds whether callers can connect at the address that the catalog gives them.
//! `publisher` opens the `inbound_ports` there. `tag_checks` decide its role.
//! `open_port` finds a way around the mesh. `liveness` runs the `probe` of a check for a kubelet.

mod checks;
mod inbound_ports;
mod instance;
mod liveness;
mod open_port;
mod probe;
mod publisher;
mod reach;
mod tag_checks;

pub(crate) use inbound_ports::{InboundPort, InboundPorts};
pub(crate) use instance::{ApplicationReadiness, InheritedRegistration, Registration};
pub(crate) use liveness::Liveness;
pub(crate) use probe::ApplicationAddress;
