//! The services that a client watches, and the balancers and counters over them. Each service has one handle,
//! regardless of the number of callers.

use std::collections::HashMap;
use std::sync::{Arc, Weak};

use callboard_proto::ServiceName;
use parking_lot::Mutex;

use super::base::Base;
use crate::balance::Balancer;
use crate::call::{CallStats, ServiceCallStats};
use crate::catalog::Snapshot;
use crate::error::Error;
use crate::net::Dialer;
use crate::peers::ClientGroup;
use crate::watch::last_good_file::Store;
use crate::watch::{FallbackSource, Probing, ServiceLoop, ServiceState, WatchHandle};

#[derive(Default)]
pub(super) struct WatchedServices(Mutex<Services>);

#[derive(Default)]
struct Services {
    // By lower-case name.
    live: HashMap<String, Weak<WatchHandle>>,
    // Services that were watched lately. Their statistics stay for a while after the last handle is dropped.
    recent: HashMap<String, Arc<WatchHandle>>,
    // Services with balancers. A balancer cannot report that it is dropped, so these are watched until they are
    // forgotten.
    kept: HashMap<String, Arc<WatchHandle>>,
    // By service and policy. Kept after the last caller is gone, so that every call is reported.
    calls: HashMap<(Arc<str>, &'static str), Arc<CallStats>>,
}

impl WatchedServices {
    /// Returns the lower-case name of a service and its handle. The first call starts the watch.
    ///
    /// # Errors
    /// When the name is invalid, too many services are watched, or the client was shut down.
    pub(super) fn handle(&self, base: &Arc<Base>, service: &str) -> Result<(String, Arc<WatchHandle>), Error> {
        let service = ServiceName::parse(service).map_err(|source| Error::Name { doing: "watching", source })?;
        let key = service.folded().to_string();
        let mut services = self.0.lock();
        // Checked under the lock, which a shutdown takes after it has closed the registry.
        base.registry.ensure_open()?;
        if let Some(handle) = services.live.get(&key).and_then(Weak::upgrade) {
            return Ok((key, handle));
        }
        if services.live.len() >= base.config.watches_max {
            services.recent.clear();
        }
        services.live.retain(|_, handle| handle.strong_count() > 0);
        if services.live.len() >= base.config.watches_max {
            return Err(Error::Bound { what: "services watched at once", max: base.config.watches_max });
        }
        let handle = Arc::new(start_watch(base, service, &key));
        if base.config.shared_ejection.is_some() {
            join_group(base, &key, &handle);
        }
        services.live.insert(key.clone(), Arc::downgrade(&handle));
        Ok((key, handle))
    }

    /// Returns the handle of a watched service, by its lower-case name.
    pub(super) fn find(&self, key: &str) -> Option<Arc<WatchHandle>> {
        self.0.lock().live.get(key)?.upgrade()
    }

    /// Returns the handles of all watched services.
    pub(super) fn all(&self) -> Vec<Arc<WatchHandle>> {
        self.0.lock().live.values().filter_map(Weak::upgrade).collect()
    }

    /// Keeps a service watched for a while. Returns whether [`Self::expire`] has to end that.
    pub(super) fn keep_recent(&self, key: &str, handle: &Arc<WatchHandle>) -> bool {
        self.0.lock().recent.insert(key.to_owned(), Arc::clone(handle)).is_none()
    }

    /// Ends the watch of a service that nothing else uses. Returns whether it did.
    pub(super) fn expire(&self, key: &str) -> bool {
        let services = &mut self.0.lock();
        let unused = services.recent.get(key).is_none_or(|handle| Arc::strong_count(handle) == 1);
        if unused {
            services.recent.remove(key);
        }
        unused
    }

    /// Keeps a service watched until it is forgotten.
    pub(super) fn keep(&self, key: String, handle: Arc<WatchHandle>) {
        self.0.lock().kept.insert(key, handle);
    }

    pub(super) fn forget(&self, key: &str) {
        let services = &mut self.0.lock();
        services.kept.remove(key);
        services.recent.remove(key);
    }

    pub(super) fn forget_all(&self) {
        let services = &mut self.0.lock();
        services.kept.clear();
        services.recent.clear();
    }

    /// Returns the counters of the calls over a balancer. Above `watches_max` sets of counters, those without a caller
    /// are dropped.
    pub(super) fn call_stats(&self, balancer: &Balancer, base: &Base) -> Arc<CallStats> {
        let key = (Arc::clone(balancer.snapshot().service()), balancer.policy().name());
        let calls = &mut self.0.lock().calls;
        if calls.len() >= base.config.watches_max && !calls.contains_key(&key) {
            calls.retain(|_, stats| Arc::strong_count(stats) > 1);
        }
        Arc::clone(calls.entry(key).or_insert_with_key(|(service, _)| {
            let stats = Arc::new(CallStats::new(base.config.time_calls));
            base.traffic.add(service, Arc::downgrade(&stats) as _);
            stats
        }))
    }

    /// Returns the counters of all calls.
    pub(super) fn all_call_stats(&self) -> Vec<ServiceCallStats> {
        let calls = &self.0.lock().calls;
        let with_names = calls.iter().map(|((service, policy), stats)| ServiceCallStats {
            service: Arc::clone(service),
            policy,
            stats: Arc::clone(stats),
        });
        with_names.collect()
    }
}

/// Starts the tasks that watch a service. They end with the handle.
fn start_watch(base: &Base, service: ServiceName, key: &str) -> WatchHandle {
    let Base { registry, config, .. } = base;
    let snapshot = Snapshot::empty_with(service.as_str(), config.ejection.clone(), config.clock.clone());
    let shared = Arc::new(ServiceState::new(snapshot, config.zone.clone()).with_patience(config.discover_timeout));
    let datacenter = config.datacenter.as_deref().unwrap_or_default();
    let store = config.cache_dir.as_deref().map(|folder| Store::new(folder, datacenter, key));
    let listed = config.statics.get(key).cloned().unwrap_or_default();
    let fallback = FallbackSource::new(service.clone(), store.clone(), listed);
    #[cfg(feature = "dns")]
    let fallback = fallback.with_dns(base.dns.clone());
    let endpoint_dialer = match (&config.mass_removal_dialer, &config.dialer) {
        (Some(dialer), _) => Some(dialer.clone()),
        (None, Dialer::Memory(_)) => None,
        // Endpoints are dialed without TLS, regardless of what the registry's servers use.
        (None, _) => Some(Dialer::Tcp),
    };
    let end = registry.shutdown().child_token();
    let watch = ServiceLoop::new(service, registry, Arc::clone(&shared), store, config.mass_removal, endpoint_dialer);
    registry.tasks().spawn_until(&end, watch.run(fallback));
    registry.tasks().spawn_until(&end, crate::watch::tick(Arc::clone(&shared)));
    let probing = Probing { tasks: registry.tasks().clone(), budget: Arc::clone(&base.probe_budget) };
    WatchHandle { shared, ended: end.clone(), _end: Some(end.drop_guard()), probing: Some(probing) }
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
        ejection: base.config.shared_ejection.clone(),
    };
    base.registry.tasks().spawn_until(&handle.ended, group.run());
}
