//! Several datacenters.
#![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

mod copies;
mod links;
mod outages;
mod primary;
mod repairs;
mod spill_over;
