//! The ring that `DxHash` falls back to for a large service without slots.
//!
//! It is laid out as Envoy's ring for equal weights, but by id and node instead of the address.
//! Weights add no points. A key belongs to the endpoint with the lowest distance per weight, see
//! `race`.

use std::sync::Arc;

use super::super::endpoint_set::EndpointSet;
use super::super::picker::{PickContext, Picker};
use super::super::request::PickRequest;
use super::envoy_ring::lay_out;
use super::race::{self, Arrival};
use super::ring::{POINTS_MAX, Ring};

/// Points per endpoint: the balance and disruption are those of nginx's ring.
const POINTS: u64 = 160;

/// Picks on a ring whose endpoints differ in weight.
struct Weighted {
    ring: Ring,
    highest_weight: u32,
}

/// Builds the picker; `None` for an empty set.
pub(super) fn picker(set: &EndpointSet) -> Option<Box<dyn Picker>> {
    let ring = ring_by_id(set)?;
    if set.is_equal() {
        return Some(Box::new(ring));
    }

    let highest_weight = set.weighted().map(|(_, weight)| weight).max()?;
    Some(Box::new(Weighted {
        ring,
        highest_weight,
    }))
}

/// Builds a ring by id and node, with a zero byte between them.
pub(super) fn ring_by_id(set: &EndpointSet) -> Option<Ring> {
    let equal_weights = set.weighted().map(|(position, _)| (position, 1));
    let unweighted = EndpointSet::part(Arc::clone(set.snapshot()), equal_weights);

    let points = u64::from(set.len()) * POINTS;
    lay_out(&unweighted, points, POINTS_MAX, |endpoint| {
        let (id, node) = endpoint.identity();
        [id.as_bytes(), &[0], node.as_bytes()].concat()
    })
}

impl Picker for Weighted {
    fn pick(
        &self,
        set: &EndpointSet,
        request: &PickRequest<'_>,
        context: &mut PickContext<'_>,
    ) -> Option<usize> {
        let hash = request.hashed().unwrap_or_else(|| context.random());
        let arrivals = self.ring.round(hash).map(|(distance, position)| Arrival {
            position,
            time: distance.into(),
            weight: set.weight_at(position),
        });
        race::winner(arrivals, self.highest_weight, |position| {
            context.allows(set, request, position)
        })
    }
}
