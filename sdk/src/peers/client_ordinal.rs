//! The number of this client among the clients of a service, held as a key under the client's
//! session.
//!
//! Endpoints are divided among clients by these numbers, so the numbers should be dense: a new
//! client takes a low free one, and where many are free the client with the highest number moves
//! down. The registry decides which client gets a number; this decides which one to claim. Pure.
//! Used by `client_group`.

use std::collections::BTreeSet;

use crate::balance::Ordinal;

/// Maximum number of clients of one service that can have a number.
pub(super) const CLIENTS_MAX: u32 = 1 << 16;
/// The client with the highest number moves down when more than one in this many numbers is free.
const FREE_SHARE: usize = 8;
/// The maximum number of lowest free ordinals among which a client chooses, as a power of two:
/// 1024.
const SPREAD_BITS: u32 = 10;

/// Which numbers are taken, and which one this client has.
#[derive(Debug, Default)]
pub(super) struct OrdinalClaims {
    taken: BTreeSet<u32>,
    own: Option<u32>,
    /// Claims refused since the last success. They spread the clients that start together over
    /// more numbers.
    refused: u32,
}

impl OrdinalClaims {
    /// Applies the list of all taken numbers, which the registry reports after every response to
    /// this client.
    pub(super) fn update(&mut self, taken: BTreeSet<u32>) {
        // If the key was deleted, the number is free again.
        self.own = self.own.filter(|own| taken.contains(own));
        self.taken = taken;
    }

    /// Returns the number to claim, if this client needs another one. `random` is any random
    /// number.
    pub(super) fn next_claim(&self, random: u32) -> Option<u32> {
        let free = || (0..CLIENTS_MAX).filter(|number| !self.taken.contains(number));
        let lowest = free().next()?;

        // Each refusal doubles the range of free numbers from which a new client draws.
        let Some(own) = self.own else {
            let spread = 1u32 << self.refused.min(SPREAD_BITS);
            let nth = (u64::from(random) * u64::from(spread)) >> 32;
            return free().nth(nth as usize).or(Some(lowest));
        };

        // Only the client with the highest number moves, so that clients do not compete for a gap.
        let is_highest = self.taken.last() == Some(&own);
        let numbers = own as usize + 1;
        let gaps = numbers.saturating_sub(self.taken.len());
        let is_sparse = gaps * FREE_SHARE > numbers;
        (is_highest && is_sparse && lowest < own).then_some(lowest)
    }

    /// Records the response to a claim. Returns the old number, which must be released.
    pub(super) fn record(&mut self, number: u32, won: bool) -> Option<u32> {
        self.taken.insert(number);
        if !won {
            self.refused = self.refused.saturating_add(1);
            return None;
        }

        self.refused = 0;
        let old = self.own.replace(number).filter(|old| *old != number)?;
        self.taken.remove(&old);
        Some(old)
    }

    /// Returns the number and the number of clients, for the balancers.
    pub(super) fn ordinal(&self) -> Option<Ordinal> {
        let clients = self.clients();
        self.own.map(|ordinal| Ordinal { ordinal, clients })
    }

    /// Returns the highest taken number plus one.
    pub(super) fn clients(&self) -> u32 {
        self.taken.last().map_or(0, |highest| highest + 1)
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn a_new_client_claims_the_lowest_free_number() {
        let mut claims = OrdinalClaims::default();
        claims.update([0, 1, 3].into());
        assert_eq!(claims.next_claim(7), Some(2));
        assert_eq!(claims.record(2, true), None);
        assert_eq!(
            (claims.ordinal(), claims.next_claim(0)),
            (
                Some(Ordinal {
                    ordinal: 2,
                    clients: 4
                }),
                None
            )
        );
        claims.update([0, 1, 3].into());
        assert_eq!(
            (claims.ordinal(), claims.next_claim(0)),
            (None, Some(2)),
            "its key was deleted"
        );
    }

    #[test]
    fn refused_claims_spread_over_more_numbers() {
        let mut claims = OrdinalClaims::default();
        claims.update(BTreeSet::new());
        claims.record(0, false);
        claims.record(1, false);
        assert_eq!(
            (claims.next_claim(0), claims.next_claim(u32::MAX)),
            (Some(2), Some(5))
        );
    }

    #[test]
    fn the_highest_client_moves_down_when_many_numbers_are_free() {
        let mut claims = OrdinalClaims::default();
        claims.update((0..9).collect());
        claims.record(9, true);
        claims.update((0..10).filter(|n| *n != 4).collect());
        assert_eq!(claims.next_claim(0), None, "one in ten may be free");
        claims.update([0, 1, 2, 3, 5, 6, 8, 9].into());
        assert_eq!(claims.next_claim(0), Some(4));
        assert_eq!(
            claims.record(4, true),
            Some(9),
            "the old number is released"
        );
        assert_eq!(
            claims.ordinal(),
            Some(Ordinal {
                ordinal: 4,
                clients: 9
            })
        );
    }

    proptest! {
        /// Regardless of how many clients start and stop at the same time, each finally has a
        /// unique number, and few numbers are free.
        #[test]
        #[ignore = "slow: cargo verify"]
        fn numbers_are_unique_and_dense(clients in 1usize..40, leave in proptest::collection::vec(any::<bool>(), 40), seed: u32) {
            let mut taken: BTreeSet<u32> = BTreeSet::new();
            let mut all: Vec<OrdinalClaims> = (0..clients).map(|_| OrdinalClaims::default()).collect();
            let mut random = seed;
            let mut settle = |all: &mut Vec<OrdinalClaims>, taken: &mut BTreeSet<u32>| {
                for _ in 0..200 {
                    for claims in all.iter_mut() {
                        claims.update(taken.clone());
                    }
                    // All claim numbers based on the same list; the first claim wins.
                    for claims in all.iter_mut() {
                        random = random.wrapping_mul(1_664_525).wrapping_add(1_013_904_223);
                        if let Some(number) = claims.next_claim(random)
                            && let Some(left) = claims.record(number, taken.insert(number))
                        {
                            taken.remove(&left);
                        }
                    }
                }
            };
            settle(&mut all, &mut taken);
            let mut position = 0;
            all.retain(|claims| {
                position += 1;
                let stays = !leave[position - 1];
                if !stays && let Some(own) = claims.own {
                    taken.remove(&own);
                }
                stays
            });
            settle(&mut all, &mut taken);
            let own: BTreeSet<u32> = all.iter().map(|claims| claims.own.unwrap()).collect();
            prop_assert_eq!(own.len(), all.len());
            if let Some(highest) = own.last() {
                let free = *highest as usize + 1 - own.len();
                prop_assert!(free * FREE_SHARE <= *highest as usize + 1, "{:?}", own);
            }
        }
    }
}
