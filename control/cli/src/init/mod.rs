//! `init`: the secrets and the control nodes of a secure cluster, in one directory, which `directory`
//! reads and writes.
//!
//! `creation` writes the `files` of a new cluster, and `kubernetes` the Secret for the Helm chart.
//! Once the cluster runs, `servers`, `host`, `deploy` and `prometheus` each make an `addition` with
//! its `tokens`, `removal` takes hosts out, and `renewal` replaces the certificates. `names` keeps
//! the further names of the servers.

mod addition;
mod command;
mod creation;
mod deploy;
mod directory;
mod files;
mod host;
mod joining;
mod kubernetes;
mod names;
mod prometheus;
mod removal;
mod renewal;
mod servers;
mod tokens;

pub(crate) use command::{Init, run};
pub(crate) use directory::{Node, failed, nodes_in, urls, write as write_part};
pub(crate) use files::InvitedNode;
pub(crate) use joining::gossip_key;
