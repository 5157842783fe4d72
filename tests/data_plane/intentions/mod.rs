//! Intentions at each enforcer: the SDK's servers, the sidecar and Envoy.
#![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

mod agents;
mod caller;
mod enforcer;
mod open_calls;
mod sources;
mod table;
