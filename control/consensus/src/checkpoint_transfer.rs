//! Receives a checkpoint from the leader piece by piece, and installs it.

use bytes::Bytes;

use crate::checkpoint::{Incoming, Snapshot};
use crate::codec::encode;
use crate::error::Error;
use crate::folder::unblock;
use crate::fork::ForkCheck;
use crate::types::Vote;

/// A checkpoint being received. Dropping it abandons the transfer and removes the received bytes.
pub struct CheckpointReceiver {
    forks: ForkCheck,
    vote: Vote,
    incoming: Incoming,
}

impl CheckpointReceiver {
    pub(crate) fn new(forks: ForkCheck, vote: Vote, incoming: Incoming) -> Self {
        Self {
            forks,
            vote,
            incoming,
        }
    }

    /// Adds the next bytes, in order.
    ///
    /// # Errors
    /// When they cannot be stored or exceed the announced length.
    pub async fn write(mut self, bytes: Bytes) -> Result<Self, Error> {
        let folder = self.incoming.folder();
        let write = move || self.incoming.write(&bytes).map(|()| self);
        unblock(folder, write)
            .await
            .flatten()
            .map_err(Error::ReceiveCheckpoint)
    }

    /// Verifies the received bytes, replaces the state with them, and returns the response for the
    /// leader.
    ///
    /// # Errors
    /// When bytes are missing or damaged; the old state is then kept. When the engine has stopped.
    pub async fn finish(self) -> Result<Vec<u8>, Error> {
        let Self {
            forks,
            vote,
            incoming,
        } = self;
        let verified = unblock(incoming.folder(), move || incoming.finish()).await;
        let (meta, snapshot, _guard) = verified.flatten().map_err(Error::ReceiveCheckpoint)?;
        let engine = forks.admit(vote, meta.last_log_id)?;
        let installed = engine
            .install_full_snapshot(vote, Snapshot { meta, snapshot })
            .await;
        encode(&installed.map_err(|fatal| Error::Fatal {
            reason: fatal.to_string(),
        })?)
    }
}
