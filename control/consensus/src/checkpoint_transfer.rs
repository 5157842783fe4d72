//! A checkpoint on its way between two nodes, piece by piece: read on the leader, received and installed on a follower.

use std::io;

use bytes::Bytes;

use crate::checkpoint::{Checkpoint, Incoming, Snapshot};
use crate::codec::encode;
use crate::error::Error;
use crate::folder::unblock;
use crate::fork::ForkCheck;
use crate::types::Vote;

/// The length of one piece of a checkpoint.
const PIECE_LEN: usize = 256 << 10;

/// A checkpoint to be sent in pieces.
#[derive(Debug)]
pub struct CheckpointReader {
    checkpoint: Checkpoint,
    at: u64,
}

impl CheckpointReader {
    pub(crate) fn new(checkpoint: Checkpoint) -> Self {
        Self { checkpoint, at: 0 }
    }

    /// The total length in bytes.
    #[must_use]
    pub fn total(&self) -> u64 {
        self.checkpoint.len
    }

    /// Reads the next piece; `None` after the last.
    ///
    /// # Errors
    /// When the file cannot be read.
    pub async fn next(&mut self) -> io::Result<Option<Bytes>> {
        if self.at >= self.checkpoint.len {
            return Ok(None);
        }
        let (checkpoint, at) = (self.checkpoint.clone(), self.at);
        let read = move || {
            let mut piece = vec![0; PIECE_LEN];
            let n = checkpoint.read_at(at, &mut piece)?;
            piece.truncate(n);
            io::Result::Ok(piece)
        };
        let piece = unblock(self.checkpoint.folder(), read).await??;
        if piece.is_empty() {
            return Err(io::Error::new(io::ErrorKind::UnexpectedEof, "the checkpoint is shorter than its length"));
        }
        self.at += piece.len() as u64;
        Ok(Some(Bytes::from(piece)))
    }
}

/// A checkpoint being received. Dropping it abandons the transfer and removes the received bytes.
pub struct CheckpointReceiver {
    forks: ForkCheck,
    vote: Vote,
    incoming: Incoming,
}

impl CheckpointReceiver {
    pub(crate) fn new(forks: ForkCheck, vote: Vote, incoming: Incoming) -> Self {
        Self { forks, vote, incoming }
    }

    /// Adds the next bytes, in order.
    ///
    /// # Errors
    /// When they cannot be stored or exceed the announced length.
    pub async fn write(mut self, bytes: Bytes) -> Result<Self, Error> {
        let folder = self.incoming.folder();
        let write = move || self.incoming.write(&bytes).map(|()| self);
        unblock(folder, write).await.flatten().map_err(Error::ReceiveCheckpoint)
    }

    /// Verifies the received bytes, replaces the state with them, and returns the response for the leader.
    ///
    /// # Errors
    /// When bytes are missing or damaged; the old state is then kept. When the engine has stopped.
    pub async fn finish(self) -> Result<Vec<u8>, Error> {
        let Self { forks, vote, incoming } = self;
        let verified = unblock(incoming.folder(), move || incoming.finish()).await;
        let (meta, snapshot, _guard) = verified.flatten().map_err(Error::ReceiveCheckpoint)?;
        let engine = forks.admit(vote, meta.last_log_id)?;
        let installed = engine.install_full_snapshot(vote, Snapshot { meta, snapshot }).await;
        encode(&installed.map_err(|fatal| Error::Fatal { reason: fatal.to_string() })?)
    }
}
