//! Least request: the endpoint with the fewest calls of this process in flight, per weight.
//!
//! A small set is compared in full; from a large one, two endpoints are drawn by weight. Ties are
//! broken by a draw by weight, so that the weights also hold for a caller that makes one call at a
//! time. The load that servers report belongs to another policy.

use super::super::endpoint_set::EndpointSet;
use super::super::hash;
use super::super::picker::{PickContext, Picker};
use super::super::request::PickRequest;
use super::two_choices::TwoChoices;

/// The load of a position without an endpoint: the most calls in flight that can be counted. It
/// does not overflow when it is multiplied by a weight.
const LOAD_MAX: u64 = u64::MAX >> 40;

/// Picks by calls in flight.
#[derive(Debug)]
pub(super) struct LeastRequest {
    choices: TwoChoices,
    scan: bool,
}

impl LeastRequest {
    /// Builds the picker for a set; up to `scan_max` endpoints are all compared.
    pub(super) fn new(set: &EndpointSet, scan_max: u32) -> Self {
        Self {
            choices: TwoChoices::new(set),
            scan: set.len() <= scan_max,
        }
    }

    /// Returns which of two endpoints has fewer calls in flight for its weight; the first one on a
    /// tie.
    #[inline]
    fn less_loaded(
        &self,
        set: &EndpointSet,
        request: &PickRequest<'_>,
        first: usize,
        second: usize,
    ) -> usize {
        let mut first_load = request.load_in(set, first).unwrap_or(LOAD_MAX);
        let mut second_load = request.load_in(set, second).unwrap_or(LOAD_MAX);
        if let Some((first_factor, second_factor)) = self.choices.factors(set, first, second) {
            first_load *= u64::from(first_factor);
            second_load *= u64::from(second_factor);
        }

        if second_load < first_load {
            second
        } else {
            first
        }
    }

    /// Compares all allowed endpoints. One that is drawn by weight wins ties.
    fn scan(
        &self,
        set: &EndpointSet,
        request: &PickRequest<'_>,
        context: &mut PickContext<'_>,
    ) -> Option<usize> {
        let drawn = self.choices.one(set, request, context)?;
        let others = set.around(hash::below(context.random() as u32, set.len()));
        let allowed = others.filter(|position| context.allows(set, request, *position));
        Some(allowed.fold(drawn, |best, position| {
            self.less_loaded(set, request, best, position)
        }))
    }
}

impl Picker for LeastRequest {
    #[inline]
    fn pick(
        &self,
        set: &EndpointSet,
        request: &PickRequest<'_>,
        context: &mut PickContext<'_>,
    ) -> Option<usize> {
        if self.scan {
            return self.scan(set, request, context);
        }
        self.choices.pick(set, request, context, |first, second| {
            self.less_loaded(set, request, first, second)
        })
    }
}
