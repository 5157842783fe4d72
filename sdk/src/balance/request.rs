//! The input of a pick: the call's key, and the endpoints that it has tried.

use super::endpoint_set::EndpointSet;
use super::hash;
use crate::endpoint::{EndpointKey, EndpointStats, Expected};

/// Describes the call for which an endpoint is picked.
#[derive(Clone, Copy, Debug, Default)]
pub struct PickRequest<'a> {
    hash: Option<u64>,
    tried: &'a [EndpointKey],
    other_zone: bool,
    ignores_streams: bool,
}

impl<'a> PickRequest<'a> {
    /// Accepts any endpoint.
    #[inline]
    #[must_use]
    pub const fn any() -> Self {
        Self {
            hash: None,
            tried: &[],
            other_zone: false,
            ignores_streams: false,
        }
    }

    /// Asks for the endpoint of a key, hashed by XXH3-64 with seed 0.
    #[inline]
    #[must_use]
    pub fn key(bytes: &[u8]) -> Self {
        Self::hash(hash::key(bytes))
    }

    /// Asks for the endpoint of a hash that the caller computed.
    #[inline]
    #[must_use]
    pub const fn hash(hash: u64) -> Self {
        Self {
            hash: Some(hash),
            tried: &[],
            other_zone: false,
            ignores_streams: false,
        }
    }

    /// Excludes the endpoints that the call has already tried.
    #[inline]
    #[must_use]
    pub const fn without(mut self, tried: &'a [EndpointKey]) -> Self {
        self.tried = tried;
        self
    }

    /// Prefers an endpoint outside the caller's zone, so that a hedged request does not share the
    /// fate of the first one. Has no effect where no zone is set.
    #[inline]
    #[must_use]
    pub const fn prefer_other_zone(mut self) -> Self {
        self.other_zone = true;
        self
    }

    /// Reports whether other zones are preferred.
    #[inline]
    #[must_use]
    pub const fn prefers_other_zone(&self) -> bool {
        self.other_zone
    }

    /// Makes this the pick for a call of an expected length. To a short call, streams are no load.
    #[inline]
    pub(crate) fn expecting(mut self, expected: Option<Expected>) -> Self {
        self.ignores_streams = expected.is_some_and(|expected| !expected.is_long());
        self
    }

    /// Returns the calls in flight at an endpoint that this call would compete with.
    #[inline]
    pub(super) fn load_at(&self, stats: &EndpointStats) -> u64 {
        if self.ignores_streams {
            stats.in_flight_without_streams()
        } else {
            stats.in_flight()
        }
    }

    /// As [`Self::load_at`]. Reads only the table of loads wherever that is enough.
    #[inline]
    pub(super) fn load_in(&self, set: &EndpointSet, position: usize) -> Option<u64> {
        let all = set.load(position)?.in_flight();
        if all == 0 || !self.ignores_streams {
            return Some(all);
        }
        Some(set.stats(position)?.in_flight_without_streams())
    }

    /// Returns the same request with another hash.
    #[inline]
    pub(crate) const fn with_hash(mut self, hash: u64) -> Self {
        self.hash = Some(hash);
        self
    }

    /// Returns the hash, if the call has a key.
    #[inline]
    #[must_use]
    pub const fn hashed(&self) -> Option<u64> {
        self.hash
    }

    /// Returns the endpoints that the call has already tried.
    #[inline]
    #[must_use]
    pub const fn tried(&self) -> &'a [EndpointKey] {
        self.tried
    }
}
