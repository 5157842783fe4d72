//! When a failed call is attempted again: rules without I/O.
//!
//! [`RetryPolicy`] decides what may be retried, [`RetryBudget`] limits how many calls are retried,
//! and [`Backoff`] spaces attempts. `call` runs the attempts.

mod backoff;
mod budget;
mod policy;
mod storm;

pub use backoff::Backoff;
pub use budget::RetryBudget;
pub use policy::{ATTEMPT, ATTEMPTS_MAX, RetryPolicy, UNDELIVERED};
pub(crate) use policy::{Advice, is_retry, may_try_another};
pub(crate) use storm::repeats_max;
