//! Copies a registry between Consul and Callboard: once with [`Import`] and [`export`], or
//! continuously with the [`bridge`].
//!
//! This crate is internal to the program `callboard`: its items can change in any version.
//!
//! It knows both registries only through their HTTP API, so it holds no state of a node, and treats
//! their objects as JSON: Consul may have fields that Callboard does not know.
//!
//! # Terms
//!
//! | Term | Means |
//! | --- | --- |
//! | row | one object that can be copied, such as a token, an instance or a key |
//! | mark | the digest of what is compared of a row; 0 if the row is absent |
//! | ledger | the marks of each row when both sides last agreed on it |
//! | move | a migration from Consul, from the first start of a bridge to its end |
//! | board | the stored state of a move, with the requests that wait for the bridge |
//!
//! # Invariants
//!
//! - A copied row grants no right that the original denies. An intention that cannot be copied
//!   denies. A laxer default policy of the target stops a bridge, and an import reports it.
//! - A row that the target refuses does not stop the others. A cluster that fails stops the step.
//! - The values of keys may not fit into memory, so they pass through it in pieces.
//!
//! # The way of an import
//!
//! 1. `read` collects the rows of each side from `hosts`, `rules` (with `intentions`) and `access`.
//!    `keys` learns the marks of the keys. All requests go through `remote`.
//! 2. `document` compares the two, and `import` decides what to write.
//! 3. `write` applies the differences, and `keys` those of keys.
//! 4. `import` reads the target again to find what it has changed, and notes the copied rights in
//!    the `ledger`. That is stored in the `row` of the move.
//!
//! This crate is a part of the `callboard` binary, and has no stable API.

mod access;
pub mod bridge;
mod defaults;
mod document;
mod error;
mod hosts;
mod import;
mod intentions;
mod json;
mod keys;
mod ledger;
mod read;
mod remote;
mod row;
mod rules;
mod store;
mod stored;
mod write;

pub use document::{Change, Refused, RegistryContents, RowId, RowKind};
pub use error::Error;
pub use import::{Import, Source};
pub use json::pruned;
pub use read::export;
pub use remote::Remote;
