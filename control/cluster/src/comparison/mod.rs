//! Finds a server or read replica whose registry differs from that of the others, and replaces its
//! copy.
//!
//! The `leader` writes a log entry at which every `member` hashes its registry, collects the
//! hashes, and acts on the `majority`.

pub(crate) mod leader;
mod majority;
pub(crate) mod member;
