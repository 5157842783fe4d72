//! The errors of this package. Each variant states what is true afterwards.
//!
//! HTTP and exit codes are chosen by the caller, from the variant.

use std::io;
use std::path::PathBuf;

use crate::status::Peer;

/// What was attempted, and why it failed.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum Error {
    /// Another process uses this directory. Nothing was changed.
    #[error("data directory {path} is in use by another process")]
    DataDirLocked {
        /// The directory.
        path: PathBuf,
    },
    /// The directory cannot be created, read or written.
    #[error("data directory {path} cannot be used")]
    DataDir {
        /// The directory.
        path: PathBuf,
        /// The I/O error.
        #[source]
        source: io::Error,
    },
    /// The log cannot be opened, read or converted. No entry was lost.
    #[error("the log in {path} cannot be opened")]
    ReadLog {
        /// The directory.
        path: PathBuf,
        /// The reason.
        #[source]
        source: io::Error,
    },
    /// Entries are damaged or missing, and there is no other voter that could send them again. None
    /// was removed.
    #[error(
        "log file {path} is damaged at byte {offset}, and no other server has the entries after \
         {intact}; restore a snapshot into an empty data directory, or give those entries up with \
         `callboard data-dir truncate`"
    )]
    LogDamaged {
        /// The file.
        path: PathBuf,
        /// Where the first damaged record begins.
        offset: u64,
        /// The last entry before the damage.
        intact: u64,
    },
    /// This node cannot become leader until its damaged log has been repaired. Nothing changed.
    #[error("this node is repairing its log")]
    Repairing,
    /// The sender's log contradicts the committed entries of this node. The message had no effect
    /// on the log.
    #[error("this node has another history than the sender")]
    OtherHistory,
    /// A checkpoint may not have reached another node.
    #[error("sending a checkpoint: {reason}")]
    SendCheckpoint {
        /// The reason.
        reason: String,
    },
    /// The log is intact, but the state refuses an entry. Most likely a newer release wrote it.
    /// Nothing was changed.
    #[error("the log in {path} is intact but cannot be applied")]
    ApplyLog {
        /// The directory.
        path: PathBuf,
        /// The state machine's error.
        #[source]
        source: io::Error,
    },
    /// The directory belongs to another node. An identity must never continue on the history of
    /// another disk.
    #[error("data directory {path} belongs to node {found:016x}, not {wanted:016x}")]
    NodeIdMismatch {
        /// The directory.
        path: PathBuf,
        /// The identity asked for.
        wanted: u64,
        /// The identity stored.
        found: u64,
    },
    /// No readable checkpoint covers the purged part of the log, so the state cannot be rebuilt.
    /// Damaged files were renamed to `*.bad`. Restore the directory from a backup, or empty it
    /// and let the node join the cluster under a new identity.
    #[error("no readable checkpoint in {path}, and the log begins only after entry {purged}")]
    CheckpointsLost {
        /// The directory.
        path: PathBuf,
        /// The last log entry that is no longer in the log.
        purged: u64,
    },
    /// A checkpoint is intact but the state cannot read it. Most likely a newer version wrote it.
    #[error("checkpoint {path} is intact but was refused")]
    RestoreCheckpoint {
        /// The file.
        path: PathBuf,
        /// The state machine's error.
        #[source]
        source: io::Error,
    },
    /// The settings contradict each other.
    #[error("invalid consensus settings: {reason}")]
    Settings {
        /// The settings, and the contradiction.
        reason: String,
    },
    /// This node does not lead. The write was not accepted here and may be sent to the leader.
    #[error("this node is not the leader")]
    NotLeader {
        /// The leader, as far as this node knows.
        leader: Option<Peer>,
    },
    /// Leadership changed while the write was under way: it may or may not take effect.
    #[error("the leader changed during the write; its outcome is unknown")]
    OutcomeUnknown {
        /// The current leader, as far as this node knows.
        leader: Option<Peer>,
    },
    /// No quorum of voters responds. Nothing was accepted.
    #[error("no quorum of voters responds")]
    NoQuorum,
    /// The entry is longer than one entry may be. Nothing was accepted.
    #[error("an entry of {len} bytes exceeds the limit of {max}")]
    TooLarge {
        /// Length of the refused entry, in bytes.
        len: usize,
        /// The limit, in bytes.
        max: usize,
    },
    /// Too many proposals are waiting. Nothing was accepted.
    #[error("no more than {max} {what} may wait at once")]
    Busy {
        /// The resource whose limit was reached.
        what: &'static str,
        /// The bound that was hit.
        max: usize,
    },
    /// A membership change was refused. The members are unchanged.
    #[error("membership change refused: {reason}")]
    Membership {
        /// The reason.
        reason: String,
    },
    /// The members of the cluster were not replaced.
    #[error("recovering the cluster: {reason}")]
    Recovery {
        /// The reason.
        reason: String,
    },
    /// A message from another node could not be decoded. Nothing changed.
    #[error("malformed message from another node: {reason}")]
    Malformed {
        /// The decoding error.
        reason: String,
    },
    /// A checkpoint could not be written. No data is lost: the older checkpoints and the log are
    /// kept.
    #[error("writing a checkpoint")]
    WriteCheckpoint(#[source] io::Error),
    /// A checkpoint sent by the leader could not be stored. The old state is kept.
    #[error("receiving a checkpoint")]
    ReceiveCheckpoint(#[source] io::Error),
    /// The node stopped: its disk failed, it hit a bug, or it was shut down. Acknowledged writes
    /// are durable; no further write will be acknowledged. The process should exit.
    #[error("consensus stopped: {reason}")]
    Fatal {
        /// The reason for the stop.
        reason: String,
    },
}

impl Error {
    /// Returns whether the same call may succeed when repeated, on this node or on the leader.
    ///
    /// False for [`Error::OutcomeUnknown`], because only writes that may safely happen twice can be
    /// repeated then.
    #[must_use]
    pub fn is_retryable(&self) -> bool {
        matches!(
            self,
            Self::NotLeader { .. } | Self::NoQuorum | Self::Busy { .. }
        )
    }
}
