//! The client handle: starts watches, balancers and registrations, and shuts them down.

use std::collections::HashMap;
use std::sync::{Arc, OnceLock, Weak};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::runtime::Handle;
use tokio_util::sync::DropGuard;
use tracing::warn;

use super::base::{Base, api_settings};
use super::watched_services::{Key, WatchedServices, join_group};
use crate::balance::{Balancer, BalancerSettings};
use crate::call::{
    CallSource, CallStats, CallTotals, CallerIdentity, Declarations, HttpService, HttpSettings,
    RulesWatch, ServiceCallStats, ServiceRules,
};
use crate::config::ClientBuilder;
use crate::error::Error;
use crate::name::Selector;
use crate::net::{RequestBody, Tasks};
use crate::registration::{Registered, RegistrationContext, Service};
use crate::registry::{Api, HeldPresence, Owner, Presence, RegistryHandle, Transport};
use crate::request::ServiceClient;
use crate::retry::RetryBudget;
use crate::watch::{Listing, Watch, WatchHandle, WatchView};

/// Timeout for opening a heartbeat connection. Short, so that the next attempt follows soon where
/// packets are dropped.
const HEARTBEAT_CONNECT_MAX: Duration = Duration::from_secs(1);

/// The minimum time for which a service stays watched after its last handle is dropped.
const RECENT: Duration = Duration::from_secs(30);

/// A client of the registry. Clones are the same client. Its async methods need a tokio runtime,
/// which may differ from call to call.
#[derive(Clone)]
pub struct Client {
    pub(super) base: Arc<Base>,
    started: Arc<Started>,
    /// The results of [`Self::service`], by lower-case name.
    pub(super) services: Arc<Mutex<HashMap<String, ServiceClient>>>,
}

/// The tasks and watches that a client has started. They end with the last clone of the client.
#[derive(Default)]
struct Started {
    // Set by the first registration or session: the thread that sends heartbeats, over its own
    // connections.
    heartbeats: OnceLock<Option<(Tasks, Arc<Api>)>>,
    presence: Presence,
    watched: WatchedServices,
    // The guard ends the task.
    rules: OnceLock<(Arc<RulesWatch>, DropGuard)>,
    // Ends the task that sends traffic summaries, which starts with the first watch.
    traffic: OnceLock<DropGuard>,
    // Ends the task that obtains the certificate for calls into the mesh.
    #[cfg(feature = "tls")]
    certificate: OnceLock<DropGuard>,
    // The rules that calls follow, by watch and settings.
    followed: Mutex<HashMap<(Key, String), Arc<ServiceRules>>>,
}

/// A client as its balancers hold it.
struct Calls {
    client: Client,
    /// Runs the watch of the rules if the client has no thread, because an adapter may be built
    /// outside of a runtime.
    runtime: Option<Handle>,
    /// Whether calls use mutual TLS where an instance declares it.
    follows_mesh: bool,
    /// Keeps alive what the balancer kept before.
    _original: Balancer,
}

impl CallSource for Calls {
    fn rules(&self, balancer: &Balancer) -> Option<Arc<ServiceRules>> {
        let Self {
            client, runtime, ..
        } = self;
        if !client.base.config.follow_rules {
            return None;
        }
        let _runtime = runtime.as_ref().map(Handle::enter);
        let snapshot = balancer.snapshot();
        let settings = balancer.settings();
        let listing = client.started.watched.listing_of(balancer);
        let key = (
            (listing, snapshot.service().to_ascii_lowercase()),
            format!("{settings:?}"),
        );
        let follow = || {
            client
                .rules()
                .follow(snapshot.service(), settings.clone(), listing)
        };
        Some(Arc::clone(
            client
                .started
                .followed
                .lock()
                .entry(key)
                .or_insert_with(follow),
        ))
    }

    fn in_mesh(&self, balancer: &Balancer) -> Result<Balancer, Error> {
        let _runtime = self.runtime.as_ref().map(Handle::enter);
        self.client.balancer_in(
            balancer.snapshot().service(),
            balancer.settings().clone(),
            Listing::Mesh,
        )
    }

    fn identity(&self, balancer: &Balancer) -> Option<Arc<CallerIdentity>> {
        let Client { base, started, .. } = &self.client;
        // Over the endpoints of the mesh, an application opens TLS itself.
        if !cfg!(feature = "tls")
            || !self.follows_mesh
            || started.watched.listing_of(balancer) == Listing::Mesh
        {
            return None;
        }
        #[cfg(feature = "tls")]
        started.certificate.get_or_init(|| {
            let _runtime = self.runtime.as_ref().map(Handle::enter);
            let end = base.registry.shutdown().child_token();
            base.registry
                .tasks()
                .spawn_until(&end, super::own_certificate::obtain(Arc::clone(base)));
            end.drop_guard()
        });
        Some(Arc::clone(&base.identity))
    }

    fn stats(&self, balancer: &Balancer) -> Arc<CallStats> {
        self.client
            .started
            .watched
            .call_stats(balancer, &self.client.base)
    }
}

impl Owner for Client {
    fn session_presence(&self) -> Option<HeldPresence> {
        self.base
            .config
            .session_presence
            .then(|| self.hold_presence())?
    }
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

    /// Registers an instance and keeps the registration correct until the guard is drained or
    /// dropped.
    ///
    /// # Errors
    /// [`Error::Status`] when the registry refuses it (4xx), [`Error::NotRegistered`] when it was
    /// not confirmed within [`Service::patience`]. The registration is cancelled then.
    pub async fn register(&self, service: Service) -> Result<Registered, Error> {
        self.base.registry.ensure_open()?;
        let config = &self.base.config;
        self.base
            .traffic
            .caller
            .get_or_init(|| service.name().to_owned());
        let heartbeats = self
            .started
            .heartbeats
            .get_or_init(|| self.start_heartbeats())
            .as_ref();
        let started = Arc::downgrade(&self.started);
        let key = (Listing::Plain, service.name().to_ascii_lowercase());
        let context = RegistrationContext {
            api: heartbeats.map_or(self.api(), |(_, api)| api).clone(),
            backoff: config.backoff,
            audit_every: config.audit_every,
            tasks: self.base.registry.tasks().on_current_runtime(),
            shutdown: self.base.registry.shutdown(),
            thread: heartbeats.map(|(thread, _)| thread),
            presence: service
                .ttl
                .and_then(|_| self.hold_presence())
                .map(|held| held.id),
            find_watch: Box::new(move || {
                let handle = started.upgrade()?.watched.find(&key)?;
                Some(handle.shared.clone())
            }),
            node: config.node.as_ref().map(|(name, _)| name.clone()),
            silence_max: config.wait + config.wait / 16 + config.request_timeout,
        };
        crate::registration::register(context, service).await
    }

    /// Returns a share of the presence, which the first share opens; none if the registry is not
    /// reached by a network.
    fn hold_presence(&self) -> Option<HeldPresence> {
        if !self.base.config.dialer.is_network() {
            return None;
        }
        let heartbeats = self
            .started
            .heartbeats
            .get_or_init(|| self.start_heartbeats())
            .as_ref();
        let api = heartbeats.map_or(self.api(), |(_, api)| api).clone();
        let (id, task) = self.started.presence.share(api.clone());
        let tasks = heartbeats
            .map_or(self.base.registry.tasks(), |(thread, _)| thread)
            .clone();
        if let Some(task) = task {
            tasks.spawn(task);
        }
        Some(HeldPresence { id, api, tasks })
    }

    /// Starts the heartbeat thread; none if heartbeats are sent from the application's runtime. It
    /// is not the thread of the watches, so that decoding a large catalog delays no heartbeat.
    fn start_heartbeats(&self) -> Option<(Tasks, Arc<Api>)> {
        let config = &self.base.config;
        if !config.beat_thread.unwrap_or(config.dialer.is_network()) {
            return None;
        }
        let mut settings = self.base.transport.clone();
        settings.connect_timeout = settings.connect_timeout.min(HEARTBEAT_CONNECT_MAX);
        let transport = Transport::new(settings)
            .ok()?
            .with_tokens(config.token_file.clone(), self.base.login.clone());
        match self.base.registry.tasks().on_new_thread("callboard-beat") {
            Ok(thread) => Some((thread, Arc::new(Api::new(transport, &api_settings(config))))),
            Err(error) => {
                warn!(
                    error = %error,
                    "could not start the heartbeat thread; heartbeats use the application's runtime"
                );
                None
            }
        }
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
        if self.started.watched.keep_recent(&key, &handle) {
            let started = Arc::downgrade(&self.started);
            let expire = async move {
                loop {
                    tokio::time::sleep(RECENT).await;
                    if started
                        .upgrade()
                        .is_none_or(|started| started.watched.expire(&key))
                    {
                        return;
                    }
                }
            };
            self.base
                .registry
                .tasks()
                .spawn_until(&handle.ended, expire);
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
        if settings.subset.is_some() {
            join_group(&self.base, &key.1, &handle);
        }
        let balancer = handle.balancer(selector.narrow(settings));
        self.started.watched.keep(key, handle);
        Ok(self.adopt(balancer))
    }

    /// Returns an HTTP client of a service, with default settings and its own connections. Its
    /// calls follow the registry's rules, unless [`ClientBuilder::follow_rules`] says
    /// otherwise. The calls of one service with one policy are counted together.
    ///
    /// # Errors
    /// As [`Self::watch`].
    pub fn http<B: RequestBody>(
        &self,
        service: &str,
        settings: impl Into<BalancerSettings>,
    ) -> Result<HttpService<B>, Error> {
        self.http_with(service, settings, HttpSettings::default(), Arc::default())
    }

    /// Returns an HTTP client as [`Self::http`], with settings and a retry budget that may be
    /// shared.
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
        Ok(HttpService::with(
            self.balancer_in(service, settings.into(), listing)?,
            http,
            budget,
        ))
    }

    /// Makes calls over a balancer follow this client's rules and count in its metrics.
    pub(crate) fn adopt(&self, balancer: Balancer) -> Balancer {
        self.own_calls(balancer, true)
    }

    /// Returns a balancer as [`Self::balancer`], whose calls stay in plaintext when an instance
    /// declares mutual TLS.
    ///
    /// # Errors
    /// As [`Self::watch`].
    pub fn plaintext_balancer(
        &self,
        service: &str,
        settings: impl Into<BalancerSettings>,
    ) -> Result<Balancer, Error> {
        Ok(self.own_calls(self.balancer(service, settings)?, false))
    }

    fn own_calls(&self, balancer: Balancer, follows_mesh: bool) -> Balancer {
        let client = self.clone();
        let runtime = Handle::try_current().ok();
        let source: Box<dyn CallSource> = Box::new(Calls {
            client,
            runtime,
            follows_mesh,
            _original: balancer.clone(),
        });
        balancer.keeping(Arc::new(source))
    }

    /// Follows what services declare in `service-defaults`, for as long as the client lives.
    #[doc(hidden)]
    #[must_use]
    pub fn declarations(&self) -> Declarations {
        self.rules().declarations()
    }

    /// Returns the watch of the registry's rules, whose task starts with the first HTTP client.
    fn rules(&self) -> &Arc<RulesWatch> {
        let (rules, _) = self.started.rules.get_or_init(|| {
            // Weak, because the task must not keep the client alive.
            let base = Arc::clone(&self.base);
            let started = Arc::downgrade(&self.started);
            let watch = move |service: &str, listing| {
                let started = started.upgrade().ok_or(Error::Closed)?;
                Client {
                    base: Arc::clone(&base),
                    started,
                    services: Arc::default(),
                }
                .watch_in(service, listing)
            };
            let datacenter = self.base.config.datacenter.clone().unwrap_or_default();
            let patience = self.base.config.discover_timeout;
            let rules = RulesWatch::new(
                self.base.registry.clone(),
                Arc::new(watch),
                datacenter,
                patience,
            );
            let end = self.base.registry.shutdown().child_token();
            self.base
                .registry
                .tasks()
                .spawn(Arc::clone(&rules).run(self.base.config.cache_dir.clone(), end.clone()));
            (rules, end.drop_guard())
        });
        rules
    }

    /// Returns the counters of all calls.
    #[must_use]
    pub fn calls(&self) -> Vec<ServiceCallStats> {
        self.started.watched.all_call_stats()
    }

    /// Returns the state of every watch, sorted by service. The endpoints of a service in the mesh
    /// follow its instances.
    #[must_use]
    pub fn watches(&self) -> Vec<WatchView> {
        let mut views: Vec<WatchView> = self
            .started
            .watched
            .all()
            .iter()
            .map(|handle| handle.shared.view())
            .collect();
        views.sort_by(|a, b| a.service.cmp(&b.service));
        views
    }

    /// Returns every balancer that is being updated, to read its statistics.
    #[must_use]
    pub fn balancers(&self) -> Vec<Balancer> {
        self.started
            .watched
            .all()
            .iter()
            .flat_map(|handle| handle.shared.balancers())
            .collect()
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
        let key_of = |name: &str| {
            Selector::parse(name).map(|selector| selector.service.to_ascii_lowercase())
        };
        // A name that is refused has no balancers.
        let Ok(key) = key_of(service) else { return };
        for listing in [Listing::Plain, Listing::Mesh] {
            self.started.watched.forget(&(listing, key.clone()));
        }
        self.started
            .followed
            .lock()
            .retain(|((_, service), _), _| *service != key);
        self.services
            .lock()
            .retain(|name, _| key_of(name).is_ok_and(|other| other != key));
    }

    fn watch_handle(
        &self,
        service: &str,
        listing: Listing,
    ) -> Result<(Key, Arc<WatchHandle>), Error> {
        let handle = self.started.watched.handle(&self.base, service, listing)?;
        let config = &self.base.config;
        if config.report_traffic.unwrap_or(config.dialer.is_network()) {
            self.started.traffic.get_or_init(|| self.start_summaries());
        }
        Ok(handle)
    }

    fn start_summaries(&self) -> DropGuard {
        // Weak, because the task must not keep the client alive.
        let started = Arc::downgrade(&self.started);
        let snapshots = move || {
            let handles = started
                .upgrade()
                .map(|started| started.watched.all())
                .unwrap_or_default();
            handles
                .iter()
                .map(|handle| handle.shared.newest())
                .collect()
        };
        let end = self.base.registry.shutdown().child_token();
        let task = Arc::clone(&self.base.traffic).run(Arc::clone(self.api()), snapshots);
        self.base.registry.tasks().spawn_until(&end, task);
        end.drop_guard()
    }

    /// Includes counters of the calls to a service in the traffic summaries, for as long as they
    /// exist.
    #[doc(hidden)]
    pub fn summarize(&self, service: &str, totals: Weak<dyn CallTotals>) {
        self.base.traffic.add(service, totals);
    }

    /// Returns a new client with the same settings, for other servers.
    ///
    /// # Errors
    /// As [`ClientBuilder::build`].
    #[doc(hidden)]
    pub fn with_servers(&self, servers: Vec<String>) -> Result<Client, Error> {
        ClientBuilder {
            servers,
            ..self.base.config.clone()
        }
        .build()
    }

    /// Ends everything the client started: deregisters instances, ends watches, logs out and closes
    /// connections. Returns when no task of the client is left. Balancers keep their last
    /// snapshot.
    pub async fn shutdown(&self) {
        let registry = &self.base.registry;
        registry.shutdown().cancel();
        self.services.lock().clear();
        self.started.watched.forget_all();
        registry.tasks().wait().await;
        registry.api().transport.log_out().await;
        registry.api().transport.close();
        if let Some(Some((_, api))) = self.started.heartbeats.get() {
            api.transport.close();
        }
    }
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
            services: Arc::default(),
        })
    }
}
