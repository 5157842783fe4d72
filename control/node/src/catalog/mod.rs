//! Views of the registry that several interfaces share. All are pure functions.

pub mod chain_change;
pub mod client_rules;
pub mod declared_protocol;
pub mod entry_order;
pub mod gateway;
pub mod header_value;
mod service_entry;
pub mod visible;

pub use service_entry::{instance_checks, service_entry, watched_entry};
