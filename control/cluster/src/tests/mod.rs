//! Tests of whole nodes.

mod clock;
mod log_entries;
mod node_port;
mod virtual_addresses;
