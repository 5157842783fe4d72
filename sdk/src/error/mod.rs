//! Errors of the SDK: what was attempted, why it failed, and what is true afterwards.
//!
//! [`Error`] is the one error type of the crate. Calls to a service fail with [`CallError`], which
//! lists every attempt.

mod call;
mod cause;
mod sdk;

pub use call::{Attempt, CallError, Reason};
pub use cause::Cause;
#[doc(hidden)]
pub use cause::chain;
pub use sdk::Error;
