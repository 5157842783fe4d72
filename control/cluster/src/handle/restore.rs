//! Replaces the registry by a state that passes through the log piece by piece.

use std::time::Duration;

use callboard_proto::text::Text;
use callboard_registry::{Command, Piece, RestoreCommand, Restoring};
use tokio::time::Instant;
use tracing::warn;

use crate::error::Error;
use crate::handle::Cluster;

/// How long this node may take to decode the complete state.
const DECODE_MAX: Duration = Duration::from_secs(600);
/// How often it is looked at meanwhile.
const LOOK: Duration = Duration::from_millis(100);

/// A restore that has begun. If it is only dropped, the leader discards its pieces after a while.
#[must_use]
pub struct Restore {
    cluster: Cluster,
    id: Text,
    offset: u64,
    /// The last piece is held back: servers discard an incomplete state, which is how a restore is
    /// aborted.
    held: Option<Piece>,
}

impl Restore {
    /// Begins to restore a state of `size` bytes in the checkpoint format. This ends any other
    /// restore.
    ///
    /// # Errors
    /// See [`Error`]. Nothing was replaced.
    pub async fn begin(cluster: &Cluster, size: u64) -> Result<Restore, Error> {
        let id = Text::from(uuid::Uuid::new_v4().to_string());
        let restore = Restore {
            cluster: cluster.clone(),
            id: id.clone(),
            offset: 0,
            held: None,
        };
        restore.step(RestoreCommand::Begin { id, size }).await?;
        Ok(restore)
    }

    /// Adds the next piece.
    ///
    /// # Errors
    /// [`Error::Refused`] if another restore has begun. For other errors see [`Error`]. Nothing was
    /// replaced.
    pub async fn add(&mut self, piece: Piece) -> Result<(), Error> {
        self.send_held().await?;
        self.held = Some(piece);
        Ok(())
    }

    /// Completes the restore of a snapshot: replaces the registry by the state that was sent in
    /// pieces, and wakes every blocked reader.
    ///
    /// # Errors
    /// [`Error::Refused`] if the state is malformed or another restore has begun: then nothing was
    /// replaced. For other errors see [`Error`].
    pub async fn finish(mut self, how: Restoring) -> Result<(), Error> {
        self.send_held().await?;
        let generation = self.cluster.registry().restore_generation();
        let id = self.id.clone();

        let finished = self.step(RestoreCommand::FinishKeeping { id, how }).await;
        if let Err(Error::Behind | Error::Forwarded(_)) = finished {
            // Decoding a large state takes longer than a forwarded write may, so the restore can
            // succeed despite this error. The registry shows when it has ended.
            let deadline = Instant::now() + DECODE_MAX;
            let is_pending = || {
                self.cluster
                    .registry()
                    .restore_progress()
                    .is_some_and(|(id, _)| id == self.id)
            };
            while is_pending()
                && Instant::now() < deadline
                && !self.cluster.shared.stop.is_cancelled()
            {
                tokio::time::sleep(LOOK).await;
            }
            // The pieces also vanish after a refusal, so only a new generation shows success.
            if !is_pending() && self.cluster.registry().restore_generation() > generation {
                return Ok(());
            }
        }
        finished
    }

    /// Discards the pieces.
    pub async fn abort(self) {
        match self
            .step(RestoreCommand::Finish {
                id: self.id.clone(),
            })
            .await
        {
            Ok(()) | Err(Error::Refused(_)) => {}
            Err(error) => warn!(
                error = &error as &dyn std::error::Error,
                "aborting a restore failed; the leader discards it later"
            ),
        }
    }

    async fn send_held(&mut self) -> Result<(), Error> {
        let Some(bytes) = self.held.take() else {
            return Ok(());
        };
        let offset = self.offset;
        self.offset += bytes.0.len() as u64;
        self.step(RestoreCommand::Piece {
            id: self.id.clone(),
            offset,
            bytes,
        })
        .await
    }

    async fn step(&self, command: RestoreCommand) -> Result<(), Error> {
        self.cluster
            .propose(Command::Restore(command))
            .await
            .map(drop)
    }
}
