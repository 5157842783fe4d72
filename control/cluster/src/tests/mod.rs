//! Tests of whole nodes.

mod clock;
mod leader;
mod log_entries;
mod node_port;
mod readers;
mod retry_join;
mod virtual_addresses;
