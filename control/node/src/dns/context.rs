//! State shared by all DNS tasks.

use std::sync::Arc;

use tokio::sync::Semaphore;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use super::counters::DnsCounters;
use super::options::DnsOptions;
use super::remote::Remote;
use super::view::RegistryView;

/// Returns the present registry and the permissions of DNS queries in it.
pub(crate) type ViewSource = Arc<dyn Fn() -> RegistryView + Send + Sync>;

/// State shared by all sockets.
#[derive(Clone)]
pub(crate) struct Shared {
    pub(super) source: ViewSource,
    /// Finds the rows that this node's registry lacks.
    pub(super) remote: Option<Arc<Remote>>,
    pub(super) options: Arc<DnsOptions>,
    pub(super) counters: Arc<DnsCounters>,
    /// Permits for queries that wait for recursors.
    pub(super) waiting: Arc<Semaphore>,
    pub(super) tasks: TaskTracker,
    pub(super) stop: CancellationToken,
}
