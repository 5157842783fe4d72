//! Reads a checkpoint piece by piece, for a transport to send.

use std::io;

use bytes::Bytes;

use super::file::Checkpoint;
use crate::folder::unblock;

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
        let checkpoint = self.checkpoint.clone();
        let at = self.at;
        let read = move || {
            let mut piece = vec![0; PIECE_LEN];
            let n = checkpoint.read_at(at, &mut piece)?;
            piece.truncate(n);
            io::Result::Ok(piece)
        };
        let piece = unblock(self.checkpoint.folder(), read).await??;
        if piece.is_empty() {
            return Err(io::Error::new(
                io::ErrorKind::UnexpectedEof,
                "the checkpoint is shorter than its length",
            ));
        }
        self.at += piece.len() as u64;
        Ok(Some(Bytes::from(piece)))
    }
}
