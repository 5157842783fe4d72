//! Checkpoints: the whole state as of one log entry, as plain files beside the log.
//!
//! `format` defines the bytes, `store` decides which checkpoints are kept and which one a restart
//! loads.

mod file;
mod format;
mod incoming;
mod reader;
mod spill;
mod store;

pub(crate) use file::{Checkpoint, Snapshot};
pub(crate) use incoming::Incoming;
pub use reader::CheckpointReader;
pub(crate) use spill::spill_directories;
pub(crate) use store::CheckpointStore;
