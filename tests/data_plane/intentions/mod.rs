//! Intentions at each enforcer: the SDK's servers, the sidecar and Envoy.

mod caller;
mod enforcer;
mod open_calls;
mod sources;
mod table;
