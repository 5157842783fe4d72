//! The copy of one service of one datacenter.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, SystemTime};

use callboard_proto::ServiceName;
use callboard_registry::Registry;
use callboard_registry::service_copy::{CopiedRow, RowKey};
use parking_lot::Mutex;
use tokio::sync::watch;

use super::update::Head;

/// A copy. It is kept for as long as a reader holds it.
pub struct ServiceCopy {
    /// The origin.
    pub datacenter: String,
    /// The folded name of the service.
    pub service: ServiceName,
    pub(super) state: watch::Sender<CopyState>,
    pub(super) last_read: Mutex<SystemTime>,
}

/// What is known of a remote service.
#[derive(Clone)]
pub struct CopyState {
    pub(super) content: Option<Arc<Content>>,
    /// Whether its stream is open and delivers.
    pub is_live: bool,
    /// Why the stream has ended.
    pub error: Option<String>,
    /// When the origin last confirmed the content.
    pub(super) confirmed_at: SystemTime,
}

pub(super) struct Content {
    pub(super) head: Head,
    pub(super) rows: BTreeMap<RowKey, CopiedRow>,
    pub(super) registry: Arc<Registry>,
    /// Higher than that of every earlier content of this process.
    pub(super) version: u64,
    /// The size of the encoded rows.
    pub(super) bytes: usize,
}

impl Content {
    pub(super) fn new(head: Head, rows: BTreeMap<RowKey, CopiedRow>) -> Arc<Content> {
        static VERSIONS: AtomicU64 = AtomicU64::new(1);
        let registry = Arc::new(Registry::of_copied_rows(&rows, head.index, head.mesh_index));
        let bytes = postcard::serialize_with_flavor(&rows, postcard::ser_flavors::Size::default())
            .unwrap_or_default();
        Arc::new(Content {
            head,
            rows,
            registry,
            version: VERSIONS.fetch_add(1, Ordering::Relaxed),
            bytes,
        })
    }
}

impl CopyState {
    /// For how long changes of the origin may have been missed.
    #[must_use]
    pub fn age(&self) -> Duration {
        if self.is_live {
            Duration::ZERO
        } else {
            self.confirmed_at.elapsed().unwrap_or_default()
        }
    }

    /// The number of instances and proxies.
    #[must_use]
    pub fn instances(&self) -> usize {
        self.content
            .as_ref()
            .map_or(0, |content| content.rows.len())
    }
}

impl ServiceCopy {
    pub(super) fn new(datacenter: &str, service: &ServiceName) -> ServiceCopy {
        let now = SystemTime::now();
        let state = watch::Sender::new(CopyState {
            content: None,
            is_live: false,
            error: None,
            confirmed_at: now,
        });
        ServiceCopy {
            datacenter: datacenter.to_owned(),
            service: service.folded(),
            state,
            last_read: Mutex::new(now),
        }
    }

    /// Follows the state. It signals other rows, another index, and the start and the end of the
    /// stream.
    #[must_use]
    pub fn subscribe(&self) -> watch::Receiver<CopyState> {
        self.state.subscribe()
    }

    /// Waits until there are rows, or the first attempt to get them has failed.
    pub async fn settled(&self, timeout: Duration) {
        let is_settled = |state: &CopyState| state.content.is_some() || state.error.is_some();
        // After the timeout, the copy has no content.
        let _ = tokio::time::timeout(timeout, self.subscribe().wait_for(is_settled)).await;
    }
}
