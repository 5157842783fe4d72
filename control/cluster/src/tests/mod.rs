//! Whole nodes with log entries and requests that no node of this release writes.

mod clock;
mod log_entries;
mod node_port;
