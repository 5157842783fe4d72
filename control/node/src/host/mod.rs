//! The host that a node runs on: its resources.

pub mod info;
