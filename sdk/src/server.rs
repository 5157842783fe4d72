//! What a server does beside its registration: report its load, limit its requests, check its
//! health. The adapters for axum and tonic do the first two by themselves.

/// What the checks of [`crate::registration::InProcessCheck::defined`] share.
#[cfg(feature = "check")]
pub mod check {
    pub use crate::check::Context;
}

/// Measures the load of a server, and reports it to callers: in a header of each response, and to
/// their probes over UDP.
pub mod load {
    pub use crate::load::{
        LoadReporter, ReportLoad, ReportLoadLayer, ReportedBody, Responder, Serving,
    };
}

/// Limits the rate of the requests that an instance serves.
///
/// The limits are `RateLimits` in the `service-defaults` of the service. The servers of
/// `axum::serve` and `tonic::serve` follow them by themselves. Any other tower server takes a
/// [`RateLimitLayer`](rate_limit::RateLimitLayer), as `sidecar/docs/limit-requests.md` shows.
pub mod rate_limit {
    pub use crate::rate_limit::{RateLimit, RateLimitLayer, RateLimiter};
}
