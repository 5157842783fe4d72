//! The input of a pick: the call's key, and the endpoints that it has tried.

use super::hash;
use crate::endpoint::EndpointKey;

/// Describes the call for which an endpoint is picked.
#[derive(Clone, Copy, Debug, Default)]
pub struct PickRequest<'a> {
    hash: Option<u64>,
    tried: &'a [EndpointKey],
    other_zone: bool,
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
