//! The state of a called service that HTTP calls, connections and the adapters all share: its
//! balancer, the registry's rules, the retry budget and the counters.

use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};

use super::mesh_access::{MeshAccess, PlaintextCall};
use super::resolved_rules::ResolvedRules;
use super::rules_watch::ServiceRules;
use super::stats::CallStats;
use super::targets::Targets;
use super::time_limits::TimeLimits;
use crate::balance::Balancer;
use crate::endpoint::Endpoint;
use crate::error::{Error, chain};
use crate::net::{Dialer, Ping};
use crate::retry::RetryBudget;
use crate::snapshot::Snapshot;

/// The client that a balancer came from. It has the rules and the counters for the calls over that
/// balancer.
pub(crate) trait CallSource: Send + Sync {
    /// Returns the registry's rules; none if the client does not follow them.
    fn rules(&self, balancer: &Balancer) -> Option<Arc<ServiceRules>>;
    /// Returns the balancer with the same settings over the endpoints of the service in the mesh.
    fn in_mesh(&self, balancer: &Balancer) -> Result<Balancer, Error>;
    /// Returns whether a balancer is one over the endpoints in the mesh.
    fn is_in_mesh(&self, balancer: &Balancer) -> bool;
    /// Returns what calls without settings for TLS do at endpoints that declare mutual TLS.
    fn mesh_access(&self) -> MeshAccess;
    /// Returns the counters of the calls over a balancer.
    fn stats(&self, balancer: &Balancer) -> Arc<CallStats>;
    /// Returns the flag that is set while the registry accepts the client's traffic summaries.
    fn marks_requests(&self) -> Arc<AtomicBool>;
    /// Returns how silent HTTP/2 connections are checked.
    fn ping(&self) -> Ping;
    /// Returns whether an endpoint is an instance that the client has registered.
    fn has_registered(&self, endpoint: &Endpoint) -> bool;
}

/// The state that the calls to one service share. The balancer keeps its client alive.
#[derive(Clone)]
pub(crate) struct Destination {
    pub(crate) balancer: Balancer,
    pub(crate) budget: Arc<RetryBudget>,
    pub(super) rules: Option<Arc<ServiceRules>>,
    pub(super) stats: Arc<CallStats>,
    pub(crate) mesh: MeshAccess,
    /// Whether its endpoints are those in the mesh, to which every call has mutual TLS.
    pub(super) is_in_mesh: bool,
    marks_requests: Arc<AtomicBool>,
}

impl Destination {
    fn new(balancer: Balancer, budget: Arc<RetryBudget>) -> Self {
        let source = balancer.owner::<Box<dyn CallSource>>();
        let rules = source.and_then(|source| source.rules(&balancer));
        let stats = source
            .map(|source| source.stats(&balancer))
            .unwrap_or_default();
        let marks_requests = source
            .map(|source| source.marks_requests())
            .unwrap_or_default();
        Self {
            is_in_mesh: is_in_mesh(&balancer),
            balancer,
            budget,
            rules,
            stats,
            mesh: MeshAccess::Configured,
            marks_requests,
        }
    }

    /// Returns whether requests tell their servers that this client reports them.
    #[inline]
    pub(super) fn marks_requests(&self) -> bool {
        self.marks_requests.load(Relaxed)
    }

    /// Returns how silent HTTP/2 connections are checked.
    pub(super) fn ping(&self) -> Ping {
        let source = self.balancer.owner::<Box<dyn CallSource>>();
        source.map(|source| source.ping()).unwrap_or_default()
    }

    /// Builds the destination of calls with a dialer. With the mesh's TLS, they go to the endpoints
    /// that accept it.
    pub(super) fn dialed_by(dialer: &Dialer, balancer: Balancer, budget: Arc<RetryBudget>) -> Self {
        let source = balancer.owner::<Box<dyn CallSource>>();
        match source {
            Some(source) if dialer.is_mesh() => {
                Self::new(mesh_balancer(&**source, &balancer), budget)
            }
            _ if !matches!(dialer, Dialer::Tcp) || is_in_mesh(&balancer) => {
                Self::new(balancer, budget)
            }
            // The settings say nothing about TLS, so calls follow an instance into the mesh.
            Some(source) => Self {
                mesh: source.mesh_access(),
                ..Self::new(balancer, budget)
            },
            None => Self {
                mesh: MeshAccess::Plaintext(PlaintextCall::NoClient),
                ..Self::new(balancer, budget)
            },
        }
    }

    /// Builds the destination of an adapter that leaves the connections to another library.
    #[cfg(any(feature = "reqwest", feature = "tower"))]
    pub(crate) fn of_adapter(
        adapter: PlaintextCall,
        balancer: Balancer,
        budget: Arc<RetryBudget>,
    ) -> Self {
        let mut destination = Self::new(balancer, budget);
        if !destination.is_in_mesh {
            destination.mesh = MeshAccess::Plaintext(adapter);
        }
        destination
    }

    /// Counts a new call, and returns the rules for it. The first calls wait for the registry.
    pub(crate) async fn begin(&self, limits: &TimeLimits) -> Option<Arc<ResolvedRules>> {
        self.stats.begin();

        let is_settled = match &self.rules {
            Some(rules) => rules.is_settled(),
            None => self.balancer.has_snapshot(),
        };
        if !is_settled {
            // Boxed, to keep the future of later calls small.
            Box::pin(self.wait_for_registry(limits)).await;
        }

        self.resolved_rules()
    }

    /// Returns the rules that apply now; none if there are none, or they are not known yet.
    pub(super) fn resolved_rules(&self) -> Option<Arc<ResolvedRules>> {
        self.rules.as_ref()?.resolved()
    }

    /// Waits for the first snapshot and for the rules. After a timeout the call proceeds, and its
    /// error describes the state of the catalog.
    #[cold]
    async fn wait_for_registry(&self, limits: &TimeLimits) {
        match limits.earliest() {
            Some(at) => _ = tokio::time::timeout_at(at, self.first_responses()).await,
            None => self.first_responses().await,
        }
    }

    async fn first_responses(&self) {
        let Some(rules) = &self.rules else {
            self.balancer.ready().await;
            return;
        };

        tokio::select! {
            biased;
            has_snapshot = self.balancer.ready() => if has_snapshot {
                rules.settle().await;
            },
            // The cache has no snapshot of a service without instances, but its rules may lead
            // to another service.
            () = rules.until_followed() => rules.settle().await,
        }
    }

    /// Visits the balancers of the active [`Self::targets`]. Allocates only during a failover.
    pub(super) fn visit_active(&self, mut visit: impl FnMut(&Balancer)) {
        match self.resolved_rules() {
            Some(resolved) => resolved.visit_active(|target| visit(resolved.balancer(target))),
            None => visit(&self.balancer),
        }
    }

    /// Returns a handle that tells where calls go, now and later.
    pub(super) fn targets(&self) -> Targets {
        Targets {
            balancer: self.balancer.clone(),
            rules: self.rules.clone(),
        }
    }
}

/// Returns whether a balancer is one over the endpoints in the mesh, to which an application opens
/// TLS itself.
fn is_in_mesh(balancer: &Balancer) -> bool {
    let source = balancer.owner::<Box<dyn CallSource>>();
    source.is_some_and(|source| source.is_in_mesh(balancer))
}

/// Returns a balancer over the endpoints of the same service in the mesh. If they cannot be
/// watched, it has no endpoints, so that calls fail instead of going to plain ports.
fn mesh_balancer(source: &dyn CallSource, balancer: &Balancer) -> Balancer {
    source.in_mesh(balancer).unwrap_or_else(|error| {
        let service = Arc::clone(balancer.snapshot().service());
        tracing::warn!(
            %service,
            error = chain(&error),
            "could not watch the mesh; calls will find no endpoint"
        );
        Balancer::new(
            balancer.settings().clone(),
            Snapshot::empty(&service).into(),
        )
    })
}

impl fmt::Debug for Destination {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.balancer.fmt(f)
    }
}
