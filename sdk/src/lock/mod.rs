//! Locks, elections and semaphores on the registry's sessions and keys.
//!
//! [`Session`] is renewed by a task and reports when it ends. [`Lock`] is a key with one holder and
//! a [`FencingToken`], [`Election`] a lock whose holder can be observed, [`Semaphore`] admits
//! several holders. The decisions are pure: `acquire`, `session_lease`, `read_failures` and
//! `semaphore_slots`. For the guarantees and their limits see [`guide`].

#[doc = page!("docs/locks.md")]
pub mod guide {}

mod acquire;
mod contend;
mod election;
mod fencing_token;
mod mutex;
mod read_failures;
mod semaphore;
mod semaphore_slots;
mod session;
mod session_lease;

pub use election::{Election, Leader, Leadership};
pub use fencing_token::FencingToken;
pub use mutex::{LOCK_FLAGS, Lock, Locked};
pub use semaphore::{Permit, Semaphore};
pub use semaphore_slots::SEMAPHORE_FLAGS;
pub use session::{Lost, Session, SessionSettings};
