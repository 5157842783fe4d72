//! Releases that guard themselves: a new version of a service gets a growing share of the calls
//! while it is as good as the old.
//!
//! A `release` follows a `plan`, and is a row of the registry, which steers the calls by it.
//! `watch` collects the `evidence` about both versions of the `fleet`: the calls in each `summary`,
//! `crashes` and `failing` instances. `judge` compares the versions, and `pace` says when a step is
//! over. `begin`, `request` and `course` have the transitions, which are pure. `leader` runs them
//! and writes the results, and `report` shows them.

mod begin;
mod course;
mod crashes;
mod error;
mod evidence;
mod failing;
mod fleet;
mod judge;
mod leader;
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
mod summary;
#[cfg(test)]
mod testing;
#[cfg(test)]
mod tests;
mod upgrade;
mod watch;

pub use error::Error;
pub use leader::Releases;
pub use plan::ReleasePlan;
pub use release::{Cause, ReleaseState};
pub use report::{ReleaseClock, ReleaseDecision, ReleaseReport, VersionFigures};
pub use request::Action;
