//! The way to the leader through another server, for a node that cannot connect to the leader
//! itself. The client reports its doubts here, and `upkeep/detour_search.rs` decides.

use std::net::SocketAddr;
use std::sync::Arc;

use tokio::sync::{Notify, watch};

/// Requests for the leader go to another server, which passes them on.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Detour {
    pub(crate) leader: SocketAddr,
    pub(crate) through: SocketAddr,
}

/// The detour that is in use, if any. Clones share it.
#[derive(Clone, Default)]
pub(crate) struct DetourSlot {
    present: watch::Sender<Option<Detour>>,
    doubt: Arc<Notify>,
}

impl DetourSlot {
    /// The server that takes the requests for an address, if they need a detour.
    pub(crate) fn to(&self, address: SocketAddr) -> Option<SocketAddr> {
        let detour = self.present.borrow().filter(|it| it.leader == address)?;
        Some(detour.through)
    }

    /// Waits until the requests for an address need a detour, other than the one that was taken.
    pub(crate) async fn until_needed(&self, address: SocketAddr, taken: Option<SocketAddr>) {
        let mut present = self.present.subscribe();
        let is_needed = |detour: &Option<Detour>| {
            detour.is_some_and(|it| it.leader == address && Some(it.through) != taken)
        };
        // The channel cannot close, because `self` owns a sender.
        let _ = present.wait_for(is_needed).await;
    }

    /// Returns the detour that was in use.
    pub(crate) fn replace(&self, detour: Option<Detour>) -> Option<Detour> {
        self.present.send_replace(detour)
    }

    /// Reports that a request has failed, or takes long.
    pub(crate) fn doubt(&self) {
        self.doubt.notify_one();
    }

    pub(crate) async fn until_doubted(&self) {
        self.doubt.notified().await;
    }
}
