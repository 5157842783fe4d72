//! The interface for custom policies: the trait [`Picker`] and its context.
//!
//! A picker is built for one [`EndpointSet`] when the service changes, and asked once per call. Its
//! result is a function of the set, the request and the context: no lock, no await, no allocation,
//! no clock. Counting calls, recording outcomes and trial requests to ejected endpoints belong to
//! the `Balancer`.

use std::sync::atomic::AtomicU64;

use super::counter::PickCounter;
use super::endpoint_set::EndpointSet;
use super::filter::{EjectionRule, Filter};
use super::request::PickRequest;

/// Chooses an endpoint. Built for one set of endpoints and only asked with that set.
///
/// Applications may implement it and pass it to [`super::Policy::custom`].
pub trait Picker: Send + Sync {
    /// Returns the position of the endpoint to call, or `None` when none is left. An implementation
    /// asks [`PickContext::allows`] before it returns. A position without an endpoint counts as
    /// `None`.
    fn pick(
        &self,
        set: &EndpointSet,
        request: &PickRequest<'_>,
        context: &mut PickContext<'_>,
    ) -> Option<usize>;

    /// Returns how many requests of all clients the server at `position` may have in flight, the
    /// next one included. `None` where the policy has no bound, does not know it at present, or
    /// does not choose among these endpoints. Asked after a pick, so that the call can tell the
    /// server.
    fn bound(&self, position: usize) -> Option<u32> {
        // Unused, but named for the documentation.
        let _ = position;
        None
    }
}

/// The context of one pick: turns, random bits, and which endpoints are allowed.
#[derive(Clone, Copy, Debug)]
pub struct PickContext<'a> {
    counter: PickCounter<'a>,
    /// None: every endpoint of the set is allowed.
    filter: Option<Filter<'a>>,
}

impl<'a> PickContext<'a> {
    /// Builds the context of one pick. `turns` is any counter; start it at a random value.
    #[must_use]
    pub fn new(turns: &'a AtomicU64, set: &EndpointSet, request: &PickRequest<'_>) -> Self {
        let counter = PickCounter::shared(turns);
        let ejections = set.snapshot().ejections();
        let is_filtered = !request.tried().is_empty() || ejections.any_avoided();
        let now_ms = ejections.clock().coarse();
        let filter =
            is_filtered.then(|| Filter::new(EjectionRule::Respect, now_ms, None, request, counter));
        Self { counter, filter }
    }

    /// Builds the context of a pick for which every endpoint of the set is allowed.
    #[inline]
    pub(super) fn unfiltered(counter: PickCounter<'a>) -> Self {
        Self {
            counter,
            filter: None,
        }
    }

    pub(super) fn filtered(counter: PickCounter<'a>, filter: Filter<'a>) -> Self {
        Self {
            counter,
            filter: Some(filter),
        }
    }

    /// Reports whether every endpoint of the set is allowed.
    #[inline]
    pub(super) fn is_unfiltered(&self) -> bool {
        self.filter.is_none()
    }

    /// Takes a turn: one more than the last turn taken on this counter.
    #[inline]
    pub fn turn(&mut self) -> u64 {
        self.counter.turn()
    }

    /// Takes 64 random bits, good enough for balancing only: SplitMix64 over the turns.
    #[inline]
    pub fn random(&mut self) -> u64 {
        self.counter.random()
    }

    /// Returns random bits that change with each turn, without taking one.
    #[inline]
    pub(super) fn peek_random(&self) -> u64 {
        super::hash::mix(!self.counter.peek())
    }

    /// Reports whether the endpoint at `position` may be picked: the registry still lists it, the
    /// call has not tried it, and it is not ejected.
    #[inline]
    #[must_use]
    pub fn allows(&self, set: &EndpointSet, request: &PickRequest<'_>, position: usize) -> bool {
        match &self.filter {
            None => true,
            Some(filter) => filter.allows(set, request, position),
        }
    }

    /// Returns the first allowed endpoint of the set, starting at the `start`-th and wrapping
    /// around. Policies use it when a few guesses all met endpoints that are not allowed.
    /// Visits all endpoints at worst.
    #[cold]
    #[must_use]
    pub fn first_allowed(
        &self,
        set: &EndpointSet,
        request: &PickRequest<'_>,
        start: u32,
    ) -> Option<usize> {
        set.around(start)
            .find(|position| self.allows(set, request, *position))
    }
}
