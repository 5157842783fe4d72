//! A fixed order of endpoints that picks walk by turns: the basis of the round robin policies.
//!
//! A pick is a turn and one load. An endpoint that is not allowed costs another turn, not the next
//! slot: with the next slot the neighbour of a dead endpoint would get twice its load.

use super::super::endpoint_set::EndpointSet;
use super::super::hash;
use super::super::picker::{PickContext, Picker};
use super::super::request::PickRequest;

/// The maximum number of turns to find an allowed endpoint before all are visited.
const TURNS_MAX: u32 = 16;

/// Walks a list of positions by turns.
#[derive(Debug)]
pub(super) struct Rotation {
    slots: Box<[u32]>,
    /// The offset between the starts of consecutive rounds, in 1 / 2^32 of a round.
    shift: u32,
}

impl Rotation {
    /// Builds the rotation of a list; `None` when it is empty.
    pub(super) fn new(slots: Vec<u32>) -> Option<Self> {
        (!slots.is_empty()).then(|| Self {
            slots: slots.into(),
            shift: 0,
        })
    }

    /// Begins each round at another slot, by steps of the golden ratio. In a fixed order, a caller
    /// whose requests repeat with the length of a round would send all its failing or heavy ones to
    /// one endpoint.
    ///
    /// ```text
    /// fixed start    a b c d | a b c d | a b c d | a b c d
    /// moving start   a b c d | c d a b | a b c d | d a b c
    /// ```
    pub(super) fn with_moving_start(self) -> Self {
        Self {
            shift: (hash::GOLDEN >> 32) as u32,
            ..self
        }
    }

    /// Returns the position of the endpoint that has a turn.
    #[inline]
    fn at(&self, turn: u32) -> usize {
        let len = self.slots.len() as u32;
        let round = turn / len;
        let turn_in_round = turn % len;

        // The product wraps, which leaves the fraction of a round at which this round starts.
        let start = hash::below(round.wrapping_mul(self.shift), len);
        self.slots[((start + turn_in_round) % len) as usize] as usize
    }
}

impl Picker for Rotation {
    #[inline]
    fn pick(
        &self,
        set: &EndpointSet,
        request: &PickRequest<'_>,
        context: &mut PickContext<'_>,
    ) -> Option<usize> {
        let mut turn = 0;
        for _ in 0..TURNS_MAX {
            turn = context.turn() as u32;
            let position = self.at(turn);
            if context.allows(set, request, position) {
                return Some(position);
            }
        }

        context.first_allowed(set, request, turn % set.len().max(1))
    }
}

/// Returns positions and weights in this client's own order. The place of an endpoint follows from
/// its key alone, so an update does not move endpoints that stay.
pub(super) fn shuffled(set: &EndpointSet, seed: u64) -> impl Iterator<Item = (u32, u32)> + use<> {
    let mut order = Vec::with_capacity(set.len() as usize);
    for (position, weight) in set.weighted() {
        let stats = set.stats(position as usize);
        let key = stats.map_or(0, |stats| stats.key().number());
        let place = hash::mix(seed ^ key.wrapping_mul(hash::GOLDEN));
        order.push((place, position, weight));
    }

    order.sort_unstable();
    order
        .into_iter()
        .map(|(_, position, weight)| (position, weight))
}
