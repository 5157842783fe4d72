//! The checks of this control node.
//!
//! A change of status and the first output of a failing check are written at once, another change
//! of the output is delayed, and a result that changes nothing never reaches the log. `watcher`
//! follows the registry and starts and stops probes; `owner` decides which node runs a check,
//! `scripts` which scripts a node runs; `script_run` runs one; `alias` evaluates alias checks;
//! `outputs` holds delayed outputs. TTL timers exist in the leader's memory; heartbeats that arrive
//! at other nodes are forwarded, and `expiry` acts on those that stay away.

mod alias;
mod alias_output;
mod checks;
mod expiry;
mod finding;
mod key;
mod last_heartbeat;
mod output_tail;
mod outputs;
mod owner;
mod probing;
mod reap;
mod script_run;
mod scripts;
mod silence;
mod watcher;

pub use checks::{CheckSettings, Checks, Heartbeat, HeartbeatError};
pub use finding::Finding;
pub(crate) use reap::Reap;
pub use watcher::{watch, watch_with};
