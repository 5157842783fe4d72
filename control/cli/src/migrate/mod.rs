//! `export` and `import`: copy a registry, from Consul or between Callboard clusters.

mod command;
mod document;
mod read;
mod write;

pub(crate) use command::{Export, Import, export, import};
