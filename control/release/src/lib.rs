//! Releases that guard themselves: a new version of a service gets a growing share of the calls
//! while it is as good as the old.
//!
//! This crate is internal to the program `callboard`: its items can change in any version.
//!
//! A `release` follows a `plan`, and is a row of the registry, which steers the calls by it. This
//! crate decides what that row becomes next. It does not know HTTP, and does not steer calls
//! itself.
//!
//! # Invariants
//!
//! - Only `leader` writes. The transitions are pure, and take the time as an argument.
//! - Decisions are in the registry, and the evidence only in the leader's memory. So a new leader
//!   goes on with the present step, and collects its evidence again.
//!
//! # The way of a release
//!
//! 1. An operator's `request` makes it: `begin` refuses a plan that cannot work.
//! 2. `watch` collects the `evidence` about both versions of the `fleet`: the calls in each
//!    `summary`, `crashes`, and `failing` instances.
//! 3. `judge` compares the versions, apart from the `changed_routes`. `neighbors` compares the calls
//!    around the service with those before the release. Both use the comparison of the diagnosis.
//!    `pace` says when a step has had enough calls and time.
//! 4. `course` makes the next state of that: another step, the promotion, or a failure.
//! 5. `leader` writes it, and `report` shows it with its `notes`.
//!
//! A call is *bad* if it has failed or is *doubtful*. A doubtful call has a response that may be
//! the right one, such as status 404.

mod begin;
mod changed_routes;
mod course;
mod crashes;
mod error;
mod evidence;
mod failing;
mod fleet;
mod judge;
mod leader;
mod neighbors;
mod notes;
mod pace;
mod plan;
#[cfg(test)]
mod property_tests;
mod release;
mod report;
mod request;
#[cfg(test)]
mod simulation_tests;
#[cfg(test)]
mod steering_tests;
mod stored;
mod summary;
#[cfg(test)]
mod testing;
#[cfg(test)]
mod tests;
mod watch;

pub use changed_routes::ChangedRoutes;
pub use error::Error;
pub use leader::Releases;
pub use plan::ReleasePlan;
pub use release::{Cause, ReleaseState};
pub use request::Action;
