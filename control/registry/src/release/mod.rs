//! Guarded releases, and how they steer calls. `callboard-release` decides about their course.
//!
//! `rows` writes and reads them. `members` tells which version each instance belongs to. A version
//! without a share is kept from every caller by `hold`, and `rules` divides the calls between two
//! versions that both have one.

mod hold;
mod members;
mod rows;
mod rules;

pub use members::{ReleaseMember, Side};
