//! Reads the services that `init -host` has written up to 0.8.0, as units of systemd.
//!
//! `import` turns a directory into the file. `unit` reads one unit, and `flags` has the keys for the
//! flags of its sidecar.

mod flags;
mod import;
mod unit;

pub(super) use import::Import;
pub(super) use unit::runs_as;
