//! The host that a node runs on: its resources, and the processes that the node starts on it.

pub mod child_process;
pub mod info;
