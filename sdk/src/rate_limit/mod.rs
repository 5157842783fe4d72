//! Limits the rate of the requests that an instance serves.
#![doc = page!("docs/rate-limits.md")]

mod follow;
mod layer;
mod limiter;
mod limits;

pub use layer::{RateLimit, RateLimitLayer};
pub use limiter::RateLimiter;
// Public for the control node.
#[doc(hidden)]
pub use limits::validate;
