//! Endpoints by position, in chunks that successive snapshots share.
//!
//! A chunk holds the members at 64 positions. Only a chunk in which something changed is copied.
//! Used by `service_snapshot` alone.

use std::sync::Arc;

use crate::endpoint::{Endpoint, EndpointStats};

/// Positions per chunk; a power of two, so that finding one is a shift and a mask.
const CHUNK: usize = 64;

/// An endpoint with its statistics: the result of a pick.
#[derive(Debug)]
pub struct Member {
    endpoint: Endpoint,
    stats: Arc<EndpointStats>,
}

impl Member {
    /// Records that nothing has listened at its address.
    pub(crate) fn record_refusal(&self) {
        let stats = self.stats();
        stats.liveness.record_refusal(stats.clock());
    }

    /// Reports whether the registry may remove it for its silence alone.
    pub(crate) fn is_long_silent(&self) -> bool {
        let stats = self.stats();
        stats.liveness.is_long_silent(stats.clock())
    }

    /// Reports whether it is silent and its process has ended, so that a call might reach another
    /// program at its port.
    #[inline]
    pub(crate) fn has_ended(&self) -> bool {
        let endpoint = self.endpoint();
        endpoint.is_silent() && !endpoint.proves_identity() && self.stats().liveness.has_refused()
    }

    pub(super) fn new(endpoint: Endpoint, stats: Arc<EndpointStats>) -> Arc<Self> {
        Arc::new(Self { endpoint, stats })
    }

    /// Returns the endpoint.
    #[must_use]
    pub fn endpoint(&self) -> &Endpoint {
        &self.endpoint
    }

    /// Returns its statistics.
    #[inline]
    #[must_use]
    pub fn stats(&self) -> &Arc<EndpointStats> {
        &self.stats
    }
}

type Chunk = [Option<Arc<Member>>; CHUNK];

/// Holds members by position.
#[derive(Clone, Debug, Default)]
pub(super) struct Chunks(Vec<Arc<Chunk>>);

impl Chunks {
    #[inline]
    pub(super) fn get(&self, position: usize) -> Option<&Arc<Member>> {
        self.0.get(position / CHUNK)?[position % CHUNK].as_ref()
    }

    /// Sets or clears a position; one beyond the end makes room up to it.
    pub(super) fn set(&mut self, position: usize, member: Option<Arc<Member>>) {
        while self.0.len() <= position / CHUNK {
            self.0.push(Arc::new([const { None }; CHUNK]));
        }
        Arc::make_mut(&mut self.0[position / CHUNK])[position % CHUNK] = member;
    }
}
