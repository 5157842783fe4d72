//! The shared state of the HTTP API: the parts of the node that handlers read and write through.
//!
//! `server` assembles [`Parts`]; every connection holds the [`Api`] made of them.

use std::hash::RandomState;
use std::pin::Pin;
use std::sync::{Arc, Weak};

use arc_swap::ArcSwap;
use bytes::Bytes;
use callboard_cluster::Cluster;
use callboard_cluster::acl::{Access, Acl, Secret, UnknownToken};
use callboard_cluster::identity::Identity;
use callboard_cluster::links::Links;
use callboard_cluster::tls::Tls;
use callboard_diagnosis::traffic::Traffic;
use callboard_node::change_log::ChangeLog;
use callboard_node::connect::Authority;
use callboard_node::datacenters::copies::Copies;
use callboard_node::datacenters::replication::Replication;
use callboard_node::event::Events;
use callboard_node::health::check::Checks;
use callboard_node::health::session::Sessions;
use callboard_node::local_state::LocalState;
use callboard_node::login::jwks::KeySets;
use callboard_node::problems::ProblemCache;
use callboard_node::scheduled_snapshots::ScheduledSnapshots;
use callboard_node::telemetry::Telemetry;
use callboard_node::telemetry::log_stream::LogStream;
use callboard_proto::bridge::BRIDGE;
use callboard_proto::text::Text;
use callboard_registry::Registry;
use callboard_release::Releases;
use futures_util::future::BoxFuture;
use tokio_util::sync::CancellationToken;

use crate::audit_log::AuditLog;
use crate::consul_link::ConsulLinks;
use crate::guard::limits::HttpLimits;
use crate::query::feed::ChangeFeeds;
use crate::response::cache::ResponseCache;
use crate::response::gzip::GzipCache;
use crate::response::last_answers::LastResponses;
use crate::response::long_work::LongWork;
use crate::response::reply::Failure;
use crate::response::unread::UnreadBodies;

/// Reloads the configuration; returns why it was rejected.
pub type Reload =
    Arc<dyn Fn() -> Pin<Box<dyn Future<Output = Result<(), String>> + Send>> + Send + Sync>;

/// Responds to a GET request of this process.
pub type ReadLocally = for<'a> fn(
    &'a Api,
    &'a str,
    Option<&'a Secret>,
) -> BoxFuture<'a, http::Result<http::Response<Bytes>>>;

/// The parts of the node that the HTTP API uses.
pub struct Parts {
    /// The registry.
    pub cluster: Cluster,
    /// The links to other datacenters.
    pub links: Links,
    /// The services of other datacenters.
    pub copies: Copies,
    /// The entries of the primary datacenter.
    pub replication: Replication,
    /// The services and checks that are registered with this agent.
    pub local: LocalState,
    /// The checks that this node runs.
    pub checks: Checks,
    /// The sessions.
    pub sessions: Sessions,
    /// The CA of the mesh.
    pub authority: Authority,
    /// The user events of this node.
    pub events: Events,
    /// The log of recent changes.
    pub changes: ChangeLog,
    /// The traffic summaries, while this node leads.
    pub traffic: Arc<parking_lot::Mutex<Traffic>>,
    /// The scheduled snapshots.
    pub snapshots: ScheduledSnapshots,
    /// The interfaces with TLS.
    pub certificates: Vec<Arc<Tls>>,
    /// The audit log, if it is on.
    pub audit_log: Option<AuditLog>,
    /// Whether the audit log includes heartbeats and traffic summaries.
    pub audits_heartbeats: bool,
    /// Access control.
    pub acl: Arc<Acl>,
    /// The names and addresses of this node.
    pub identity: Arc<Identity>,
    /// The metrics of this node.
    pub telemetry: Arc<Telemetry>,
    /// The first and the last port for sidecar proxies that are registered together with a
    /// service.
    pub sidecar_ports: (u16, u16),
    /// Limits and headers, which a reload can change.
    pub limits: Arc<ArcSwap<HttpLimits>>,
    /// The log.
    pub monitor: LogStream,
    /// [`crate::read_locally`], for handlers that read other routes.
    pub read_locally: ReadLocally,
    /// Reloads the configuration.
    pub reload: Reload,
    /// Ends waits and streaming responses when the node stops.
    pub stop: CancellationToken,
    /// Cancelled to make the node leave the cluster and stop.
    pub leave: CancellationToken,
}

/// The shared state of all connections.
pub struct Api {
    /// A reference to this API, for responses that outlive their request.
    me: Weak<Api>,
    parts: Parts,
    pub(crate) problems: ProblemCache,
    pub(crate) consul: ConsulLinks,
    pub(crate) key_sets: KeySets,
    /// Gives other hashes after a restart, and at other nodes.
    pub(crate) lineage: RandomState,
    /// Held while a sidecar port is chosen.
    pub(crate) sidecar_turn: tokio::sync::Mutex<()>,
    pub(crate) long_work: LongWork,
    pub(crate) unread: Arc<UnreadBodies>,
    pub(crate) answers: ResponseCache,
    pub(crate) last_answers: LastResponses,
    pub(crate) feeds: ChangeFeeds,
    pub(crate) releases: Releases,
    pub(crate) zipped: GzipCache,
}

impl std::ops::Deref for Api {
    type Target = Parts;

    fn deref(&self) -> &Parts {
        &self.parts
    }
}

impl Api {
    /// Creates the API of a node.
    #[must_use]
    pub fn new(parts: Parts) -> Arc<Api> {
        let unread = Arc::<UnreadBodies>::default();
        Arc::new_cyclic(|me| Api {
            me: me.clone(),
            releases: Releases::new(parts.cluster.clone()),
            parts,
            problems: ProblemCache::default(),
            consul: ConsulLinks::default(),
            key_sets: KeySets::default(),
            lineage: RandomState::new(),
            sidecar_turn: tokio::sync::Mutex::default(),
            long_work: LongWork::new(unread.clone()),
            unread,
            answers: ResponseCache::default(),
            last_answers: LastResponses::default(),
            feeds: ChangeFeeds::default(),
            zipped: GzipCache::default(),
        })
    }

    /// Runs work that may take long, while another thread serves the other requests.
    pub(crate) async fn heavy<T>(&self, work: impl FnOnce() -> T) -> T {
        self.long_work.run(work).await
    }

    /// An owned reference to this API, for a response that outlives its request.
    pub(crate) fn shared(&self) -> Result<Arc<Api>, Failure> {
        self.me
            .upgrade()
            .ok_or(Failure::Cluster(callboard_cluster::Error::Stopping))
    }

    /// The permissions of a caller in a state of the registry.
    pub(crate) fn access(
        &self,
        registry: &Registry,
        token: Option<&Secret>,
    ) -> Result<Access, UnknownToken> {
        if !self.acl.is_enabled() {
            return Ok(Access::unrestricted());
        }
        let begun = std::time::Instant::now();
        let access = self.acl.access(registry, token);
        self.telemetry.record_token_resolution(begun);
        access
    }

    /// Whether a node belongs to Consul, during a move from there.
    pub(crate) fn is_mirror(&self, node: &callboard_proto::NodeName) -> bool {
        let registry = self.cluster.registry();
        self.consul.current(&registry).is_some()
            && registry
                .node(node)
                .is_some_and(|node| node.id.is_empty() && node.meta.get(BRIDGE).is_some())
    }

    pub(crate) fn datacenter(&self) -> &Text {
        &self.identity.datacenter
    }
}
