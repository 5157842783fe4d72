//! Streams a service to a server of another datacenter. The stream ends when this server is cut off
//! from its leader.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use callboard_cluster::acl::Acl;
use callboard_cluster::links::{LinkHandler, membership_proof, whole_body};
use callboard_cluster::{AgentResponse, Cluster};
use callboard_proto::api::query::Consistency;
use callboard_proto::{Index, ServiceName};
use callboard_registry::service_copy::{CopiedRow, RowKey};
use callboard_registry::{Registry, Topic};
use http::{Request, Response, StatusCode};
use http_body_util::{BodyExt as _, StreamBody};
use hyper::body::{Frame, Incoming};
use tokio::time::Instant;

use super::update::{HEARTBEAT, Head, PATH, PROOF, Update};
use crate::gauge::{Gauge, GaugeGuard};

/// How long changes are collected for one update.
const BATCH_DELAY: Duration = Duration::from_millis(20);

/// Serves the streams of copies.
#[derive(Clone)]
pub struct Origin {
    /// The registry.
    pub cluster: Cluster,
    /// Access control, whose settings go with each copy.
    pub acl: Arc<Acl>,
    /// Counts each stream as a blocked read.
    pub waiters: Gauge,
}

impl LinkHandler for Origin {
    fn prefix(&self) -> &'static str {
        PATH
    }

    fn answer_link(&self, datacenter: String, request: Request<Incoming>) -> AgentResponse<'_> {
        Box::pin(async move {
            match self.open(&datacenter, &request).await {
                Ok(feed) => {
                    let frames = futures_util::stream::unfold(feed, |mut feed| async move {
                        Some((Ok(Frame::data(feed.next().await?.encode())), feed))
                    });
                    Response::new(StreamBody::new(frames).boxed_unsync())
                }
                Err(reason) => {
                    let mut response = Response::new(whole_body(reason));
                    *response.status_mut() = StatusCode::INTERNAL_SERVER_ERROR;
                    response
                }
            }
        })
    }
}

impl Origin {
    /// Checks the request of another datacenter to keep a copy of one of the services here, and
    /// returns the feed of updates for that copy.
    async fn open(&self, datacenter: &str, request: &Request<Incoming>) -> Result<Feed, String> {
        // The other datacenter gets all rows, and checks each reader's permissions itself. That is
        // sound only if it has the same tokens and policies. The proof shows that it replicates the
        // same primary.
        let proof = self
            .cluster
            .registry()
            .primary()
            .map(|row| membership_proof(row, datacenter));
        let is_member = proof
            .zip(request.headers().get(PROOF))
            .is_some_and(|(proof, given)| *given == *proof);
        if self.acl.is_enabled() && !is_member {
            return Err(
                "with access control, copies need that both datacenters replicate one primary"
                    .to_owned(),
            );
        }

        let name = &request.uri().path()[PATH.len()..];
        let name = percent_encoding::percent_decode_str(name).decode_utf8_lossy();
        let service = ServiceName::parse(&name)
            .map_err(|error| error.to_string())?
            .folded();

        // The read only waits until this server has caught up with the leader. One that lags, or
        // has lost its data, would otherwise replace the copy with older rows.
        self.cluster
            .query(Consistency::Leader)
            .await
            .map_err(|error| error.to_string())?;

        let origin = self.clone();
        // The stream counts as a blocked read in the metrics for as long as the feed lives.
        let _waiter = GaugeGuard::in_gauge(&self.waiters);
        Ok(Feed {
            origin,
            service,
            sent: BTreeMap::new(),
            version: None,
            heartbeat_at: Instant::now(),
            _waiter,
        })
    }
}

/// The generation of the registry, and the indexes of the service and of those that its proxies
/// belong to.
type Version = (u64, BTreeSet<(ServiceName, Index)>);

struct Feed {
    origin: Origin,
    service: ServiceName,
    sent: BTreeMap<RowKey, CopiedRow>,
    version: Option<Version>,
    /// When an update is sent even without a change.
    heartbeat_at: Instant,
    _waiter: GaugeGuard,
}

impl Feed {
    /// Waits for a change or for the time of a heartbeat. None ends the stream, because this server
    /// cannot vouch for its registry.
    async fn next(&mut self) -> Option<Update> {
        let cluster = self.origin.cluster.clone();
        loop {
            let services = self.version.iter().flat_map(|(_, services)| services);
            // A new proxy may have any name.
            let topics: Vec<Topic> = services
                .map(|(name, _)| Topic::Service(name.clone()))
                .chain([Topic::Services])
                .collect();
            let mut subscription = cluster.hub().subscribe(&topics);

            if cluster.is_cut_off() || cluster.ensure_serving().is_err() {
                return None;
            }
            if let Some(update) = self.update(&cluster.registry()) {
                self.heartbeat_at = Instant::now() + HEARTBEAT;
                return Some(update);
            }

            if tokio::time::timeout_at(self.heartbeat_at, subscription.changed())
                .await
                .is_ok()
            {
                tokio::time::sleep(BATCH_DELAY).await;
            }
        }
    }

    /// Returns the next update for another datacenter's copy of the service: the rows that have
    /// changed since the last one. None if there are none, and no heartbeat is due.
    fn update(&mut self, registry: &Registry) -> Option<Update> {
        let index = registry.service_index(&self.service);
        let mesh_index = registry.mesh_index(&self.service);
        let head = Head {
            index,
            mesh_index,
            rules: self.origin.acl.rules(),
        };
        let mut update = Update {
            head,
            changed: Vec::new(),
            removed: Vec::new(),
        };

        // The rows are compared only if an index shows that they may differ.
        let names = registry
            .mesh_service(&self.service)
            .map(|(_, proxy)| &proxy.service)
            .chain([&self.service]);
        let version = Some((
            registry.restore_generation(),
            names
                .map(|name| (name.folded(), registry.service_index(name)))
                .collect(),
        ));
        if version != self.version {
            let rows = registry.rows_to_copy(&self.service);
            let changed = rows
                .iter()
                .filter(|(key, row)| self.sent.get(key) != Some(row));
            // How a check is run stays here, because it may contain credentials.
            update.changed = changed.map(|(_, row)| row.without_probes()).collect();
            update.removed = self
                .sent
                .keys()
                .filter(|key| !rows.contains_key(key))
                .cloned()
                .collect();
            self.sent = rows;
            self.version = version;
        }

        let has_changes = !update.changed.is_empty() || !update.removed.is_empty();
        (has_changes || Instant::now() >= self.heartbeat_at).then_some(update)
    }
}
