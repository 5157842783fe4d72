//! The checks of this control node.
//!
//! A change of status and the first output of a failing check are written at once, another change
//! of the output is delayed, and a result that changes nothing never reaches the log. `watcher`
//! follows the registry and starts and stops probes; `owner` decides which node runs a check,
//! `scripts` which scripts a node runs; `alias` evaluates alias checks; `outputs` holds delayed
//! outputs. TTL timers exist in the leader's memory; heartbeats that arrive at other nodes are
//! forwarded, and `expiry` acts on those that stay away.

mod alias;
mod checks;
mod expiry;
mod finding;
mod key;
mod last_heartbeat;
mod outputs;
mod owner;
mod probing;
mod scripts;
mod watcher;

pub use checks::{CheckSettings, Checks, Heartbeat, HeartbeatError};
pub use finding::Finding;
pub use watcher::{watch, watch_with};
