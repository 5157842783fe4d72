//! The duties of a control node beyond keeping the registry: what it does for its own host, what
//! its leader does for the cluster, and what it observes.
//!
//! This crate is internal to the program `callboard`: its items can change in any version.
//!
//! This crate reads and writes the registry only through `callboard_cluster`. It does not know the
//! handlers of the HTTP API, xDS, the command line or the format of the configuration: they call
//! it, and the binary starts its tasks.
//!
//! # Map
//!
//! | For | Module | Owns |
//! | --- | --- | --- |
//! | this host | [`local_state`] | what is registered with this agent, and its sync with the registry |
//! | | [`definitions`] | services and checks that come from files |
//! | | [`event`], [`exec`], [`watch_handler`] | user events, remote commands, handlers of watches |
//! | | [`host`] | facts about the machine |
//! | the cluster | [`health`] | checks, sessions and presences |
//! | | [`connect`] | the CA of the mesh |
//! | | [`datacenters`] | replication from the primary, and copies of remote services |
//! | | [`login`] | requests to the systems that vouch for a login |
//! | | [`scheduled_snapshots`] | the leader's snapshots |
//! | readers | [`dns`] | the DNS server |
//! | | [`catalog`] | views of the registry that several interfaces share |
//! | operators | [`traffic`], [`problems`] | what `callboard_diagnosis` needs from the registry, and writes to it |
//! | | [`change_log`], [`telemetry`] | recent changes; metrics and the log |
//!
//! # Invariants
//!
//! - What changes many times a second stays out of the Raft log: heartbeats, renewals, summaries of
//!   traffic. It is in the leader's memory, and a new leader builds it up again.
//! - For the services of an agent, its local state is the original and the registry a copy.
//! - A file that says `Pure` in its opening does no I/O. The task beside it does.
//!
//! # The way of a registration
//!
//! 1. A handler passes the command to [`local_state::LocalState::write`], which notes the attempt
//!    on disk, proposes the command, and stores its result. Without a leader, the write is kept for
//!    `local_state/sync.rs`.
//! 2. `health/check/watcher.rs` finds the new check in the registry, and starts its probe or its
//!    TTL timer. A change of its status is written through `health/check/checks.rs`.
//! 3. Readers see the instance in their next state of the registry, as in `dns/find.rs`.

pub mod catalog;
pub mod change_log;
pub mod connect;
pub mod datacenters;
pub mod definitions;
pub mod dns;
pub mod event;
pub mod exec;
mod gauge;
pub mod health;
pub mod host;
pub mod local_state;
pub mod login;
pub mod problems;
pub mod scheduled_snapshots;
pub mod telemetry;
pub mod traffic;
pub mod watch_handler;
