//! The services that a client watches, and the balancers and counters over them. Each service has
//! one handle, regardless of the number of callers.

use std::collections::{BTreeMap, HashMap};
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, Weak};

use callboard_proto::{ServiceName, ports};
use parking_lot::Mutex;

use super::base::Base;
use crate::balance::Balancer;
use crate::call::{CallStats, ServiceCallStats};
use crate::error::Error;
use crate::net::Dialer;
use crate::peers::ClientGroup;
use crate::snapshot::Snapshot;
use crate::watch::last_good_file::Store;
use crate::watch::{
    FallbackSource, Listing, Probing, ServiceLoop, ServiceState, WatchHandle, mesh_endpoints,
    named_port,
};

/// Identifies a watch, with the lower-case name of its service.
pub(super) type Key = (Listing, String);

#[derive(Default)]
pub(super) struct WatchedServices(Mutex<Services>);

#[derive(Default)]
struct Services {
    live: BTreeMap<Key, Weak<WatchHandle>>,
    // Services that were watched lately. Their statistics stay for a while after the last handle
    // is dropped.
    recent: HashMap<Key, Arc<WatchHandle>>,
    // Services with balancers. A balancer cannot report that it is dropped, so these are watched
    // until they are forgotten.
    kept: HashMap<Key, Arc<WatchHandle>>,
    // By service and policy. Kept after the last caller is gone, so that every call is reported.
    calls: HashMap<(Arc<str>, &'static str), Arc<CallStats>>,
}

impl WatchedServices {
    /// Returns the key of a service and its handle. The first call starts the watch.
    ///
    /// # Errors
    /// When the name is invalid, too many services are watched, or the client was shut down.
    pub(super) fn handle(
        &self,
        base: &Base,
        service: &str,
        listing: Listing,
    ) -> Result<(Key, Arc<WatchHandle>), Error> {
        let service = parse_name(service)?;
        let mut services = self.0.lock();
        // Checked under the lock, which a shutdown takes after it has closed the registry.
        base.registry.ensure_open()?;
        services.handle(base, &service, listing)
    }

    /// Returns which endpoints a balancer picks from.
    pub(super) fn listing_of(&self, balancer: &Balancer) -> Listing {
        let snapshot = balancer.snapshot();
        match self.find(&(Listing::Mesh, snapshot.service().to_ascii_lowercase())) {
            Some(mesh) if Arc::ptr_eq(mesh.shared.newest().ejections(), snapshot.ejections()) => {
                Listing::Mesh
            }
            _ => Listing::Plain,
        }
    }

    /// Returns the handle of a watched service.
    pub(super) fn find(&self, key: &Key) -> Option<Arc<WatchHandle>> {
        self.0.lock().live.get(key)?.upgrade()
    }

    /// Returns the handles of all watches, those of the mesh last.
    pub(super) fn all(&self) -> Vec<Arc<WatchHandle>> {
        self.0
            .lock()
            .live
            .values()
            .filter_map(Weak::upgrade)
            .collect()
    }

    /// Keeps a service watched for a while. Returns true if it was not kept so already; the caller
    /// then has to call [`Self::expire`] later.
    pub(super) fn keep_recent(&self, key: &Key, handle: &Arc<WatchHandle>) -> bool {
        self.0
            .lock()
            .recent
            .insert(key.clone(), Arc::clone(handle))
            .is_none()
    }

    /// Ends the watch of a service that nothing else uses. Returns whether it did.
    pub(super) fn expire(&self, key: &Key) -> bool {
        let services = &mut self.0.lock();
        let unused = services
            .recent
            .get(key)
            .is_none_or(|handle| Arc::strong_count(handle) == 1);
        if unused {
            services.recent.remove(key);
        }
        unused
    }

    /// Keeps a service watched until it is forgotten.
    pub(super) fn keep(&self, key: Key, handle: Arc<WatchHandle>) {
        self.0.lock().kept.insert(key, handle);
    }

    pub(super) fn forget(&self, key: &Key) {
        let services = &mut self.0.lock();
        services.kept.remove(key);
        services.recent.remove(key);
    }

    pub(super) fn forget_all(&self) {
        let services = &mut self.0.lock();
        services.kept.clear();
        services.recent.clear();
    }

    /// Returns the counters of the calls over a balancer. Above `watches_max` sets of counters,
    /// those without a caller are dropped.
    pub(super) fn call_stats(&self, balancer: &Balancer, base: &Base) -> Arc<CallStats> {
        let key = (
            Arc::clone(balancer.snapshot().service()),
            balancer.policy().name(),
        );
        let calls = &mut self.0.lock().calls;
        if calls.len() >= base.config.watches_max && !calls.contains_key(&key) {
            calls.retain(|_, stats| Arc::strong_count(stats) > 1);
        }

        Arc::clone(calls.entry(key).or_default())
    }

    /// Returns the counters of all calls.
    pub(super) fn all_call_stats(&self) -> Vec<ServiceCallStats> {
        let calls = &self.0.lock().calls;
        let with_names = calls
            .iter()
            .map(|((service, policy), stats)| ServiceCallStats {
                service: Arc::clone(service),
                policy,
                stats: Arc::clone(stats),
            });
        with_names.collect()
    }
}

impl Services {
    /// Returns the key of a service and its handle. Starts the watch if there is none, and any
    /// watch that it is derived from.
    fn handle(
        &mut self,
        base: &Base,
        service: &ServiceName,
        listing: Listing,
    ) -> Result<(Key, Arc<WatchHandle>), Error> {
        let key = (listing, service.folded().to_string());
        if let Some(handle) = self.live.get(&key).and_then(Weak::upgrade) {
            return Ok((key, handle));
        }

        let (without_port, port) = ports::split(&key.1);
        let handle = Arc::new(match (port, listing) {
            // A named port needs no query of its own: it follows the watch of the whole service.
            (Some(port), _) => {
                let (_, whole) = self.handle(base, &parse_name(without_port)?, listing)?;
                self.make_room(base.config.watches_max)?;
                watch_port(base, service, whole, port)
            }
            (None, Listing::Plain) => {
                self.make_room(base.config.watches_max)?;
                watch_instances(base, service, &key.1)
            }
            // Only the watch of the instances counts towards the limit.
            (None, Listing::Mesh) => {
                let (_, instances) = self.handle(base, service, Listing::Plain)?;
                watch_mesh(base, service, instances)
            }
        });

        let tick = crate::watch::tick(Arc::clone(&handle.shared));
        base.registry.tasks().spawn_until(&handle.ended, tick);
        self.live.insert(key.clone(), Arc::downgrade(&handle));
        Ok((key, handle))
    }

    /// Makes room for one more watch, or fails if `max` services are in use.
    fn make_room(&mut self, max: usize) -> Result<(), Error> {
        // Watches that are kept only because they were used lately give way to a new one.
        if self.service_count() >= max {
            self.recent.clear();
        }
        self.live.retain(|_, handle| handle.strong_count() > 0);

        if self.service_count() >= max {
            return Err(Error::Bound {
                what: "services watched at once",
                max,
            });
        }
        Ok(())
    }

    /// A service counts once, because a watch of the mesh includes that of the instances.
    fn service_count(&self) -> usize {
        self.live
            .keys()
            .filter(|(listing, _)| *listing == Listing::Plain)
            .count()
    }
}

fn parse_name(service: &str) -> Result<ServiceName, Error> {
    ServiceName::parse(service).map_err(|source| Error::Name {
        doing: "watching",
        source,
    })
}

/// Starts the task that derives the endpoints at a named port from the watch of the whole service.
/// It ends with the handle.
fn watch_port(
    base: &Base,
    service: &ServiceName,
    whole: Arc<WatchHandle>,
    port: &str,
) -> WatchHandle {
    let handle = empty_handle(base, service);
    let tasks = base.registry.tasks();
    let state = Arc::clone(&handle.shared);
    let task = named_port::follow(state, whole, port.to_owned(), tasks.clone());
    tasks.spawn_until(&handle.ended, task);
    handle
}

/// Starts the task that watches the instances of a service. It ends with the handle.
fn watch_instances(base: &Base, service: &ServiceName, key: &str) -> WatchHandle {
    let handle = empty_handle(base, service);
    let store = base.store(key);

    let static_endpoints = base.config.statics.get(key).cloned().unwrap_or_default();
    let fallback = FallbackSource::new(service.clone(), store.clone(), static_endpoints);
    #[cfg(feature = "dns")]
    let fallback = fallback.with_dns(base.dns.clone());

    let task = service_loop(base, service, &handle, store).run(fallback);
    base.registry.tasks().spawn_until(&handle.ended, task);
    handle
}

/// Starts the tasks that watch the endpoints of a service in the mesh. They end with the handle.
fn watch_mesh(base: &Base, service: &ServiceName, instances: Arc<WatchHandle>) -> WatchHandle {
    let connect = empty_handle(base, service);
    let joined = empty_handle(base, service);
    let tasks = base.registry.tasks();

    // One task follows the endpoints that declare mutual TLS (`/v1/health/connect`).
    let store = base.store(&format!("mesh/endpoints/{service}"));
    let fallback =
        FallbackSource::new(service.clone(), store.clone(), Vec::new()).accepting_empty();
    let connect_loop = service_loop(base, service, &connect, store).connect();
    tasks.spawn_until(&connect.ended, connect_loop.run(fallback));

    // The other adds the instances that may accept it without declaring so. It holds both watches.
    let state = Arc::clone(&joined.shared);
    let join = mesh_endpoints::join(state, instances, connect, tasks.clone());
    tasks.spawn_until(&joined.ended, join);

    joined
}

/// Builds the handle of a service without endpoints, which a task then has to fill. Its token is
/// cancelled when the handle is dropped or the client is shut down.
fn empty_handle(base: &Base, service: &ServiceName) -> WatchHandle {
    let registry = &base.registry;
    let config = &base.config;

    let snapshot = Snapshot::empty_with(
        service.as_str(),
        config.ejection.clone(),
        config.clock.clone(),
    );
    snapshot.ejections().is_summarized.store(true, Relaxed);
    let shared = Arc::new(
        ServiceState::new(snapshot, config.zone.clone())
            .with_first_snapshot_timeout(config.discover_timeout),
    );

    let end = registry.shutdown().child_token();
    let probing = Probing {
        tasks: registry.tasks().clone(),
        budget: Arc::clone(&base.probe_budget),
    };
    WatchHandle {
        shared,
        ended: end.clone(),
        _end: Some(end.drop_guard()),
        probing: Some(probing),
    }
}

/// Builds the loop that keeps a handle current with the registry.
fn service_loop(
    base: &Base,
    service: &ServiceName,
    handle: &WatchHandle,
    store: Option<Store>,
) -> ServiceLoop {
    let registry = &base.registry;
    let config = &base.config;

    // After a mass removal, this dialer checks whether the missing endpoints are really gone.
    let endpoint_dialer = match (&config.mass_removal_dialer, &config.dialer) {
        (Some(dialer), _) => Some(dialer.clone()),
        (None, Dialer::Memory(_)) => None,
        // Endpoints are dialed without TLS, regardless of what the registry's servers use.
        (None, _) => Some(Dialer::Tcp),
    };

    let shared = Arc::clone(&handle.shared);
    let certificate_needed = Arc::clone(&base.identity.needed);
    ServiceLoop::new(
        service.clone(),
        registry,
        shared,
        store,
        config.mass_removal,
        endpoint_dialer,
        certificate_needed,
    )
}

/// Joins the group of the service's clients for as long as the service is watched.
pub(super) fn join_group(base: &Base, key: &str, handle: &WatchHandle) {
    if !handle.shared.join_group() {
        return;
    }

    let group = ClientGroup {
        // A handle without the client, which the task must not keep alive.
        registry: base.registry.clone(),
        service: key.to_owned(),
        shared: handle.shared.clone(),
    };
    base.registry
        .tasks()
        .spawn_until(&handle.ended, group.run());
}
