//! Weights for a hash that visits endpoints in an order of the key's own: `dx_hash` and
//! `ring_by_id`.
//!
//! The key reaches each endpoint after a random time that depends on neither weights nor other
//! endpoints. The lowest `time / weight` wins (Schindelhauer and Schomaker 2005). So shares follow
//! the weights, a changed weight moves keys only to or from its endpoint, and among equal weights
//! the first endpoint wins.

/// An endpoint that a key has reached.
#[derive(Clone, Copy)]
pub(super) struct Arrival {
    pub(super) position: usize,
    /// In any unit; below 2^96.
    pub(super) time: u128,
    /// Above 0.
    pub(super) weight: u32,
}

impl Arrival {
    /// On a tie the earlier arrival stays in the lead.
    fn overtakes(self, leader: Self) -> bool {
        // Both sides are multiplied by both weights, which avoids the divisions.
        self.time * u128::from(leader.weight) < leader.time * u128::from(self.weight)
    }
}

/// Returns the position of the winner among the endpoints that `allows` accepts. `arrivals` must be
/// in the order of time, and `highest_weight` not below any of their weights.
pub(super) fn winner(
    arrivals: impl Iterator<Item = Arrival>,
    highest_weight: u32,
    allows: impl Fn(usize) -> bool,
) -> Option<usize> {
    let mut leader: Option<Arrival> = None;
    for arrival in arrivals {
        if leader.is_none_or(|leader| arrival.overtakes(leader)) && allows(arrival.position) {
            leader = Some(arrival);
        }

        // Later arrivals have no earlier time and no higher weight than this one.
        let strongest_to_come = Arrival {
            weight: highest_weight,
            ..arrival
        };
        if leader.is_some_and(|leader| !strongest_to_come.overtakes(leader)) {
            break;
        }
    }
    leader.map(|leader| leader.position)
}
