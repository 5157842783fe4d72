//! Holds the running engine, and replaces it with one that has an empty log.
//!
//! An engine never gives up committed entries, so a node that must discard its history needs a new
//! one. `fork` asks for that, and `maintenance` does it.

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use openraft::Config;
use parking_lot::RwLock;
use tokio::sync::{Mutex, watch};

use crate::folder::unblock;
use crate::network::Network;
use crate::state::Engine;

pub(crate) struct EngineSlot {
    engine: RwLock<Engine>,
    config: Arc<Config>,
    network: Network,
    /// Locked while the engine is replaced or shut down.
    changing: Mutex<()>,
    /// True from the request to discard the history until the new engine runs.
    pub(crate) discarding: watch::Sender<bool>,
    /// Whether this process has discarded a history.
    pub(crate) has_discarded: AtomicBool,
}

impl EngineSlot {
    pub(crate) fn new(engine: Engine, config: Arc<Config>, network: Network) -> Self {
        let (changing, discarding, has_discarded) = Default::default();
        Self {
            engine: RwLock::new(engine),
            config,
            network,
            changing,
            discarding,
            has_discarded,
        }
    }

    pub(crate) fn get(&self) -> Engine {
        self.engine.read().clone()
    }

    pub(crate) async fn shutdown(&self) {
        let _changing = self.changing.lock().await;
        // An error means that the engine has already stopped.
        let _ = self.get().shutdown().await;
    }

    /// Deletes the log and the checkpoints, and starts a new engine with the same identity and
    /// vote. After an error no engine runs.
    pub(crate) async fn discard_history(&self) -> io::Result<()> {
        let _changing = self.changing.lock().await;
        self.has_discarded.store(true, Ordering::Release);

        // The machine moves to the new engine, and must be taken out while the old one still runs.
        let old = self.get();
        let log = self.network.log.clone();
        let state = old
            .with_state_machine(|state| Box::pin(std::future::ready(state.start_over())))
            .await;
        // An error means that the engine has already stopped.
        let _ = old.shutdown().await;
        let state = state
            .map_err(io::Error::other)?
            .ok_or_else(|| io::Error::other("the state is being restored"))?;

        // The log is cleared before the checkpoints, because a purged log without a checkpoint does
        // not open. After a crash in between, the node starts from a checkpoint and notices the
        // fork again.
        log.clear().await?;
        let checkpoints = Arc::clone(&state.checkpoints);
        unblock(checkpoints.folder(), move || checkpoints.keep_newest(0)).await??;

        let new = Engine::new(
            *old.node_id(),
            Arc::clone(&self.config),
            self.network.clone(),
            log,
            state,
        )
        .await;
        *self.engine.write() = new.map_err(io::Error::other)?;
        self.discarding.send_replace(false);
        Ok(())
    }
}
