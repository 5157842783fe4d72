//! Round robin: each endpoint in turn, in an order of this client's own, so that clients do not
//! walk in lock-step.

use super::super::endpoint_set::EndpointSet;
use super::rotation::{Rotation, shuffled};

/// Builds the rotation; `None` for an empty set.
pub(super) fn round_robin(set: &EndpointSet, seed: u64) -> Option<Rotation> {
    Rotation::new(shuffled(set, seed).map(|(position, _)| position).collect())
}
