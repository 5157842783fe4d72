//! Random choice, uniform or by weight.
//!
//! Uniform choice needs no table. Least request and peak EWMA take their candidates from here.

use super::super::endpoint_set::EndpointSet;
use super::super::hash;
use super::super::picker::{PickContext, Picker};
use super::super::request::PickRequest;
use super::alias_table::AliasTable;

/// The maximum number of draws to find an allowed endpoint before all are visited.
const DRAWS_MAX: u32 = 8;

/// Draws endpoints at random.
#[derive(Debug)]
pub(in crate::balance) enum Draw {
    /// All endpoints with the same probability.
    Uniform,
    /// By weight.
    Weighted(AliasTable),
}

impl Draw {
    /// Prepares to draw by weight; equal weights need no table.
    pub(in crate::balance) fn weighted(set: &EndpointSet) -> Self {
        if set.is_equal() {
            Self::Uniform
        } else {
            Self::Weighted(AliasTable::new(set.weights()))
        }
    }

    /// Draws a position of a set that is not empty.
    #[inline]
    pub(in crate::balance) fn draw(&self, set: &EndpointSet, random: u64) -> usize {
        match self {
            Self::Uniform => set.at(hash::below((random >> 32) as u32, set.len())),
            Self::Weighted(table) => table.draw(random),
        }
    }
}

impl Picker for Draw {
    #[inline]
    fn pick(
        &self,
        set: &EndpointSet,
        request: &PickRequest<'_>,
        context: &mut PickContext<'_>,
    ) -> Option<usize> {
        if set.is_empty() {
            return None;
        }

        let mut random = context.random();
        for _ in 0..DRAWS_MAX {
            let position = self.draw(set, random);
            if context.allows(set, request, position) {
                return Some(position);
            }
            random = hash::mix(random);
        }

        context.first_allowed(set, request, hash::below(random as u32, set.len()))
    }
}
