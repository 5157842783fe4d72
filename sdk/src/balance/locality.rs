//! The endpoints of one locality, the picker built for them, and the pick where not all of them are
//! allowed.
//!
//! An endpoint in slow start is accepted with a reduced probability, unless no other endpoint is
//! left. An endpoint whose ejection time is over gets one trial request. Used by `localities`.

use std::sync::Arc;

use super::counter::PickCounter;
use super::endpoint_set::EndpointSet;
use super::filter::Filter;
use super::picker::{PickContext, Picker};
use super::policy::Policy;
use super::request::PickRequest;
use super::slow_start::{SlowStart, SlowStartState};
use crate::snapshot::Member;

/// The maximum number of picks to find an endpoint whose trial request no other call has claimed.
const CLAIMS_MAX: usize = 4;

/// Picks within one set of endpoints.
pub(super) struct LocalityPicker {
    set: EndpointSet,
    picker: Box<dyn Picker>,
    slow_start: Option<SlowStartState>,
}

impl LocalityPicker {
    /// Builds the picker of a set; `None` when the set is empty. `before` are the slow starts of
    /// the previous localities.
    pub(super) fn build(
        policy: &Policy,
        set: EndpointSet,
        seed: u64,
        slow_start: Option<&SlowStart>,
        before: &[&SlowStartState],
    ) -> Option<Self> {
        let picker = policy.build(&set, seed)?;
        let offers = policy.offers_per_pick(&set);
        let slow_start =
            slow_start.and_then(|rule| SlowStartState::build(rule, offers, &set, before));
        Some(Self {
            set,
            picker,
            slow_start,
        })
    }

    #[inline]
    pub(super) fn set(&self) -> &EndpointSet {
        &self.set
    }

    pub(super) fn slow_start(&self) -> Option<&SlowStartState> {
        self.slow_start.as_ref()
    }

    /// Reports whether an endpoint of the set is in slow start.
    #[inline]
    pub(super) fn is_in_slow_start(&self) -> bool {
        self.slow_start
            .as_ref()
            .is_some_and(|state| state.is_active(self.set.snapshot().ejections().clock()))
    }

    /// Returns the bound that the policy has for an endpoint.
    pub(super) fn bound(&self, position: usize) -> Option<u32> {
        self.picker.bound(position)
    }

    /// Picks where every endpoint of the set is allowed.
    #[inline]
    pub(super) fn pick(
        &self,
        request: &PickRequest<'_>,
        counter: PickCounter<'_>,
    ) -> Option<&Arc<Member>> {
        let position =
            self.picker
                .pick(&self.set, request, &mut PickContext::unfiltered(counter))?;
        self.set.snapshot().member(position)
    }

    /// Picks among the endpoints that a filter allows.
    pub(super) fn pick_filtered<'a>(
        &'a self,
        filter: Filter<'a>,
        request: &PickRequest<'_>,
        counter: PickCounter<'_>,
    ) -> Option<&'a Arc<Member>> {
        if let Some(slow_start) = &self.slow_start
            && self.is_in_slow_start()
        {
            let picked = self.pick_and_claim(filter.with_slow_start(slow_start), request, counter);
            if picked.is_some() {
                return picked;
            }
        }

        // Slow start holds an endpoint back only while another one can take the call.
        self.pick_and_claim(filter, request, counter)
    }

    /// Picks an endpoint, and claims its trial request if its ejection has just ended. Picks again
    /// if another call has claimed that request first.
    fn pick_and_claim<'a>(
        &'a self,
        filter: Filter<'a>,
        request: &PickRequest<'_>,
        counter: PickCounter<'_>,
    ) -> Option<&'a Arc<Member>> {
        let mut context = PickContext::filtered(counter, filter);
        for _ in 0..CLAIMS_MAX {
            let mut position = self.picker.pick(&self.set, request, &mut context)?;
            if filter.find(&self.set, position).is_none() {
                // A custom picker may not have checked that the endpoint is still listed.
                position = context.first_allowed(&self.set, request, 0)?;
            }

            let member = filter.find(&self.set, position)?;
            if filter.ignores_ejection(&self.set, position) {
                return Some(member);
            }
            if member.stats().claim() {
                return Some(member);
            }
        }
        None
    }
}
