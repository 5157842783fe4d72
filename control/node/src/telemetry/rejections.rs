//! The xDS resources that connected clients have rejected, until they accept a later version or
//! disconnect.

use std::collections::BTreeMap;
use std::sync::Arc;

use callboard_common::responses::xds::Rejection;
use parking_lot::Mutex;

use crate::gauge::Gauge;

/// The maximum number of rejections that a node lists. One wrong rule can affect every client.
const LISTED_MAX: usize = 100;

/// The rejections at this node.
#[derive(Clone, Default)]
pub struct Rejections {
    all: Arc<Mutex<BTreeMap<u64, Rejection>>>,
    pub(super) count: Gauge,
}

/// Keeps a rejection listed until it is dropped.
pub struct RejectionGuard {
    list: Rejections,
    key: u64,
}

impl Rejections {
    /// Lists a rejection.
    #[must_use]
    pub fn add(&self, rejection: Rejection) -> RejectionGuard {
        let mut all = self.all.lock();
        let key = all.last_key_value().map_or(0, |(last, _)| last + 1);
        all.insert(key, rejection);
        self.count.inc();
        RejectionGuard {
            list: self.clone(),
            key,
        }
    }

    /// The oldest rejections.
    #[must_use]
    pub fn list(&self) -> Vec<Rejection> {
        self.all.lock().values().take(LISTED_MAX).cloned().collect()
    }
}

impl Drop for RejectionGuard {
    fn drop(&mut self) {
        self.list.all.lock().remove(&self.key);
        self.list.count.dec();
    }
}
