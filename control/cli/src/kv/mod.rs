//! `kv`: read, write, compare, move, restore, delete, export and import keys.

mod bulk;
mod command;
mod diff;
mod edit;
mod keys;
mod put;
mod rename;
mod tree;
mod versions;
mod writable;

pub(crate) use command::{Kv, run};
pub use writable::check_writable;
