//! `site`: one file describes the hosts and their services. The cluster holds it, and each host
//! follows it when its operator says so.
//!
//! `apply` has the `sidecar` `check` a file, names its `changes` and their `effects`, and refuses one
//! whose author has not `seen` what it would undo. It compares its hosts with the `members`.
//! `host` makes the units of a host match, and
//! `joining` adds a host. `stored` reads the units that `init` has written.

mod apply;
mod changes;
mod check;
mod command;
mod effects;
mod host;
mod joining;
mod members;
mod schema;
mod seen;
mod show;
mod sidecar;
mod stored;

pub(crate) use command::{Site, run};
