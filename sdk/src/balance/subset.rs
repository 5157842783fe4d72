//! Deterministic subsetting: which servers one of many clients connects to, from its ordinal alone.
//!
//! Servers are placed on a circle, ordered by the slot that the registry assigned, with its bits
//! reversed, else by a hash of the identity. Client c of C takes k servers in a row, from rank
//! `c·N/C + F` on: evenly spaced starts cover every server equally often, to one connection,
//! whatever C, N and k are (numbers are fixed point; see the tests). F is the *rotation* of the
//! circle. With N = 6 servers, C = 3 clients, k = 4 and F = 0:
//!
//! ```text
//! rank       0  1  2  3  4  5
//! client 0   x  x  x  x
//! client 1         x  x  x  x
//! client 2   x  x        x  x
//! ```
//!
//! When the server of rank r leaves, N becomes N−1 and every start moves by less than one rank,
//! some forward and some backward. A client loses one connection and no second one as long as those
//! whose servers include the lost one never move their start forward. With `E = F' − F + F/N` that
//! holds for all clients at once exactly when `(r+1−N)/N ≤ E ≤ (r+1−k)/N`; a server that joins is
//! the same step in reverse. The canonical rotation `F = −Σh − k/2`, h being the places of the
//! servers on the circle in 0..1, stays inside that range when servers are well spread. Where it
//! would not, a [`Subset`] goes as far as it may and catches up later: the bound of one moved
//! connection per step holds always, and clients agree on F, hence balance, whenever it is
//! canonical. Pure; called by `candidates`.

use super::hash;

/// One whole rank, in fixed point.
const ONE: i128 = 1 << 32;
/// The margin to the ends of the allowed range, which absorbs rounding in divisions.
const MARGIN: i128 = 4;

/// The position of a client among all clients of a service.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Ordinal {
    /// Its number, below `clients` and different from that of all other clients.
    pub ordinal: u32,
    /// The number of clients: at least the highest number plus one.
    pub clients: u32,
}

impl Ordinal {
    /// Returns a random ordinal among very many clients, for use until the real one is known.
    pub(super) fn random(seed: u64) -> Self {
        Self {
            ordinal: hash::mix(seed) as u32 >> 1,
            clients: 1 << 31,
        }
    }
}

/// A server's place on the circle.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct ServerPlace {
    at: u32,
    /// Distinguishes servers at one place; a hash of the identity.
    identity_hash: u64,
}

impl ServerPlace {
    /// Finds the place of a server. Reversed bits (van der Corput) spread dense slots evenly.
    pub(super) fn of(id: &str, node: &str, slot: Option<u32>) -> Self {
        let identity_hash = hash::identity(id, node);
        let at = match slot {
            Some(slot) => slot.reverse_bits(),
            None => (identity_hash >> 32) as u32,
        };
        Self { at, identity_hash }
    }
}

/// Holds the known servers and the rotation of the circle.
#[derive(Clone, Debug, Default)]
pub(super) struct Subset {
    /// Sorted, so that the index of a server is its rank.
    places: Vec<ServerPlace>,
    /// The number of servers for each client: k.
    size: usize,
    /// F, in fixed point.
    rotation: i128,
}

impl Subset {
    /// Returns the subset for another set of servers that moves as few connections as possible. It
    /// takes one server at a time: first those that left, then those that joined.
    pub(super) fn follow(&self, mut places: Vec<ServerPlace>, size: usize) -> Self {
        places.sort_unstable();
        places.dedup();
        let size = size.max(1);
        let without_history = Self {
            rotation: canonical_rotation(&places, size),
            places,
            size,
        };
        if self.places.is_empty() || self.size != size {
            return without_history;
        }

        let left = difference(&self.places, &without_history.places);
        let joined = difference(&without_history.places, &self.places);
        if left.len() + joined.len() > self.places.len() {
            // Almost no server stayed, so there are no connections to keep.
            return without_history;
        }

        let mut next = self.clone();
        for place in left {
            next.remove(place);
        }
        for place in joined {
            next.insert(place);
        }
        next
    }

    /// Removes a server, and moves the rotation as near to the canonical one as it may go.
    fn remove(&mut self, place: ServerPlace) {
        let Ok(rank) = self.places.binary_search(&place) else {
            return;
        };
        let n = self.places.len() as i128;
        self.places.remove(rank);

        let canonical = canonical_rotation(&self.places, self.size);
        let Some((e_min, e_max)) = self.allowed_shift(rank, n) else {
            self.rotation = canonical;
            return;
        };

        // Solved for the rotation of the smaller set: F' = F − F/N + E.
        let scaled = self.rotation - self.rotation.div_euclid(n);
        self.rotation = canonical.clamp(scaled + e_min, scaled + e_max);
    }

    /// Adds a server, which is a removal in reverse.
    fn insert(&mut self, place: ServerPlace) {
        let Err(rank) = self.places.binary_search(&place) else {
            return;
        };
        self.places.insert(rank, place);
        let n = self.places.len() as i128;

        let canonical = canonical_rotation(&self.places, self.size);
        let Some((e_min, e_max)) = self.allowed_shift(rank, n) else {
            self.rotation = canonical;
            return;
        };

        // Solved for the rotation of the larger set: F = (F' − E)·N/(N−1).
        let lowest = (self.rotation - e_max) * n / (n - 1) + MARGIN;
        let highest = (self.rotation - e_min) * n / (n - 1) - MARGIN;
        self.rotation = canonical.clamp(lowest, highest);
    }

    /// Returns the lowest and the highest E (see the top of the file) with which no client moves a
    /// second connection when the server at `rank` of `n` leaves.
    ///
    /// `None` if any rotation will do, because each client has all servers of the smaller set.
    fn allowed_shift(&self, rank: usize, n: i128) -> Option<(i128, i128)> {
        let k = self.size as i128;
        if k >= n - 1 {
            return None;
        }

        let r = rank as i128;
        let e_min = (r + 1 - n) * ONE / n + MARGIN;
        let e_max = (r + 1 - k) * ONE / n - MARGIN;
        Some((e_min, e_max))
    }

    /// Returns the servers of a client; all of them when the size is not below their number.
    pub(super) fn chosen(&self, client: Ordinal) -> impl Iterator<Item = ServerPlace> {
        let servers = self.places.len();
        let clients = client.clients.max(client.ordinal.saturating_add(1)).max(1);

        // c·N/C + F, rounded down to a rank on the circle.
        let offset = i128::from(client.ordinal) * servers as i128 * ONE / i128::from(clients);
        let start = (offset + self.rotation).div_euclid(ONE);
        let start = start.rem_euclid(servers.max(1) as i128) as usize;

        (0..self.size.min(servers)).map(move |nth| self.places[(start + nth) % servers])
    }
}

/// Returns the rotation of a set without history: F = −Σh − k/2.
fn canonical_rotation(places: &[ServerPlace], size: usize) -> i128 {
    let sum: i128 = places.iter().map(|place| i128::from(place.at)).sum();
    -sum - size as i128 * ONE / 2
}

/// Returns the places that are not among `others`, which are sorted.
fn difference(places: &[ServerPlace], others: &[ServerPlace]) -> Vec<ServerPlace> {
    places
        .iter()
        .filter(|place| others.binary_search(place).is_err())
        .copied()
        .collect()
}

#[cfg(test)]
mod tests {
    use std::collections::{BTreeMap, BTreeSet};

    use proptest::prelude::*;

    use super::*;

    type Connections = Vec<BTreeSet<ServerPlace>>;

    fn hashed(number: u32) -> ServerPlace {
        ServerPlace::of(&format!("web-{number}"), "n1", None)
    }

    fn slotted(number: u32) -> ServerPlace {
        ServerPlace::of(&format!("web-{number}"), "n1", Some(number))
    }

    fn connections(subset: &Subset, clients: u32) -> Connections {
        (0..clients)
            .map(|ordinal| subset.chosen(Ordinal { ordinal, clients }).collect())
            .collect()
    }

    fn most(connections: &Connections) -> usize {
        let mut counts: BTreeMap<ServerPlace, usize> = BTreeMap::new();
        for place in connections.iter().flatten() {
            *counts.entry(*place).or_default() += 1;
        }
        counts.values().copied().max().unwrap_or(0)
    }

    /// The mean rounded up is the optimum; from C·k ≥ 20·N on it is within 5 % of the mean.
    fn assert_even(connections: &Connections, servers: usize, size: usize) {
        let total = connections.len() * size.min(servers);
        assert!(
            connections.iter().all(|own| own.len() == size.min(servers)),
            "all different"
        );
        assert!(
            most(connections) <= total.div_ceil(servers),
            "{} of {total} over {servers}",
            most(connections)
        );
    }

    #[test]
    fn the_table_of_the_notes_is_even() {
        for (clients, servers, size) in [
            (100, 100, 5),
            (100, 100, 25),
            (500, 100, 20),
            (1000, 1000, 20),
            (333, 97, 31),
        ] {
            let subset = Subset::default().follow((0..servers).map(hashed).collect(), size);
            let connections = connections(&subset, clients);
            assert_even(&connections, servers as usize, size);
            let mean = (clients as usize * size) as f64 / f64::from(servers);
            assert!(most(&connections) as f64 <= (mean * 1.05).max(mean.ceil()));
        }
    }

    #[test]
    fn a_client_more_moves_few_connections() {
        let subset = Subset::default().follow((0..100).map(slotted).collect(), 20);
        let before = connections(&subset, 100);
        let after = connections(&subset, 101);
        for (old, new) in before.iter().zip(&after) {
            assert!(old.difference(new).count() <= 1, "less than N/C ranks");
        }
    }

    #[test]
    fn a_set_that_shrinks_and_grows_back_ends_where_it_began() {
        let all: Vec<ServerPlace> = (0..40).map(slotted).collect();
        let mut subset = Subset::default().follow(all.clone(), 8);
        let before = connections(&subset, 50);
        for left in [39, 30, 20, 12, 20, 30, 40] {
            subset = subset.follow(all[..left].to_vec(), 8);
        }
        assert_eq!(connections(&subset, 50), before);
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(64))]

        /// Whatever C, N and k are: every server has the mean number of connections, rounded up at
        /// most.
        #[test]
        fn connections_are_even(clients in 1u32..300, servers in 1u32..150, size in 1usize..60, slots: bool) {
            let place = if slots { slotted } else { hashed };
            let subset = Subset::default().follow((0..servers).map(place).collect(), size);
            assert_even(&connections(&subset, clients), servers as usize, size);
        }

        /// For any sequence of single joins and leaves, however unevenly the servers are placed, no
        /// client ever moves more than one connection, and connections stay even.
        #[test]
        fn one_change_moves_at_most_one_connection(
            clients in 1u32..80, size in 1usize..25, slots: bool, first in proptest::collection::btree_set(0u32..64, 1..64),
            story in proptest::collection::vec(0u32..64, 1..120), narrow: bool,
        ) {
            // A narrow sequence uses only servers that are close together on the circle.
            let place = |number: u32| match (slots, narrow) {
                (true, true) => slotted(number * 64),
                (true, false) => slotted(number),
                (false, _) => hashed(number),
            };
            let mut known: BTreeSet<u32> = first;
            let mut subset = Subset::default().follow(known.iter().map(|n| place(*n)).collect(), size);
            let mut before = connections(&subset, clients);
            for number in story {
                if !known.remove(&number) {
                    known.insert(number);
                }
                if known.is_empty() {
                    known.insert(number);
                }
                subset = subset.follow(known.iter().map(|n| place(*n)).collect(), size);
                let after = connections(&subset, clients);
                for (old, new) in before.iter().zip(&after) {
                    prop_assert!(new.difference(old).count() <= 1 && old.difference(new).count() <= 1, "{:?} {:?}", old, new);
                }
                assert_even(&after, known.len(), size);
                before = after;
            }
        }

        /// With dense slots of which some are vacant, the rotation is canonical regardless of
        /// history, so a new client agrees with older ones.
        #[test]
        fn clients_of_any_age_agree_on_slots(seed: u64, size in 1usize..12) {
            let all: Vec<ServerPlace> = (0..64).map(slotted).collect();
            let mut subset = Subset::default().follow(all.clone(), size);
            for step in 0..20u64 {
                let left = hash::mix(seed ^ step);
                // A different quarter of the servers is absent each time.
                let known: Vec<ServerPlace> = all.iter().enumerate().filter(|(n, _)| !hash::mix(left ^ *n as u64).is_multiple_of(4)).map(|(_, place)| *place).collect();
                subset = subset.follow(known.clone(), size);
                prop_assert_eq!(subset.rotation, Subset::default().follow(known, size).rotation);
            }
        }
    }
}
