//! The contract between the replicated log and the state that is built from it.
//!
//! The log guarantees durability and order. Only the implementation knows the meaning of the bytes.
//! Implemented by the control node's cluster module.

use std::io::{self, Read, Write};

/// Writes the state as of the moment when this was created. Runs on a blocking thread while further
/// entries are applied.
pub type CheckpointWriter = Box<dyn FnOnce(&mut dyn Write) -> io::Result<()> + Send>;

/// One committed entry, as it was proposed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Committed<'a> {
    /// Index in the replicated log. It increases, but not always by one: the log also contains
    /// entries of the engine.
    pub log_index: u64,
    /// The term of the leader that proposed it.
    pub term: u64,
    /// The proposed bytes.
    pub data: &'a [u8],
}

/// The deterministic state that committed entries are applied to.
pub trait Machine: Send + Sync + 'static {
    /// Applies entries that were committed together, in log order, and returns one response per
    /// entry, which goes to its proposer.
    ///
    /// Called from one task only. The new state must be visible to readers before this returns,
    /// because the proposer gets its response right afterwards. Every node applies the same
    /// entries, so the result must depend only on the state and the entries.
    ///
    /// # Errors
    /// When this release cannot apply an entry that others can. The node then stops; the state is
    /// unchanged.
    fn apply(&mut self, entries: &[Committed<'_>]) -> io::Result<Vec<Vec<u8>>>;

    /// Captures the current state in constant time; further entries may be applied while it is
    /// written. Two nodes that applied the same entries write the same bytes.
    fn checkpoint(&self) -> CheckpointWriter;

    /// Replaces the whole state with the content of a checkpoint.
    ///
    /// # Errors
    /// When the bytes cannot be read or decoded; the old state is then unchanged.
    fn restore(&mut self, from: &mut dyn Read) -> io::Result<()>;

    /// Returns to the state before the first entry.
    ///
    /// # Errors
    /// When the machine cannot do that. The node then stops, and is empty at its next start.
    fn clear(&mut self) -> io::Result<()> {
        Err(io::Error::new(
            io::ErrorKind::Unsupported,
            "the state cannot be cleared while the node runs",
        ))
    }
}

/// A state without content.
pub(crate) struct Nothing;

impl Machine for Nothing {
    fn apply(&mut self, entries: &[Committed<'_>]) -> io::Result<Vec<Vec<u8>>> {
        Ok(vec![Vec::new(); entries.len()])
    }

    fn checkpoint(&self) -> CheckpointWriter {
        Box::new(|_| Ok(()))
    }

    fn restore(&mut self, _from: &mut dyn Read) -> io::Result<()> {
        Ok(())
    }
}
