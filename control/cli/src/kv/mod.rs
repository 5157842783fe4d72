//! `kv`: read, write, compare, move, delete, export and import keys.

mod bulk;
mod command;
mod diff;
mod edit;
mod keys;
mod put;
mod rename;
mod tree;

pub(crate) use command::{Kv, run};
