//! Tests of the SDK through its public interface, against the testing kit and servers in this
//! process.
//!
//! Tests with a real control node are in `tests/data_plane` of the workspace.
#![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

mod adapters;
mod attributes;
mod blocking;
mod bounded;
mod calls;
mod client;
mod connections;
mod dns;
mod elections;
mod gray_failures;
mod handles;
mod identity;
mod kit;
mod lock_simulation;
mod locks;
mod mesh;
mod moved_keys;
mod ownership;
mod peers;
mod plain_proxy;
mod probes;
mod quality;
mod rate_limits;
mod registration;
mod request_builder;
mod restart;
mod retries;
mod rules;
mod rustdoc;
mod servers;
mod settings;
mod shared_connection;
mod silence;
mod simulation;
mod stuck;
mod subscriptions;
mod values;
mod watch;
mod world;
