//! `init`: everything that a secure installation needs, in one directory. `files` makes the
//! contents for a new cluster. `host` and `prometheus` make those that `addition` adds once the
//! cluster runs. `directory` reads and writes them. `kubernetes` makes the Secret for the Helm
//! chart.

mod addition;
mod command;
mod directory;
mod files;
mod host;
mod kubernetes;
mod prometheus;
mod renewal;

pub(crate) use command::{Init, run};
