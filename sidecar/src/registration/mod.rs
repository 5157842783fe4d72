//! Keeps the local application in the catalog.
//!
//! `instance` registers and deregisters it. `checks` runs its health checks on this host, and
//! `reach` adds whether callers can connect at the address that the catalog gives them.
//! `liveness` probes it for a kubelet.

mod checks;
mod instance;
mod liveness;
mod reach;

pub(crate) use instance::{
    ApplicationReadiness, InboundPorts, InheritedRegistration, Registration,
};
pub(crate) use liveness::Liveness;
