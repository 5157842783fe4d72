//! The endpoints that a picker chooses among: positions in a snapshot, and their effective weights.
//!
//! Usually all endpoints that the registry calls healthy; fewer where a zone, a subset or a filter
//! restricts them, more in panic mode. Built with its picker and never changed.

use std::sync::Arc;

use crate::endpoint::{EndpointLoad, EndpointStats};
use crate::snapshot::{Member, Snapshot};

/// Holds the endpoints that one picker chooses among.
#[derive(Clone, Debug)]
pub struct EndpointSet {
    snapshot: Arc<Snapshot>,
    /// None: the eligible endpoints of the snapshot, with the weights of the snapshot.
    part: Option<Part>,
}

#[derive(Clone, Debug)]
struct Part {
    positions: Box<[u32]>,
    /// The weights by position; 0 outside of the set.
    weights: Box<[u32]>,
}

impl EndpointSet {
    /// Creates the set of all endpoints that are eligible according to the registry.
    #[must_use]
    pub fn whole(snapshot: Arc<Snapshot>) -> Self {
        Self {
            snapshot,
            part: None,
        }
    }

    /// Creates the set of the endpoints at the given positions, with the given weights. Those of
    /// weight 0, and positions without an endpoint, are left out.
    #[must_use]
    pub fn part(snapshot: Arc<Snapshot>, chosen: impl IntoIterator<Item = (u32, u32)>) -> Self {
        let mut weights = vec![0; snapshot.weights().len()];
        let mut positions = Vec::new();
        for (position, weight) in chosen {
            if weight > 0 && snapshot.member(position as usize).is_some() {
                weights[position as usize] = weight;
                positions.push(position);
            }
        }

        Self {
            snapshot,
            part: Some(Part {
                positions: positions.into(),
                weights: weights.into(),
            }),
        }
    }

    /// Reports whether it holds all eligible endpoints.
    pub(super) fn is_whole(&self) -> bool {
        self.part.is_none()
    }

    /// Returns the snapshot.
    #[inline]
    #[must_use]
    pub fn snapshot(&self) -> &Arc<Snapshot> {
        &self.snapshot
    }

    /// Returns the number of endpoints.
    #[inline]
    #[must_use]
    pub fn len(&self) -> u32 {
        match &self.part {
            None => self.snapshot.eligible_len(),
            Some(part) => part.positions.len() as u32,
        }
    }

    /// Reports whether it holds no endpoint.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Returns the position of the `nth` endpoint; `nth` must be below [`Self::len`].
    #[inline]
    #[must_use]
    pub fn at(&self, nth: u32) -> usize {
        match &self.part {
            None => self.snapshot.eligible_at(nth),
            Some(part) => part.positions[nth as usize] as usize,
        }
    }

    /// Returns all positions, starting at the `start`-th and wrapping around.
    pub(super) fn around(&self, start: u32) -> impl Iterator<Item = usize> {
        (start..self.len())
            .chain(0..start.min(self.len()))
            .map(|nth| self.at(nth))
    }

    /// Returns the weight of the `nth` endpoint, which is above 0; `nth` must be below
    /// [`Self::len`].
    #[inline]
    #[must_use]
    pub fn weight(&self, nth: u32) -> u32 {
        self.weight_at(self.at(nth))
    }

    /// Returns the weight of the endpoint at `position`; 0 when it is not in the set.
    #[inline]
    #[must_use]
    pub fn weight_at(&self, position: usize) -> u32 {
        self.weights().get(position).copied().unwrap_or(0)
    }

    /// Returns the weights by position; 0 outside of the set.
    #[inline]
    pub(super) fn weights(&self) -> &[u32] {
        self.part
            .as_ref()
            .map_or(self.snapshot.weights(), |part| &part.weights)
    }

    /// Returns the sum of the weights.
    pub(super) fn total_weight(&self) -> u64 {
        self.weights().iter().map(|weight| u64::from(*weight)).sum()
    }

    /// Returns the load of the endpoint at `position`, if there is one.
    #[inline]
    #[must_use]
    pub fn load(&self, position: usize) -> Option<&EndpointLoad> {
        self.snapshot.load(position)
    }

    /// Returns the statistics of the endpoint at `position`, if there is one. Slower to reach than
    /// [`Self::load`].
    #[must_use]
    pub fn stats(&self, position: usize) -> Option<&EndpointStats> {
        self.snapshot.stats(position)
    }

    /// Returns positions and weights, in no particular order.
    pub fn weighted(&self) -> impl Iterator<Item = (u32, u32)> {
        // Both cases must return the same type, so there are two iterators, of which one is empty.
        let (whole_weights, part_positions) = match &self.part {
            None => (self.snapshot.weights(), &[][..]),
            Some(part) => (&[][..], &*part.positions),
        };

        let whole = (0u32..)
            .zip(whole_weights.iter().copied())
            .filter(|(_, weight)| *weight > 0);
        let part = part_positions
            .iter()
            .map(|position| (*position, self.weight_at(*position as usize)));
        whole.chain(part)
    }

    /// Reports whether all endpoints have the same weight.
    #[must_use]
    pub fn is_equal(&self) -> bool {
        let weights = self.weights();
        let first = weights
            .iter()
            .copied()
            .find(|weight| *weight > 0)
            .unwrap_or(0);
        weights
            .iter()
            .all(|weight| *weight == first || *weight == 0)
    }

    /// Returns positions, weights and endpoints in the order of identities, which is the same for
    /// all clients.
    pub fn ordered(&self) -> impl Iterator<Item = (u32, u32, &Arc<Member>)> {
        self.snapshot.order().iter().filter_map(move |position| {
            let weight = self.weight_at(*position as usize);
            let member = self.snapshot.member(*position as usize)?;
            (weight > 0).then_some((*position, weight, member))
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::endpoint::Endpoint;

    #[test]
    fn a_part_has_weights_of_its_own() {
        let rows = ["a", "b", "c", "d"]
            .map(|id| Endpoint::new(id, "h", 1).weighted(u32::from(id != "b"), 1));
        let snapshot = Arc::new(Snapshot::empty("web").next(rows, 1));
        let whole = EndpointSet::whole(Arc::clone(&snapshot));
        assert_eq!(
            (whole.len(), whole.at(1), whole.weight(1), whole.is_equal()),
            (3, 2, 1, true)
        );
        let part = EndpointSet::part(snapshot, [(3, 5), (1, 2), (0, 0), (9, 1)]);
        assert_eq!(part.weighted().collect::<Vec<_>>(), [(3, 5), (1, 2)]);
        let ordered: Vec<(u32, u32)> = part.ordered().map(|(at, weight, _)| (at, weight)).collect();
        assert_eq!(
            ordered,
            [(1, 2), (3, 5)],
            "the drained endpoint may be in the set where the caller says so"
        );
        assert!(!part.is_equal());
    }
}
