//! How releases end, as the command line tells it: with a node, a sidecar and calls.
#![allow(clippy::unwrap_used, reason = "a test may end here")]

mod bad_versions;
mod good_versions;
mod neighbors;
mod scripts;
mod shop;
mod site;
mod waiting;
