//! The client handle: starts watches and balancers, and shuts down everything that the client has
//! started.

use std::collections::{HashMap, HashSet};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock, Weak};
use std::time::Duration;

use parking_lot::Mutex;
use tokio_util::sync::DropGuard;

use super::base::Base;
use super::calls_by_name::CallsByName;
use super::watched_services::{Key, WatchedServices, join_group};
use crate::balance::{Balancer, BalancerSettings};
use crate::call::{
    Declarations, HealthPaths, HttpService, HttpSettings, RulesWatch, ServedLog, ServiceRules,
};
use crate::config::ClientBuilder;
use crate::error::Error;
use crate::name::Selector;
use crate::net::{RequestBody, Tasks};
use crate::registry::{Api, Presence, RegistryHandle};
use crate::retry::RetryBudget;
use crate::snapshot::Snapshot;
use crate::watch::{Listing, Watch, WatchHandle};

/// The minimum time for which a service stays watched after its last handle is dropped.
const RECENT: Duration = Duration::from_secs(30);

/// A client of the registry. Clones are the same client. Its async methods need a tokio runtime,
/// which may differ from call to call.
#[derive(Clone)]
pub struct Client {
    pub(super) base: Arc<Base>,
    pub(super) started: Arc<Started>,
    pub(super) by_name: Arc<CallsByName>,
}

/// The tasks and watches that a client has started. They end with the last clone of the client.
#[derive(Default)]
pub(super) struct Started {
    /// Set by the first registration or session; none if heartbeats have no thread of their own.
    pub(super) heartbeats: OnceLock<Option<HeartbeatThread>>,
    pub(super) presence: Presence,
    pub(super) watched: WatchedServices,
    /// The guard ends the task.
    rules: OnceLock<(Arc<RulesWatch>, DropGuard)>,
    /// Ends the task that sends traffic summaries, which starts with the first watch or server.
    traffic: OnceLock<DropGuard>,
    /// Ends the task that finds out whether the first requests are marked as reported.
    pub(super) first_marks: OnceLock<DropGuard>,
    /// Ends the task that obtains the certificate for calls into the mesh.
    #[cfg(feature = "tls")]
    pub(super) certificate: OnceLock<DropGuard>,
    /// Recognizes the instances that this client has registered.
    pub(super) marks: crate::registration::OwnMarks,
    /// The services for which a rate limiter was made, by their lower-case names.
    pub(super) rate_limited: Mutex<HashSet<String>>,
    /// The rules that calls follow, by watch and settings.
    pub(super) service_rules: Mutex<HashMap<(Key, String), Arc<ServiceRules>>>,
    /// Rises after the client has stopped updating any balancer.
    generation: AtomicU64,
}

/// The thread that sends heartbeats, with its own connections. It is not the thread of the watches,
/// so that decoding a large catalog delays no heartbeat.
pub(super) struct HeartbeatThread {
    pub(super) tasks: Tasks,
    pub(super) api: Arc<Api>,
}

impl Client {
    /// Returns the default settings of a client.
    pub fn builder() -> ClientBuilder {
        ClientBuilder::default()
    }

    /// Builds a client from environment variables: see [`ClientBuilder::from_env`].
    ///
    /// # Errors
    /// [`Error::Config`] when a variable cannot be used.
    pub fn from_env() -> Result<Self, Error> {
        ClientBuilder::from_env().build()
    }

    pub(super) fn api(&self) -> &Arc<Api> {
        self.base.registry.api()
    }

    /// Returns a handle to the registry that keeps this client alive.
    pub(super) fn registry(&self) -> RegistryHandle {
        self.base.registry.with_client(Arc::new(self.clone()))
    }

    /// Returns the retry budget of connections without their own settings.
    pub(super) fn retry_budget(&self) -> &Arc<RetryBudget> {
        &self.base.retry_budget
    }

    /// Watches a service. All watches and balancers of one service share one task.
    ///
    /// # Errors
    /// When the name is invalid, too many services are watched, or the client was shut down.
    pub fn watch(&self, service: &str) -> Result<Watch, Error> {
        self.watch_in(&Selector::parse(service)?.whole_service()?, Listing::Plain)
    }

    pub(super) fn watch_in(&self, service: &str, listing: Listing) -> Result<Watch, Error> {
        let (key, handle) = self.watch_handle(service, listing)?;

        // The watch outlives its last handle for a while, so that its statistics are not lost.
        let needs_expiry = self.started.watched.keep_recent(&key, &handle);
        if needs_expiry {
            let expiry = expire_when_unused(Arc::downgrade(&self.started), key);
            self.base
                .registry
                .tasks()
                .spawn_until(&handle.ended, expiry);
        }

        Ok(Watch::new(handle))
    }

    /// Returns the balancer of a service with a policy or complete settings; the same one for equal
    /// settings. It is updated until the client is shut down or [`Self::forget`] is called. It
    /// keeps the client alive, and an adapter that is built over it follows the registry's
    /// rules.
    ///
    /// # Errors
    /// As [`Self::watch`].
    pub fn balancer(
        &self,
        service: &str,
        settings: impl Into<BalancerSettings>,
    ) -> Result<Balancer, Error> {
        self.balancer_in(service, settings.into(), Listing::Plain)
    }

    pub(super) fn balancer_in(
        &self,
        service: &str,
        settings: BalancerSettings,
        listing: Listing,
    ) -> Result<Balancer, Error> {
        settings.check()?;
        let selector = Selector::parse(service)?;
        let (key, handle) = self.watch_handle(&selector.service, listing)?;

        // The subset of this client depends on its place among the clients of the service.
        if settings.subset.is_some() {
            join_group(&self.base, &key.1, &handle);
        }

        let balancer = handle.balancer(selector.narrow(settings));
        self.started.watched.keep(key, handle);
        Ok(self.adopt(balancer))
    }

    /// Returns an HTTP client of a service, with default settings and its own connections. Its
    /// calls follow the registry's rules, unless [`ClientBuilder::follow_rules`] says
    /// otherwise. They use HTTP/2 while the service declares it. The calls of one service with one
    /// policy are counted together.
    ///
    /// # Errors
    /// As [`Self::watch`].
    pub fn http<B: RequestBody>(
        &self,
        service: &str,
        settings: impl Into<BalancerSettings>,
    ) -> Result<HttpService<B>, Error> {
        let http = self.http_with(service, settings, HttpSettings::default(), Arc::default())?;
        Ok(http.follow_declared_protocol())
    }

    /// Returns an HTTP client as [`Self::http`], with settings and a retry budget that may be
    /// shared. It speaks the protocol of the settings, whatever the service declares.
    ///
    /// # Errors
    /// As [`Self::watch`].
    pub fn http_with<B: RequestBody>(
        &self,
        service: &str,
        settings: impl Into<BalancerSettings>,
        http: HttpSettings,
        budget: Arc<RetryBudget>,
    ) -> Result<HttpService<B>, Error> {
        let listing = if http.pool.dialer.is_mesh() {
            Listing::Mesh
        } else {
            Listing::Plain
        };
        let balancer = self.balancer_in(service, settings.into(), listing)?;
        Ok(HttpService::with(balancer, http, budget))
    }

    /// Follows what services declare in `service-defaults`, for as long as the client lives.
    #[must_use]
    pub(crate) fn declarations(&self) -> Declarations {
        self.rules().declarations()
    }

    /// Returns the watch of the registry's rules, whose task starts with the first HTTP client.
    pub(super) fn rules(&self) -> &Arc<RulesWatch> {
        let (rules, _) = self.started.rules.get_or_init(|| self.start_rules());
        rules
    }

    /// Starts the watch of the rules. Returns it with the guard that ends its task.
    fn start_rules(&self) -> (Arc<RulesWatch>, DropGuard) {
        let registry = &self.base.registry;
        let config = &self.base.config;

        // Rules lead calls to other services, which are watched through this client. The reference
        // is weak, because the task must not keep the client alive.
        let base = Arc::clone(&self.base);
        let started = Arc::downgrade(&self.started);
        let watch_service = Arc::new(move |service: &str, listing| {
            let client = Client {
                started: started.upgrade().ok_or(Error::Closed)?,
                base: Arc::clone(&base),
                by_name: Arc::default(),
            };
            client.watch_in(service, listing)
        });
        let rules = RulesWatch::new(
            registry.clone(),
            watch_service,
            config.datacenter.clone().unwrap_or_default(),
            Arc::clone(&self.base.identity.name),
            config.discover_timeout,
        );

        let end = registry.shutdown().child_token();
        let task = Arc::clone(&rules).run(config.cache_dir.clone(), end.clone());
        registry.tasks().spawn(task);
        (rules, end.drop_guard())
    }

    /// Waits for a future, unless the client is shut down first.
    #[cfg(feature = "metrics")]
    pub(crate) async fn until_shutdown<T>(&self, wanted: impl Future<Output = T>) -> Option<T> {
        self.base
            .registry
            .shutdown()
            .run_until_cancelled(wanted)
            .await
    }

    /// Stops updating the balancers of a service. Its watches continue while there are handles.
    pub fn forget(&self, service: &str) {
        // An invalid name has no balancers.
        let Some(forgotten) = watched_name(service) else {
            return;
        };

        for listing in [Listing::Plain, Listing::Mesh] {
            self.started.watched.forget(&(listing, forgotten.clone()));
        }
        self.started
            .service_rules
            .lock()
            .retain(|((_, service), _), _| *service != forgotten);

        // Several names, such as those with a tag, may stand for this service.
        self.by_name
            .retain(|name| watched_name(name).is_some_and(|other| other != forgotten));
        self.started.generation.fetch_add(1, Ordering::Release);
    }

    /// Returns a number that changes at each [`Self::forget`], and at the shutdown.
    #[cfg(feature = "reqwest")]
    pub(crate) fn generation(&self) -> u64 {
        self.started.generation.load(Ordering::Acquire)
    }

    /// Returns the key and the handle of a watch. The first watch starts the traffic summaries.
    fn watch_handle(
        &self,
        service: &str,
        listing: Listing,
    ) -> Result<(Key, Arc<WatchHandle>), Error> {
        let handle = self.started.watched.handle(&self.base, service, listing)?;
        self.ensure_summaries();
        Ok(handle)
    }

    pub(super) fn reports_traffic(&self) -> bool {
        let config = &self.base.config;
        config.report_traffic.unwrap_or(config.dialer.is_network())
    }

    fn ensure_summaries(&self) {
        if self.reports_traffic() {
            self.started.traffic.get_or_init(|| self.start_summaries());
        }
    }

    /// Returns a log for the calls that an instance of `service` serves. It is in the traffic
    /// summaries for as long as it exists. Requests for the `health_paths` are no calls.
    pub(crate) fn served_log<'a>(
        &self,
        service: &str,
        health_paths: impl IntoIterator<Item = &'a str>,
    ) -> Arc<ServedLog> {
        let mut paths = HealthPaths::default();
        for path in health_paths {
            paths.add(path);
        }

        let log = Arc::new(ServedLog::new(service, paths));
        self.base.traffic.add_server(&log);
        self.ensure_summaries();
        log
    }

    /// Starts the task that sends traffic summaries. Returns the guard that ends it.
    fn start_summaries(&self) -> DropGuard {
        // Weak, because the task must not keep the client alive.
        let started = Arc::downgrade(&self.started);
        let snapshots = move || newest_snapshots(&started);

        let end = self.base.registry.shutdown().child_token();
        let task = Arc::clone(&self.base.traffic).run(Arc::clone(self.api()), snapshots);
        self.base.registry.tasks().spawn_until(&end, task);
        end.drop_guard()
    }

    /// Tells the registry the state of an edge with each traffic summary from now on.
    pub(crate) fn report_edge(&self, state: callboard_proto::api::traffic::EdgeState) {
        self.base.traffic.set_edge(state);
        self.ensure_summaries();
    }

    /// Reports even without calls from now on, so that the registry misses this process if it ends
    /// without [`Self::report_exit`].
    pub(crate) fn report_presence(&self) {
        self.base.traffic.set_life(|life| life.watched = true);
        self.ensure_summaries();
    }

    /// Names the instance that [`Self::report_exit`] is about.
    pub(crate) fn report_instance(&self, registered: &crate::registration::Registered) {
        self.base
            .traffic
            .owner
            .get_or_init(|| registered.mark().clone());
    }

    /// Says in the last summary how this process or its application has ended.
    pub(crate) fn report_exit(&self, exit: callboard_proto::api::traffic::ProcessExit) {
        self.base.traffic.set_life(|life| life.exit = Some(exit));
        self.ensure_summaries();
    }

    /// Returns a new client with the same settings, for other servers.
    ///
    /// # Errors
    /// As [`ClientBuilder::build`].
    pub(crate) fn with_servers(&self, servers: Vec<String>) -> Result<Client, Error> {
        ClientBuilder {
            servers,
            ..self.base.config.clone()
        }
        .build()
    }

    /// Ends everything the client started: reports its last calls, deregisters instances, ends
    /// watches, logs out and closes connections. Returns when no task of the client is left.
    /// Balancers keep their last snapshot.
    pub async fn shutdown(&self) {
        if self.started.traffic.get().is_some() {
            self.base.traffic.finish().await;
        }

        let registry = &self.base.registry;
        registry.shutdown().cancel();
        self.by_name.retain(|_| false);
        self.started.watched.forget_all();
        self.started.generation.fetch_add(1, Ordering::Release);

        // The tasks need the token to deregister their instances, so the logout comes after them.
        registry.tasks().wait().await;
        registry.api().transport.log_out().await;

        registry.api().transport.close();
        if let Some(Some(thread)) = self.started.heartbeats.get() {
            thread.api.transport.close();
        }
    }
}

/// Returns the lower-case name of the watch that a name stands for; none if the name is invalid.
fn watched_name(name: &str) -> Option<String> {
    let selector = Selector::parse(name).ok()?;
    Some(selector.service.to_ascii_lowercase())
}

/// Ends the watch of a service once nothing else uses it. Looks every [`RECENT`].
async fn expire_when_unused(started: Weak<Started>, key: Key) {
    loop {
        tokio::time::sleep(RECENT).await;

        let Some(started) = started.upgrade() else {
            return;
        };
        if started.watched.expire(&key) {
            return;
        }
    }
}

/// Returns the newest snapshot of every watch; none once the client is dropped.
fn newest_snapshots(started: &Weak<Started>) -> Vec<Arc<Snapshot>> {
    let handles = match started.upgrade() {
        Some(started) => started.watched.all(),
        None => Vec::new(),
    };
    handles
        .iter()
        .map(|handle| handle.shared.newest())
        .collect()
}

impl std::fmt::Debug for Client {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Client")
            .field("config", &self.base.config)
            .finish_non_exhaustive()
    }
}

impl ClientBuilder {
    /// Builds the client. Opens no connection yet.
    ///
    /// # Errors
    /// [`Error::Config`] when a setting cannot be used.
    pub fn build(self) -> Result<Client, Error> {
        Ok(Client {
            base: Arc::new(Base::new(self)?),
            started: Arc::default(),
            by_name: Arc::default(),
        })
    }
}
