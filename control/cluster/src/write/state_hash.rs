//! Hashes the registry as of a log entry, while later entries are applied.
//!
//! The hash is that of the bytes of the state that all servers agree on, which are not stored.
//! The hashed state shares its rows with the current one.

use std::hash::Hasher as _;
use std::io::{self, BufWriter, Write};
use std::sync::Arc;

use callboard_consensus::long_work;
use callboard_registry::{CheckpointError, Registry};
use parking_lot::Mutex;
use tokio::sync::{Notify, watch};
use tokio_util::sync::CancellationToken;
use tracing::error;
use twox_hash::XxHash3_64;

/// The state that waits to be hashed and the newest hash, each with its log index.
#[derive(Default)]
pub(crate) struct StateHashes {
    waiting: Mutex<Option<(u64, Registry)>>,
    requested: Notify,
    newest: watch::Sender<(u64, u64)>,
}

impl StateHashes {
    /// Has a state hashed, instead of one that still waits.
    pub(crate) fn request(&self, log_index: u64, registry: Registry) {
        *self.waiting.lock() = Some((log_index, registry));
        self.requested.notify_one();
    }

    /// Waits for the hash at a log index. It never comes if this node received a checkpoint instead
    /// of that entry.
    pub(crate) async fn at(&self, log_index: u64) -> Option<u64> {
        self.newest
            .subscribe()
            .wait_for(|(at, _)| *at == log_index)
            .await
            .ok()
            .map(|newest| newest.1)
    }

    /// Forgets the hash of a state that was replaced: its log index may recur in another history.
    pub(crate) fn forget(&self) {
        self.newest.send_replace((0, 0));
    }

    /// Hashes the requested states until stopped.
    pub(crate) async fn run(self: Arc<Self>, stop: CancellationToken) {
        while stop
            .run_until_cancelled(self.requested.notified())
            .await
            .is_some()
        {
            let Some((log_index, registry)) = self.waiting.lock().take() else {
                continue;
            };
            match long_work(move || hash(&registry)) {
                Ok(hash) => _ = self.newest.send_replace((log_index, hash)),
                Err(error) => error!(
                    error = &error as &dyn std::error::Error,
                    "hashing the registry failed"
                ),
            }
        }
    }
}

fn hash(registry: &Registry) -> Result<u64, CheckpointError> {
    let mut to = BufWriter::new(Hashing(XxHash3_64::new()));
    registry.write_agreed_state(&mut to)?;
    to.flush()?;
    Ok(to.get_ref().0.finish())
}

struct Hashing(XxHash3_64);

impl Write for Hashing {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.0.write(bytes);
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
