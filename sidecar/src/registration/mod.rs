//! Keeps the local application in the catalog.
//!
//! `instance` registers and deregisters it. `checks` runs its health checks on this host, and
//! `reach` adds whether callers can connect at the address that the catalog gives them.

mod checks;
mod instance;
mod reach;

pub(crate) use instance::{
    ApplicationReadiness, InboundPorts, InheritedRegistration, Registration,
};
