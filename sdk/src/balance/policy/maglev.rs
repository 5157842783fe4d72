//! Maglev (Eisenbud et al. 2016): a table of 65,537 entries that endpoints fill in turns, bit for
//! bit as Envoy does.
//!
//! Layout. Endpoints are sorted by the bytes of `host:port`. Each visits the entries from XXH64
//! (seed 0) of those bytes modulo 65,537 on, in steps of XXH64 (seed 1) of them modulo 65,536, plus
//! 1; at its turn it takes the first free entry. The heaviest endpoint has a turn in every round,
//! one of a third of its weight in every third, in the arithmetic of Envoy: weights as shares of
//! all in 64-bit floating numbers, `round × share < turns × largest` waits. A key belongs to the
//! entry of its hash modulo 65,537.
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
        let total: u64 = set.weighted().map(|(_, weight)| u64::from(weight)).sum();
        let mut endpoints: Vec<_> = set
            .ordered()
            .map(|(position, weight, member)| (member.endpoint().authority(), position, weight))
            .collect();
        endpoints.sort_by_key(|(authority, ..)| *authority);
        let filler = |(authority, position, weight): (&str, u32, u32)| Filler {
            share: f64::from(weight) / total as f64,
            position,
            entry: (hash::xx64(authority.as_bytes()) % u64::from(SIZE)) as u32,
            skip: (hash::xx64_seeded(authority.as_bytes(), 1) % u64::from(SIZE - 1)) as u32 + 1,
            target: 0.0,
        };
        Self {
            table: fill(endpoints.into_iter().map(filler).collect()),
        }
    }
}

/// Fills the table in rounds, in the order of the endpoints.
fn fill(mut fillers: Vec<Filler>) -> Box<[u32]> {
    let largest = fillers
        .iter()
        .map(|filler| filler.share)
        .fold(0.0, f64::max);
    let mut table = vec![FREE; SIZE as usize];
    let mut free = if fillers.is_empty() { 0 } else { SIZE };
    let mut round = 1.0;
    while free > 0 {
        for filler in &mut fillers {
            if free == 0 || round * filler.share < filler.target {
                continue;
            }
            filler.target += largest;
            while table[filler.entry as usize] != FREE {
                filler.step();
            }
            table[filler.entry as usize] = filler.position;
            filler.step();
            free -= 1;
        }
        round += 1.0;
    }
    table.into()
}

impl Filler {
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
    use crate::catalog::Snapshot;
    use crate::endpoint::Endpoint;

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
