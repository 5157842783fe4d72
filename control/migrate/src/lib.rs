//! Copies a registry between Consul and Callboard: once with [`Import`] and [`export`], or
//! continuously with the [`bridge`].
//!
//! All three use the same parts. `remote` sends requests. `access`, `rules` and `hosts` read the
//! rows of `document`, which compares them, and `write` applies the differences. `keys` reads and
//! writes keys, which may not fit into memory. `ledger` remembers what was copied, in the
//! `row` of the move. `in_keys` has the form in which an earlier release stores that.
//!
//! This crate is a part of the `callboard` binary, and has no stable API.

mod access;
pub mod bridge;
mod defaults;
mod document;
mod error;
mod hosts;
mod import;
mod in_keys;
mod intentions;
mod json;
mod keys;
mod ledger;
mod read;
mod remote;
mod row;
mod rules;
mod store;
mod write;

pub use document::{Change, Refused, RegistryContents, RowId, RowKind};
pub use error::Error;
pub use import::{Import, Source};
pub use json::pruned;
pub use read::export;
pub use remote::Remote;
