//! The state that the calls of one service share in addition to its balancer: connections, latencies and the
//! concurrency limit.
//!
//! A service that is called by its name has one [`Upstream`]; rules that lead to other services add one for each.
//! [`CallTarget`] is what a single call uses.

use std::time::Duration;

use super::classify::ResponseClassifier;
use super::hedge::Hedges;
use super::limiter::Limiter;
use super::settings::{BreakerSettings, HttpSettings};
use crate::balance::Balancer;
use crate::endpoint::EndpointKey;
use crate::net::{Bounds, Pool, RequestBody};
use crate::retry::RetryPolicy;

/// Belongs to one service, because an endpoint's key is unique only within its service.
pub(super) struct Upstream<B> {
    pub(super) pool: Pool<EndpointKey, B>,
    pub(super) hedges: Option<Hedges>,
    pub(super) limiter: Option<Limiter>,
}

impl<B: RequestBody> Upstream<B> {
    pub(super) fn new(settings: &HttpSettings) -> Self {
        Self {
            pool: Pool::new(settings.pool.clone()),
            hedges: settings.hedge.map(Hedges::new),
            limiter: settings.limit.map(Limiter::new),
        }
    }
}

/// Where a call goes, and the settings that apply to it.
pub(super) struct CallTarget<'a, B> {
    pub(super) upstream: &'a Upstream<B>,
    pub(super) balancer: &'a Balancer,
    pub(super) retry: &'a RetryPolicy,
    pub(super) breaker: BreakerSettings,
    pub(super) connect_timeout: Option<Duration>,
    pub(super) response_timeout: Option<Duration>,
    pub(super) call_timeout: Option<Duration>,
    pub(super) classifier: ResponseClassifier,
}

impl<B> CallTarget<'_, B> {
    pub(super) fn bounds(&self) -> Bounds {
        Bounds {
            connections: self.breaker.connections_max,
            opening: self.breaker.pending_max,
            connect_timeout: self.connect_timeout,
        }
    }
}
