//! `init`: everything that a secure installation needs, in one directory, which `directory` reads
//! and writes.
//!
//! `creation` writes the `files` of a new cluster, and `kubernetes` the Secret for the Helm chart.
//! Once the cluster runs, `servers`, `host`, `unit_service` and `prometheus` each make an `addition`
//! with its `tokens`, `removal` undoes one, and `renewal` replaces the certificates.
//! `names` keeps the further names of the servers.

mod addition;
mod application;
mod command;
mod creation;
mod directory;
mod edge;
mod files;
mod host;
mod intentions;
mod joining;
mod kubernetes;
mod names;
mod neighbours;
mod prometheus;
mod removal;
mod renewal;
mod servers;
mod sidecar_check;
mod tokens;
mod unit_service;
mod units;
mod variables;

pub(crate) use command::{Init, run};
