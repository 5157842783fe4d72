//! The way of a write: from its proposal at any node, through the log, to the registry.

pub(crate) mod batch;
pub(crate) mod forwarded;
pub(crate) mod leader_forwarding;
pub(crate) mod log_entry;
pub(crate) mod machine;
pub(crate) mod outcomes;
pub(crate) mod quota;
pub(crate) mod spool;
pub(crate) mod state_hash;
