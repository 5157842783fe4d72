//! The log: entries, vote, committed position and purged position.
//!
//! The newest entries are in memory (`cache`), all of them in append-only files (`disk`); `store`
//! combines both for the consensus engine. Without a data directory there is no `disk` and every
//! entry stays in memory.
//!
//! | File | Content | Module |
//! | --- | --- | --- |
//! | `log-N.wal` | a segment: records, each with a checksum and the entries of one sync | `record` |
//! | `log-a.meta`, `log-b.meta` | two copies of identity, vote, purged position and the list of segments | `manifest` |
//! | `log-end.meta` | a position up to which records are known to be durable | `manifest` |
//! | `log.redb` | the log of format 1, or a note in its place | `stored` |
//!
//! A start reads everything (`scan`), decides what to do about damage (`open`), and goes on
//! appending (`files`).

pub(crate) mod cache;
mod disk;
mod files;
mod index;
mod manifest;
mod open;
mod record;
mod scan;
mod store;
pub(crate) mod stored;
#[cfg(test)]
mod tests;

pub(crate) use open::{Loss, ScannedLog};
pub(crate) use store::LogStore;
