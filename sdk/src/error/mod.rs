//! Errors of the SDK: what was attempted, why it failed, and what is true afterwards.
//!
//! [`Error`] is the one error type of the crate. Calls to a service fail with [`CallError`], which
//! lists every attempt.

mod call;
mod cause;
mod rejection;
mod sdk;

pub use call::{Attempt, CallError, Reason};
pub use cause::Cause;
pub use cause::chain;
#[cfg(feature = "check")]
pub(crate) use cause::chain_with;
pub use rejection::Rejection;
#[cfg(feature = "tls")]
pub(crate) use rejection::explain_tls;
pub use sdk::Error;
