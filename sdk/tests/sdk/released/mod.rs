//! Programs as users of the released interface (commit 6f27ba6) wrote them. Whatever changes in the
//! SDK, they compile and pass unchanged: a failure here breaks every program that uses the same
//! items.
//!
//! All files passed against that commit. Add what a later release adds; never adapt them to the
//! SDK.

#![allow(
    deprecated,
    clippy::drop_non_drop,
    clippy::large_futures,
    reason = "programs of users need not follow our lints"
)]

mod everyday;
mod extensions;
mod hidden;
