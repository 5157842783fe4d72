//! The open services: one [`Upstream`] each, opened on first use and closed when unused.
//!
//! It limits their number and idle time; the SDK watches the catalog and follows the registry's rules. Called by
//! `server` for configured upstreams and by `outbound` for names in requests.

use std::collections::HashMap;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use callboard::balance::Balancer;
use callboard::call::HttpService;
use callboard::catalog::{Catalog, Snapshot};
use callboard::config::ClientBuilder;
use callboard::endpoint::{Clock, Ejection, Endpoint};
use callboard::mesh::Mesh;
use callboard::{Client, Error as SdkError};
use callboard_proto::name::ServiceName;
use parking_lot::Mutex;
use tokio::runtime::Handle;

use super::catalog_feed::CatalogFeed;
use super::upstream::{MakeService, Settings, Upstream, WorkerUpstream};
use crate::config::{
    CallConfig, InboundConfig, ListenAddress, Policy, Protocol, ServiceConfig, Timeouts, UpstreamConfig,
};
use crate::routing::inbound;
use crate::routing::route::Route;

/// The source of the catalog.
#[derive(Clone)]
pub enum Source {
    /// Control nodes, as configured in the builder.
    Control(Box<ClientBuilder>),
    /// A catalog filled by the program, for tests and for services outside any registry.
    Fixed(Catalog),
}

/// Why a service named on the outbound port could not be opened.
#[derive(Debug, thiserror::Error)]
pub(crate) enum OpenError {
    /// The limit of open services is reached.
    #[error("{max} services are open, the limit set by outbound_services_max; {service} was not opened")]
    Services {
        /// The limit.
        max: usize,
        /// The service.
        service: String,
    },
    /// The SDK could not watch the service.
    #[error("watching {service}: {error}")]
    Watch {
        /// The service.
        service: String,
        /// The cause.
        error: SdkError,
    },
}

/// The maximum number of datacenters, each of which needs a client.
const DATACENTERS_MAX: usize = 16;

/// All open services.
pub(crate) struct Directory {
    source: Source,
    /// The runtime of the watches; workers only carry requests.
    runtime: Handle,
    clients: Mutex<HashMap<Option<String>, Client>>,
    open: Mutex<HashMap<Route, OpenUpstream>>,
    /// The identity of this sidecar, if connections need one.
    mesh: OnceLock<Mesh>,
    /// The local application behind the inbound port.
    application: Mutex<Option<Arc<Upstream>>>,
    on_demand: Settings,
    on_demand_max: usize,
    timeouts: Timeouts,
    workers: usize,
}

struct OpenUpstream {
    upstream: Arc<Upstream>,
    /// One part for each worker.
    locals: Vec<Arc<WorkerUpstream>>,
    /// Configured upstreams are never closed.
    configured: bool,
}

impl Directory {
    /// Creates an empty directory. Must be called on the runtime that will carry the watches.
    pub(crate) fn new(
        source: Source,
        on_demand: Settings,
        on_demand_max: usize,
        timeouts: Timeouts,
        workers: usize,
    ) -> Directory {
        Directory {
            source,
            runtime: Handle::current(),
            clients: Mutex::default(),
            open: Mutex::default(),
            mesh: OnceLock::new(),
            application: Mutex::default(),
            on_demand,
            on_demand_max,
            timeouts,
            workers,
        }
    }

    /// Obtains the identity of a service, for mutual TLS.
    pub(crate) async fn join_mesh(&self, service: &str) -> Result<Mesh, SdkError> {
        let client = self.client(None)?.ok_or(SdkError::Closed)?;
        let mesh = client.mesh(service).await?;
        Ok(self.mesh.get_or_init(|| mesh).clone())
    }

    /// The client of a datacenter; without a name, the client of the control node's datacenter.
    pub(crate) fn client(&self, datacenter: Option<&str>) -> Result<Option<Client>, SdkError> {
        let Source::Control(builder) = &self.source else { return Ok(None) };
        let mut clients = self.clients.lock();
        let key = datacenter.map(str::to_owned);
        if let Some(client) = clients.get(&key) {
            return Ok(Some(client.clone()));
        }
        if clients.len() >= DATACENTERS_MAX {
            return Err(SdkError::Bound { what: "datacenters", max: DATACENTERS_MAX });
        }
        let builder = ClientBuilder::clone(builder);
        let builder = match datacenter {
            Some(datacenter) => builder.datacenter(datacenter),
            None => builder,
        };
        let _inside = self.runtime.enter();
        let client = builder.build()?;
        clients.insert(key, client.clone());
        Ok(Some(client))
    }

    /// Opens a configured upstream, in place of an earlier one of the same service. Returns its parts, one for each
    /// worker.
    pub(crate) fn configured(
        &self,
        config: &UpstreamConfig,
        timeouts: Timeouts,
    ) -> Result<Vec<Arc<WorkerUpstream>>, SdkError> {
        let route = configured_route(&config.service)?;
        let settings = Settings {
            protocol: config.protocol,
            policy: config.policy.clone(),
            start_empty: config.start_empty,
            calls: config.calls.clone(),
        };
        let entry = self.open_upstream(&route, config.service.clone(), settings, timeouts, true)?;
        let locals = entry.locals.clone();
        if let Some(earlier) = self.open.lock().insert(route, entry) {
            earlier.upstream.retire();
        }
        Ok(locals)
    }

    /// Opens the local application behind the inbound port. Returns its parts, one for each worker.
    pub(crate) fn application(
        &self,
        service: &ServiceConfig,
        inbound: &InboundConfig,
    ) -> Result<Vec<Arc<WorkerUpstream>>, SdkError> {
        let send_proxy_protocol = inbound.send_proxy_protocol;
        let calls = CallConfig { attempts: 1, send_proxy_protocol, ..CallConfig::default() };
        let settings = Settings { protocol: inbound.protocol, policy: Policy::RoundRobin, start_empty: true, calls };
        // There is no other instance to call, so the application is tried again at once.
        let pause = Duration::from_millis(1);
        let ejection = Ejection { pause_base: pause, pause_max: pause, outliers: None, ..Ejection::default() };
        let label = format!("{}{}", inbound::PREFIX, service.name);
        let endpoint = match &inbound.application {
            None => Endpoint::new(&service.name, "127.0.0.1", service.port),
            Some(ListenAddress::Tcp(address)) => {
                Endpoint::new(&service.name, &address.ip().to_string(), address.port())
            }
            Some(ListenAddress::Unix(path)) => {
                Endpoint::new(&service.name, "127.0.0.1", 0).at_path(&path.to_string_lossy())
            }
        };
        let endpoint = endpoint.with_meta(service.meta.clone());
        let _inside = self.runtime.enter();
        let feed = CatalogFeed::new(Catalog::fixed([(&*service.name, [endpoint.clone()])]).watch(&service.name));
        let snapshot = Snapshot::empty_with(&label, ejection, Clock::process()).next([endpoint], 1);
        let balancer = Balancer::new(settings.balancing(None), Arc::new(snapshot));
        let upstream = Upstream::new(label, balancer.clone(), feed, settings, self.timeouts, self.workers);
        let upstream = Arc::new(upstream.into_application());
        *self.application.lock() = Some(Arc::clone(&upstream));
        let make = |settings, budget| Ok(HttpService::with(balancer.clone(), settings, budget));
        (0..self.workers)
            .map(|worker| WorkerUpstream::new(Arc::clone(&upstream), worker, &make).map(Arc::new))
            .collect()
    }

    /// Closes a configured upstream. The shared port opens it again when it is named there.
    pub(crate) fn close(&self, service: &str) {
        if let Ok(route) = configured_route(service)
            && let Some(closed) = self.open.lock().remove(&route)
        {
            closed.upstream.retire();
        }
    }

    /// Returns one worker's part of the upstream for a route, and opens the upstream if needed.
    pub(crate) fn local(&self, route: &Route, worker: usize) -> Result<Arc<WorkerUpstream>, OpenError> {
        let mut open = self.open.lock();
        if let Some(entry) = open.get(route) {
            return Ok(Arc::clone(&entry.locals[worker]));
        }
        let label = label(route);
        let on_demand = open.values().filter(|open| !open.configured).count();
        if on_demand >= self.on_demand_max {
            return Err(OpenError::Services { max: self.on_demand_max, service: label });
        }
        let entry = self
            .open_upstream(route, label.clone(), self.on_demand.clone(), self.timeouts, false)
            .map_err(|error| OpenError::Watch { service: label, error })?;
        let local = Arc::clone(&entry.locals[worker]);
        open.insert(route.clone(), entry);
        Ok(local)
    }

    fn open_upstream(
        &self,
        route: &Route,
        label: String,
        settings: Settings,
        timeouts: Timeouts,
        configured: bool,
    ) -> Result<OpenUpstream, SdkError> {
        let balancing = settings.balancing(route.tag.as_deref());
        let service = route.service.as_str();
        let _inside = self.runtime.enter();
        let (watch, client) = match &self.source {
            Source::Fixed(catalog) => {
                let watch = catalog.watch(service);
                if watch.snapshot().generation() == 0 {
                    // A fixed catalog does not report unknown services, so an empty list is published.
                    catalog.set(service, []);
                }
                (watch, None)
            }
            Source::Control(_) => {
                let client = self.client(route.datacenter.as_deref())?.ok_or(SdkError::Closed)?;
                (client.watch(service)?, Some(client))
            }
        };
        let balancer = watch.balancer(balancing.clone());
        let is_tcp = settings.protocol == Protocol::Tcp;
        let feed = CatalogFeed::new(watch);
        let upstream = Arc::new(Upstream::new(label, balancer.clone(), feed, settings, timeouts, self.workers));
        let tls = match (upstream.uses_mesh(), self.mesh.get()) {
            (false, _) => None,
            (true, Some(mesh)) => Some(mesh.calls_to(service)?),
            (true, None) => {
                let reason = "needs a restart of the sidecar, and a control node".to_owned();
                return Err(SdkError::Config { setting: "mesh", reason });
            }
        };
        let make: Box<MakeService<'_>> = match &client {
            // Rules apply to HTTP requests only.
            Some(client) if !is_tcp => Box::new(|settings, budget| {
                let settings = match &tls {
                    Some(tls) => settings.tls(tls.clone()),
                    None => settings,
                };
                client.http_with(service, balancing.clone(), settings, budget)
            }),
            _ => Box::new(|settings, budget| Ok(HttpService::with(balancer.clone(), settings, budget))),
        };
        let locals =
            (0..self.workers).map(|worker| WorkerUpstream::new(Arc::clone(&upstream), worker, &*make).map(Arc::new));
        let locals = locals.collect::<Result<_, _>>()?;
        if let Some(client) = &client {
            client.summarize(service, Arc::downgrade(&upstream) as _);
            // From here on the service is watched as long as the upstream exists, not as long as the client.
            client.forget(service);
        }
        Ok(OpenUpstream { upstream, locals, configured })
    }

    /// All open upstreams, by name.
    pub(crate) fn upstreams(&self) -> Vec<Arc<Upstream>> {
        let mut all: Vec<_> = self.open.lock().values().map(|open| Arc::clone(&open.upstream)).collect();
        all.extend(self.application.lock().clone());
        all.sort_by(|a, b| a.label.cmp(&b.label));
        all
    }

    /// Closes upstreams that were unused for `idle` ticks. Those without instances close earlier, so that misspelt
    /// names do not fill the directory.
    pub(crate) fn close_unused(&self, now: u64, idle: u64) {
        const EMPTY_IDLE: u64 = 60;
        self.open.lock().retain(|_, open| {
            let idle_max = if open.upstream.is_empty() { idle.min(EMPTY_IDLE) } else { idle };
            let keep = open.configured || now.saturating_sub(open.upstream.used()) <= idle_max;
            if !keep {
                open.upstream.retire();
            }
            keep
        });
    }

    /// Ends every watch and its task.
    pub(crate) async fn shutdown(&self) {
        for (_, open) in self.open.lock().drain() {
            open.upstream.retire();
        }
        let clients: Vec<Client> = self.clients.lock().drain().map(|(_, client)| client).collect();
        for client in clients {
            client.shutdown().await;
        }
    }
}

/// The route of a configured upstream: its service, without a tag or a datacenter.
fn configured_route(service: &str) -> Result<Route, SdkError> {
    let service =
        ServiceName::parse(service).map_err(|source| SdkError::Name { doing: "reading an upstream", source })?.folded();
    Ok(Route { service, tag: None, datacenter: None })
}

fn label(route: &Route) -> String {
    let mut label = route.service.as_str().to_owned();
    if let Some(tag) = &route.tag {
        label = format!("{tag}.{label}");
    }
    if let Some(datacenter) = &route.datacenter {
        label = format!("{label}@{datacenter}");
    }
    label
}
