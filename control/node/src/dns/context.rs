//! State shared by all DNS tasks.

use std::sync::Arc;

use callboard_cluster::acl::{Access, Acl};
use callboard_registry::Registry;
use tokio::sync::Semaphore;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use super::counters::DnsCounters;
use super::options::DnsOptions;
use super::remote::Remote;

/// Returns the present registry and the permissions of DNS queries in it.
pub(crate) type Source = Arc<dyn Fn() -> RegistryView + Send + Sync>;

/// A registry state with the permissions that apply to it.
pub(crate) struct RegistryView {
    pub(super) registry: Arc<Registry>,
    pub(super) access: Access,
    /// Resolves the token of a prepared query; `None` if access control is off.
    pub(super) acl: Option<Arc<Acl>>,
    /// Whether the state differs from the leader's, and must not be served.
    pub(super) diverged: bool,
}

impl RegistryView {
    /// A state, and what a caller may see in it.
    pub(crate) fn new(registry: Arc<Registry>, access: Access, acl: &Arc<Acl>) -> RegistryView {
        RegistryView { access, acl: acl.is_enabled().then(|| acl.clone()), registry, diverged: false }
    }
}

/// State shared by all sockets.
#[derive(Clone)]
pub(crate) struct Shared {
    pub(super) source: Source,
    /// Finds the rows that this node's registry lacks.
    pub(super) remote: Option<Arc<Remote>>,
    pub(super) options: Arc<DnsOptions>,
    pub(super) counters: Arc<DnsCounters>,
    /// Permits for queries that wait for recursors.
    pub(super) waiting: Arc<Semaphore>,
    pub(super) tasks: TaskTracker,
    pub(super) stop: CancellationToken,
}
