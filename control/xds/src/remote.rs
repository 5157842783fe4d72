//! Targets in other datacenters, and the changes outside the registry that outdate resources.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use callboard_cluster::Cluster;
use callboard_cluster::acl::Secret;
use callboard_node::datacenters::copies::{ALL, Copies, CopyView};
use callboard_proto::api::discovery_chain::Target;
use callboard_proto::{ServiceName, spill};
use callboard_registry::{ChangedTopics, Topic};
use futures_util::future::{BoxFuture, select_all};
use tokio_util::sync::{CancellationToken, DropGuard};

/// The pause before a copy that could not be begun is asked for again.
const RETRY: Duration = Duration::from_secs(5);

/// How this node reads the services of other datacenters.
pub struct OtherDatacenters {
    /// Their copies.
    pub copies: Copies,
    /// The setting `translate_wan_addrs`.
    pub translates_addresses: bool,
}

/// How a client sees other datacenters.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(crate) struct RemoteKey {
    permissions: BTreeMap<String, Option<String>>,
    pub(crate) translates_addresses: bool,
}

impl OtherDatacenters {
    /// `translates` is the setting of the client's agent.
    pub(crate) fn key(&self, token: &Secret, translates: Option<bool>) -> RemoteKey {
        RemoteKey {
            permissions: self.copies.fingerprints(token),
            translates_addresses: translates.unwrap_or(self.translates_addresses),
        }
    }
}

/// The events after which resources have to be built again.
#[derive(Default)]
pub(crate) struct Triggers(Vec<BoxFuture<'static, ()>>);

/// Waits for the first of some [`Triggers`] until it is dropped.
pub(crate) struct Expiry {
    /// Published when it has come.
    pub(crate) topic: Topic,
    is_over: Arc<AtomicBool>,
    _task: DropGuard,
}

impl Expiry {
    pub(crate) fn is_over(&self) -> bool {
        self.is_over.load(Ordering::Acquire)
    }
}

impl Triggers {
    pub(crate) fn after(&mut self, time: Duration) {
        self.0.push(Box::pin(tokio::time::sleep(time)));
    }

    pub(crate) fn when(&mut self, event: impl Future<Output = ()> + Send + 'static) {
        self.0.push(Box::pin(event));
    }

    /// Reads the copy of a target, and adds its next change. `None` while it has no content.
    ///
    /// # Errors
    /// Says why the client cannot have it.
    pub(crate) fn read(
        &mut self,
        copies: &Copies,
        key: &RemoteKey,
        token: &Secret,
        target: &Target,
    ) -> Result<Option<CopyView>, &'static str> {
        let datacenter = target.datacenter.to_ascii_lowercase();
        let service =
            ServiceName::parse(&target.service).map_err(|_invalid_name| "its name is invalid")?;

        // Asking again can help if the datacenter becomes known or room is made, but not with a
        // local token.
        let copy = match key.permissions.get(&datacenter) {
            None => Err("its datacenter is unknown"),
            Some(None) => return Err("a local token is not valid in its datacenter"),
            Some(Some(_)) => copies
                .follow_for(&datacenter, &service, token)
                .ok_or("the token may not read it, or there are too many copies"),
        };
        let copy = copy.inspect_err(|_| self.after(RETRY))?;

        // Subscribed before the view is taken, so that no change after it is missed.
        let mut state = copy.subscribe();
        let view = copies.view(&copy, token);
        self.0.push(Box::pin(async move {
            // The copy keeps the channel open.
            let _ = state.changed().await;
            drop(copy);
        }));
        Ok(view)
    }

    /// Begins to wait, if there is anything to wait for.
    pub(crate) fn start(self, cluster: &Cluster, service: &str) -> Option<Expiry> {
        if self.0.is_empty() {
            return None;
        }

        // Not the topic of the service itself, which would wake all its watchers.
        let topic = ServiceName::parse(&spill::in_datacenter(service, ALL))
            .map_or(Topic::Services, |name| Topic::Service(name.folded()));
        let is_over = Arc::<AtomicBool>::default();
        let end = CancellationToken::new();
        let hub = cluster.hub().clone();
        let expiry = Expiry {
            topic: topic.clone(),
            is_over: is_over.clone(),
            _task: end.clone().drop_guard(),
        };

        cluster.tasks().job(
            "expiry of remote instances",
            end.run_until_cancelled_owned(async move {
                select_all(self.0).await;
                is_over.store(true, Ordering::Release);
                let mut changed = ChangedTopics::default();
                changed.add(topic);
                hub.publish(&changed);
            }),
        );
        Some(expiry)
    }
}
