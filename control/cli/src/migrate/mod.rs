//! `export` and `import`: copy a registry, from Consul or between Callboard clusters.
//!
//! The bridge copies with the same parts: `read` turns a registry into the rows of `document`, which compares them, and
//! `write` applies the differences. `hosts`, `access` and `intentions` know the kinds of rows that need translation.

pub(crate) mod access;
mod command;
pub(crate) mod document;
pub(crate) mod hosts;
mod intentions;
pub(crate) mod read;
pub(crate) mod write;

pub(crate) use command::{Export, Import, export, import};
