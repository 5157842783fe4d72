//! The power of two choices (Mitzenmacher 1996): two endpoints drawn by weight, to be compared by
//! what a policy measures.
//!
//! Used by least request and peak EWMA.

use super::super::endpoint_set::EndpointSet;
use super::super::hash;
use super::super::picker::{PickContext, Picker};
use super::super::request::PickRequest;
use super::random::Draw;

/// The maximum number of draws to find two allowed endpoints before all are visited.
const DRAWS_MAX: u32 = 8;

/// Draws pairs of endpoints.
#[derive(Debug)]
pub(super) struct TwoChoices(Draw);

impl TwoChoices {
    pub(super) fn new(set: &EndpointSet) -> Self {
        Self(Draw::weighted(set))
    }

    /// Draws two endpoints in random order, so that the first one may win ties; `better` names the
    /// one to call. Where only one is allowed, that one is picked.
    #[inline]
    pub(super) fn pick(
        &self,
        set: &EndpointSet,
        request: &PickRequest<'_>,
        context: &mut PickContext<'_>,
        better: impl Fn(usize, usize) -> usize,
    ) -> Option<usize> {
        let random = context.random();
        let last = set.len().checked_sub(1)?;

        let is_any_pair_fine = last > 0 && context.is_unfiltered() && self.are_weights_equal();
        if !is_any_pair_fine {
            return self.search(set, request, context, random, better);
        }

        // Draw the second by its distance from the first: drawing until they differ is a branch
        // that the processor cannot predict.
        let first = hash::below((random >> 32) as u32, last + 1);
        let second = first + 1 + hash::below(random as u32, last);
        let second = if second > last {
            second - last - 1
        } else {
            second
        };
        Some(better(set.at(first), set.at(second)))
    }

    /// Draws one allowed endpoint.
    pub(super) fn one(
        &self,
        set: &EndpointSet,
        request: &PickRequest<'_>,
        context: &mut PickContext<'_>,
    ) -> Option<usize> {
        self.0.pick(set, request, context)
    }

    /// Draws until two different endpoints are allowed, and returns the better one. After
    /// [`DRAWS_MAX`] draws, any allowed endpoint will do.
    fn search(
        &self,
        set: &EndpointSet,
        request: &PickRequest<'_>,
        context: &PickContext<'_>,
        mut random: u64,
        better: impl Fn(usize, usize) -> usize,
    ) -> Option<usize> {
        let mut first = None;
        for _ in 0..DRAWS_MAX {
            let position = self.0.draw(set, random);
            random = hash::mix(random);
            if first == Some(position) || !context.allows(set, request, position) {
                continue;
            }
            match first {
                Some(first) => return Some(better(first, position)),
                None => first = Some(position),
            }
        }

        first.or_else(|| context.first_allowed(set, request, hash::below(random as u32, set.len())))
    }

    /// Returns the factors by which the load of each of two endpoints is multiplied to be compared
    /// per weight: the weight of the other one. `None` when all weights are equal.
    #[inline]
    pub(super) fn factors(
        &self,
        set: &EndpointSet,
        one: usize,
        other: usize,
    ) -> Option<(u32, u32)> {
        (!self.are_weights_equal()).then(|| (set.weight_at(other), set.weight_at(one)))
    }

    #[inline]
    fn are_weights_equal(&self) -> bool {
        matches!(self.0, Draw::Uniform)
    }
}
