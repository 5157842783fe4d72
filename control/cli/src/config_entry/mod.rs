//! `config`: config entries, one at a time (`command`) or as a `directory` (`apply`, `export`).
//!
//! `effects` says what the plan of `apply` does to calls, with `denials` and `dead_ends`.

mod apply;
mod command;
mod dead_ends;
mod denials;
mod directory;
mod effects;
mod export;
mod lookalike;
mod requests;

pub(crate) use command::{Config, run};
pub(crate) use effects::show as show_effects;
