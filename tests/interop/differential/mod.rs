//! Gives the same input to a real Consul and to Callboard, and fails on any difference that is not
//! listed with its reason.

mod behaviour;
mod settings;
