//! Rendezvous hashing: every endpoint draws a number for the key, the best number wins (Thaler and
//! Ravishankar 1998).
//!
//! An endpoint that leaves gives up its own keys and no others, and the endpoints of a key have an
//! order: the second best is the fallback. A pick visits all endpoints, so it suits small services:
//! beyond about 32 endpoints other hashes are quicker.
//!
//! Layout, equal in all processes and versions:
//! - An endpoint's own hash is XXH3-64, seed 0, over the bytes of its id, one zero byte, the bytes
//!   of its node.
//! - Its draw for a key is `mix(key ^ own)`, with `mix` of [`super::super::hash`], as a fraction
//!   `u` of 2^64.
//! - With equal weights the highest draw wins. Otherwise the lowest `-log2(u) / weight` wins
//!   (Schindelhauer and Schomaker 2005), so that shares are proportional to weights. The logarithm
//!   is [`super::super::hash::log2`], in integers: floating-point results differ between machines.
//!   On a tie the first by id, then node, wins.

use super::super::endpoint_set::EndpointSet;
use super::super::hash::{self, Score};
use super::super::picker::{PickContext, Picker};
use super::super::request::PickRequest;
use crate::endpoint::Endpoint;

/// Draws a number for every endpoint.
#[derive(Debug)]
pub(super) struct Rendezvous {
    /// In the order of identities.
    nodes: Box<[Node]>,
}

#[derive(Clone, Copy, Debug)]
struct Node {
    identity_hash: u64,
    weight: u32,
    position: u32,
}

impl Rendezvous {
    /// Hashes the identities of a set.
    pub(super) fn new(set: &EndpointSet) -> Self {
        let nodes = set.ordered().map(|(position, weight, member)| Node {
            identity_hash: identity_hash(member.endpoint()),
            weight,
            position,
        });
        Self {
            nodes: nodes.collect(),
        }
    }

    /// Returns the position of the best endpoint that `allows` accepts.
    #[inline]
    fn best(&self, key: u64, allows: impl Fn(usize) -> bool) -> Option<usize> {
        let mut best: Option<(Score, u32)> = None;
        for node in &self.nodes {
            let score = Score {
                draw: hash::mix(key ^ node.identity_hash),
                weight: node.weight,
            };
            let is_better = best.is_none_or(|(best_score, _)| score.beats(best_score));
            if is_better && allows(node.position as usize) {
                best = Some((score, node.position));
            }
        }
        best.map(|(_, position)| position as usize)
    }
}

/// Hashes id and node of an endpoint, whatever its address.
fn identity_hash(endpoint: &Endpoint) -> u64 {
    let (id, node) = endpoint.identity();
    hash::key(&[id.as_bytes(), &[0], node.as_bytes()].concat())
}

impl Picker for Rendezvous {
    #[inline]
    fn pick(
        &self,
        set: &EndpointSet,
        request: &PickRequest<'_>,
        context: &mut PickContext<'_>,
    ) -> Option<usize> {
        let key = request.hashed().unwrap_or_else(|| context.random());
        self.best(key, |position| context.allows(set, request, position))
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;
    use crate::snapshot::Snapshot;

    fn rendezvous(weights: &[u32]) -> Rendezvous {
        let rows = weights.iter().enumerate().map(|(n, weight)| {
            Endpoint::new(&format!("web-{n}"), &format!("10.0.0.{n}"), 80)
                .on_node("n")
                .weighted(*weight, 1)
        });
        Rendezvous::new(&EndpointSet::whole(Arc::new(
            Snapshot::empty("web").next(rows, 1),
        )))
    }

    /// Owners of `key-0`, `key-1` and so on, as digits.
    fn owners(rendezvous: &Rendezvous, keys: usize) -> String {
        let owner = |n| rendezvous.best(hash::key(format!("key-{n}").as_bytes()), |_| true);
        (0..keys)
            .filter_map(owner)
            .map(|position| char::from(b'0' + position as u8))
            .collect()
    }

    // From a second implementation, in another language, of the layout above.
    #[test]
    fn golden_owners() {
        assert_eq!(owners(&rendezvous(&[1; 9]), 40), GOLDEN_EQUAL);
        assert_eq!(owners(&rendezvous(&[1, 2, 3, 10, 1]), 40), GOLDEN_WEIGHTED);
    }

    const GOLDEN_EQUAL: &str = "7387456251318553822478462836770683824878";
    const GOLDEN_WEIGHTED: &str = "3333233231332223322304342333332333333333";

    #[test]
    fn the_second_best_takes_over() {
        let nine = rendezvous(&[1; 9]);
        for number in 0..1000 {
            let key = hash::mix(number);
            let mut left: Vec<usize> = (0..9).collect();
            let mut draws: Vec<(u64, usize)> = nine
                .nodes
                .iter()
                .map(|node| (hash::mix(key ^ node.identity_hash), node.position as usize))
                .collect();
            draws.sort_unstable_by(|a, b| b.cmp(a));
            for (_, due) in draws {
                assert_eq!(
                    nine.best(key, |position| left.contains(&position)),
                    Some(due)
                );
                left.retain(|position| *position != due);
            }
        }
    }

    #[test]
    fn equal_weights_mean_the_same_whatever_their_size() {
        assert_eq!(
            owners(&rendezvous(&[1; 7]), 500),
            owners(&rendezvous(&[300; 7]), 500)
        );
        let equal = rendezvous(&[300; 7]);
        let nearly = rendezvous(&[300, 300, 300, 300, 300, 300, 299]);
        let equal = owners(&equal, 500);
        let nearly = owners(&nearly, 500);
        assert!(
            equal
                .chars()
                .zip(nearly.chars())
                .filter(|(a, b)| a != b)
                .count()
                < 5
        );
    }
}
