//! How a check is identified in memory, and the TTL of a check.

use std::time::Duration;

use callboard_proto::definition::Probe;
use callboard_proto::{Check, CheckId, NodeName};

/// Identifies a check: the case-folded name of its node, and its id.
pub(crate) type Key = (NodeName, CheckId);

pub(crate) fn key_of(check: &Check) -> Key {
    (check.node.folded(), check.id.clone())
}

pub(crate) fn ttl_of(check: &Check) -> Option<Duration> {
    match check.definition.as_deref()?.probe {
        Probe::Ttl { ttl } => Some(ttl),
        _ => None,
    }
}
