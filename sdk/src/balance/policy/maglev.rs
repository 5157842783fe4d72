//! Maglev (Eisenbud et al. 2016): a table of 65,537 entries that endpoints fill in turns, bit for
//! bit as Envoy does.
//!
//! A key belongs to the entry of its hash modulo 65,537. Each endpoint prefers the entries in an
//! order of its own. The endpoints take turns, and each takes the first entry in its order that is
//! still free. With five entries:
//!
//! ```text
//! a prefers 3 0 2 4 1      round 1: a takes 3, b takes 4      entry  0 1 2 3 4
//! b prefers 3 4 0 1 2      round 2: a takes 0, b takes 1      owner  a b a a b
//!                          round 3: a takes 2
//! ```
//!
//! The layout is Envoy's:
//! - Endpoints are sorted by the bytes of `host:port`.
//! - An endpoint's order starts at XXH64 (seed 0) of those bytes modulo 65,537. Its step is XXH64
//!   (seed 1) of them modulo 65,536, plus 1. The size is a prime, so any step visits all entries.
//! - The heaviest endpoint has a turn in every round, one of a third of its weight in every third.
//!   With weights as shares of all in 64-bit floats, an endpoint waits while
//!   `round × share < turns × largest share`.
//!
//! The quickest look-up, with shares exact to 1 %. But when an endpoint leaves, some keys of others
//! move too, and beyond about 600 endpoints shares are coarse.

use super::super::endpoint_set::EndpointSet;
use super::super::hash;
use super::super::picker::{PickContext, Picker};
use super::super::request::PickRequest;

/// Entries of the table: a prime, Envoy's default.
const SIZE: u32 = 65_537;
/// Marks a free entry.
const FREE: u32 = u32::MAX;
/// The maximum number of rehashes to find an allowed endpoint.
const LOOKS_MAX: u32 = 32;

/// Picks by the entry of a key.
#[derive(Debug)]
pub(super) struct Maglev {
    /// Positions of endpoints.
    table: Box<[u32]>,
}

/// An endpoint while the table is filled.
struct Filler {
    share: f64,
    position: u32,
    /// The entry it looks at next, and the distance to the one after.
    entry: u32,
    skip: u32,
    /// The endpoint skips its turn while its share times the round is below this.
    target: f64,
}

impl Maglev {
    /// Fills the table of a set. Endpoints after the first 65,537 get no entry.
    pub(super) fn new(set: &EndpointSet) -> Self {
        let total_weight: u64 = set.weighted().map(|(_, weight)| u64::from(weight)).sum();
        let mut endpoints: Vec<_> = set.ordered().collect();
        endpoints.sort_by_key(|(_, _, member)| member.endpoint().authority());

        let fillers = endpoints.into_iter().map(|(position, weight, member)| {
            let share = f64::from(weight) / total_weight as f64;
            Filler::new(member.endpoint().authority(), position, share)
        });
        Self {
            table: fill(fillers.collect()),
        }
    }
}

/// Fills the table in rounds, in the order of the endpoints.
fn fill(mut fillers: Vec<Filler>) -> Box<[u32]> {
    let largest_share = fillers
        .iter()
        .map(|filler| filler.share)
        .fold(0.0, f64::max);

    let mut table = vec![FREE; SIZE as usize];
    let mut unfilled = if fillers.is_empty() { 0 } else { SIZE };
    let mut round = 1.0;
    while unfilled > 0 {
        for filler in &mut fillers {
            // A lighter endpoint sits out some rounds, so that entries follow the weights.
            let has_turn = round * filler.share >= filler.target;
            if has_turn && unfilled > 0 {
                filler.target += largest_share;
                filler.take_entry(&mut table);
                unfilled -= 1;
            }
        }
        round += 1.0;
    }
    table.into()
}

impl Filler {
    fn new(authority: &str, position: u32, share: f64) -> Self {
        let name = authority.as_bytes();
        Self {
            share,
            position,
            entry: (hash::xx64(name) % u64::from(SIZE)) as u32,
            skip: (hash::xx64_seeded(name, 1) % u64::from(SIZE - 1)) as u32 + 1,
            target: 0.0,
        }
    }

    /// Takes the next free entry in the endpoint's order. The table must have one.
    #[inline]
    fn take_entry(&mut self, table: &mut [u32]) {
        while table[self.entry as usize] != FREE {
            self.step();
        }
        table[self.entry as usize] = self.position;
        self.step();
    }

    #[inline]
    fn step(&mut self) {
        self.entry += self.skip;
        if self.entry >= SIZE {
            self.entry -= SIZE;
        }
    }
}

impl Picker for Maglev {
    #[inline]
    fn pick(
        &self,
        set: &EndpointSet,
        request: &PickRequest<'_>,
        context: &mut PickContext<'_>,
    ) -> Option<usize> {
        let mut hash = request.hashed().unwrap_or_else(|| context.random());
        for _ in 0..LOOKS_MAX {
            let position = self.table[(hash % u64::from(SIZE)) as usize] as usize;
            if context.allows(set, request, position) {
                return Some(position);
            }
            hash = hash::mix(hash);
        }

        context.first_allowed(set, request, hash::below(hash as u32, set.len()))
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;
    use crate::endpoint::Endpoint;
    use crate::snapshot::Snapshot;

    fn maglev(weights: &[u32]) -> Maglev {
        let row = |(n, weight): (usize, &u32)| {
            Endpoint::new(&format!("{n}"), &format!("10.0.0.{}", n + 1), 443).weighted(*weight, 1)
        };
        let rows = weights.iter().enumerate().map(row);
        Maglev::new(&EndpointSet::whole(Arc::new(
            Snapshot::empty("web").next(rows, 1),
        )))
    }

    fn digest(maglev: &Maglev) -> u32 {
        hash::crc32(
            &maglev
                .table
                .iter()
                .flat_map(|position| position.to_le_bytes())
                .collect::<Vec<u8>>(),
        )
    }

    // From a second implementation, in another language, which was verified against the choices of
    // a real Envoy.
    #[test]
    fn golden_tables() {
        assert_eq!(digest(&maglev(&[1; 9])), 0xD92D_86C4);
        assert_eq!(digest(&maglev(&[1, 3, 7, 2])), 0x61E1_8022);
    }

    #[test]
    fn entries_follow_weights() {
        let table = maglev(&[1, 3, 7, 2]).table;
        for (position, weight) in (0u32..).zip([1.0, 3.0, 7.0, 2.0]) {
            let got = table.iter().filter(|own| **own == position).count() as f64 / f64::from(SIZE);
            assert!((got - weight / 13.0).abs() < 0.001, "{got}");
        }
    }
}
