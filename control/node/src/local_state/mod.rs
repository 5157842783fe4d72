//! The state that is registered with this agent, kept in its data directory: services and checks of
//! `/v1/agent/*` and of configuration files.
//!
//! The registry is a copy of it that can be lost: by a leave, a restored snapshot, or a mistaken
//! deregistration. `sync` writes again what is missing there, and removes what this agent does not
//! know at the times of `full_sync`. `entries` takes its rows from the registry and computes the
//! commands that bring the registry in line; `files` stores them in a `journal` of `record`s;
//! `adopt` fills them from a data directory of an earlier release, and `attempt` tells what to
//! compare after a kill. `handle` connects these parts, and keeps writes for later while there is
//! no leader.

mod adopt;
mod attempt;
mod effect;
mod entries;
mod entry;
mod files;
mod full_disk;
mod full_sync;
mod handle;
mod journal;
mod record;
mod row_addresses;
mod sync;
#[cfg(test)]
mod tests;

pub use entry::Writer;
pub use handle::{Answer, Folder, LocalState, WriteError, Written, is_final};
pub use sync::run;
