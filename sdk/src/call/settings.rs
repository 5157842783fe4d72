//! Settings of HTTP calls.

use std::time::Duration;

use super::classify::ResponseClassifier;
use super::hedge::HedgeSettings;
use super::limit::LimitSettings;
use crate::net::PoolSettings;
use crate::retry::RetryPolicy;

/// The default of [`HttpSettings::response_timeout`].
pub(super) const RESPONSE_TIMEOUT: Duration = Duration::from_secs(30);

/// Settings of an [`crate::call::HttpService`].
#[derive(Debug, Clone)]
pub struct HttpSettings {
    /// The connection pool.
    pub pool: PoolSettings,
    /// The time from sending a request to its response headers; no limit if none. A call that
    /// exceeds it is not retried: see [`RetryPolicy::per_try_timeout`]. A deadline of the
    /// request or a timeout of its route replaces it. The default of 30 s also gives way to
    /// any other deadline, and does not apply to gRPC.
    pub response_timeout: Option<Duration>,
    /// The time from the start of a call to the end of its response, with all attempts and waits;
    /// none by default. The earliest of these counts: this timeout, a [`super::Deadline`] in
    /// the request's extensions, the deadline in its headers, and the deadline that the task
    /// inherits.
    pub call_timeout: Option<Duration>,
    /// The retry policy.
    pub retry: RetryPolicy,
    /// When a second endpoint is tried because the first takes long; off by default.
    pub hedge: Option<HedgeSettings>,
    /// An adaptive limit on concurrent calls; off by default.
    pub limit: Option<LimitSettings>,
    /// Whether an endpoint gets no more calls than it can serve, once calls are lost in its queue;
    /// on by default. Further calls go elsewhere, or fail with [`super::Reason::Overloaded`].
    pub overload_limit: bool,
    /// Whether a call waits while the last instance of its service restarts; on by default.
    /// Otherwise it fails at once, from the start of the drain.
    pub wait_for_restart: bool,
    /// The limits of each endpoint.
    pub breaker: BreakerSettings,
    /// How responses are classified as successes and failures.
    pub judge: ResponseClassifier,
}

#[cfg(feature = "tls")]
impl HttpSettings {
    /// Calls the instances by TLS: with [`crate::http::Tls::new`] for certificates of their own, or
    /// with [`crate::mesh::Mesh::calls_to`] for those of the registry's CA.
    #[must_use]
    pub fn tls(mut self, tls: crate::net::Tls) -> Self {
        self.pool.dialer = crate::net::Dialer::Tls(tls);
        self
    }
}

impl HttpSettings {
    /// Returns the settings of a connector or an adapter, whose caller decides how long to wait for
    /// a response.
    pub(crate) fn without_timeout(attempts_max: usize) -> Self {
        Self {
            response_timeout: None,
            retry: RetryPolicy {
                attempts_max,
                ..RetryPolicy::default()
            },
            ..Self::default()
        }
    }
}

impl Default for HttpSettings {
    fn default() -> Self {
        Self {
            pool: PoolSettings::default(),
            response_timeout: Some(RESPONSE_TIMEOUT),
            call_timeout: None,
            retry: RetryPolicy::default(),
            hedge: None,
            limit: None,
            overload_limit: true,
            wait_for_restart: true,
            breaker: BreakerSettings::default(),
            judge: ResponseClassifier::default(),
        }
    }
}

/// Limits on the concurrent work of each endpoint. A call skips an endpoint that has reached one,
/// and fails with [`super::Reason::Overloaded`] when all have. By default there are no limits
/// except those of the pool.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub struct BreakerSettings {
    /// Requests in flight, counted over the whole process.
    pub requests_max: u32,
    /// Connections in this service's pool.
    pub connections_max: u32,
    /// Requests of this service that wait for a connection.
    pub pending_max: u32,
}

impl Default for BreakerSettings {
    fn default() -> Self {
        Self {
            requests_max: u32::MAX,
            connections_max: u32::MAX,
            pending_max: u32::MAX,
        }
    }
}

impl BreakerSettings {
    /// Sets [`requests_max`](field@Self::requests_max).
    #[must_use]
    pub fn requests_max(mut self, requests_max: u32) -> Self {
        self.requests_max = requests_max;
        self
    }

    /// Sets [`connections_max`](field@Self::connections_max).
    #[must_use]
    pub fn connections_max(mut self, connections_max: u32) -> Self {
        self.connections_max = connections_max;
        self
    }

    /// Sets [`pending_max`](field@Self::pending_max).
    #[must_use]
    pub fn pending_max(mut self, pending_max: u32) -> Self {
        self.pending_max = pending_max;
        self
    }
}
