//! Presence: a killed process is gone at once, and one that lives stays, whatever else fails.
//!
//! `CALLBOARD_PRESENCE=200` runs 200 processes instead of 8, and requires that a killed one is gone
//! within 700 ms.
#![allow(clippy::print_stdout, reason = "the suite prints figures")]

mod fleet;
mod proxy;
mod requests;
mod sessions;
