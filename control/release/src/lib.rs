//! Releases that guard themselves: a new version of a service gets a growing share of the calls
//! while it is as good as the old.
//!
//! A `release` follows a `plan`, and is stored in the `rules` of its service. `evidence` collects
//! the calls to both versions of the `fleet`, and `judge` compares them. `begin` and `course` have
//! the transitions. All of these are pure; `leader` runs them and writes the results, and `report`
//! shows them.

mod begin;
mod course;
mod error;
mod evidence;
mod fleet;
mod judge;
mod leader;
mod plan;
mod release;
mod report;
mod rules;
#[cfg(test)]
mod simulation_tests;
#[cfg(test)]
mod tests;

pub use course::Action;
pub use error::Error;
pub use leader::Releases;
pub use plan::ReleasePlan;
pub use release::ReleaseState;
pub use report::{ReleaseDecision, ReleaseReport, VersionFigures};
