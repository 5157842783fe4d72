//! `config`: config entries, one at a time (`command`) or as a `directory` (`apply`, `export`).

mod apply;
mod command;
mod directory;
mod export;
mod requests;

pub(crate) use command::{Config, run};
