//! Limits the rate of the requests that an instance serves. Applications find its types in
//! [`crate::server::rate_limit`].

mod follow;
mod layer;
mod limiter;

#[cfg(feature = "axum")]
pub(crate) use layer::refusal;
pub use layer::{RateLimit, RateLimitLayer};
pub use limiter::RateLimiter;
