//! The open services: one [`Upstream`] each, opened on first use and closed when unused.
//!
//! It limits their number and idle time; the SDK watches the catalog and follows the registry's
//! rules. Called by `server` for configured upstreams and by `outbound` for names in requests.

use std::collections::HashMap;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use callboard::balance::{Balancer, Clock, Ejection, Endpoint};
use callboard::call::{HttpService, HttpSettings};
use callboard::http::Tls;
use callboard::internal::ClientExt as _;
use callboard::internal::name::Selector;
use callboard::internal::watch::Declarations;
use callboard::mesh::Mesh;
use callboard::watch::{Catalog, Snapshot, Watch};
use callboard::{Client, ClientBuilder, Error as SdkError};
use parking_lot::Mutex;
use tokio::runtime::Handle;

use super::named::{Named, OutsideHost};
use super::upstream::{Settings, Upstream, WorkerUpstream};
use crate::config::{
    CallConfig, InboundConfig, ListenAddress, Policy, Protocol, Selection, ServiceConfig, Timeouts,
    UpstreamConfig, UpstreamTls,
};
use crate::telemetry::record::INBOUND_PREFIX;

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
    #[error(
        "{max} services are open, the limit set by outbound_services_max; {service} was not opened"
    )]
    TooManyServices {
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
/// The maximum idle time of an upstream without instances.
const EMPTY_IDLE_TICKS: u64 = 60;

/// All open services.
pub(crate) struct Directory {
    source: Source,
    /// The runtime of the watches; workers only carry requests.
    runtime: Handle,
    clients: Mutex<HashMap<Option<String>, Client>>,
    open: Mutex<Open>,
    /// The identity of this sidecar, if connections need one.
    mesh: OnceLock<Mesh>,
    /// The local application at each inbound port, the default one first.
    application: Mutex<Vec<Arc<Upstream>>>,
    /// The settings of upstreams that are opened because a request names them.
    on_demand_settings: Settings,
    /// How many of those may be open.
    on_demand_max: usize,
    /// How long the first calls wait for the registry.
    discover: Duration,
    workers: usize,
}

/// The handles to one upstream, indexed by worker. There is at least one.
pub(crate) type PerWorker = Vec<Arc<WorkerUpstream>>;

struct Open {
    /// The upstreams of the settings.
    configured: Vec<PerWorker>,
    /// The upstreams of the edge's routes.
    routed: Vec<PerWorker>,
    /// The upstreams that were opened because a request on the shared port named them.
    on_demand: HashMap<Named, PerWorker>,
    timeouts: Timeouts,
}

impl Directory {
    /// Creates an empty directory. Must be called on the runtime that will carry the watches.
    pub(crate) fn new(
        source: Source,
        on_demand_settings: Settings,
        on_demand_max: usize,
        timeouts: Timeouts,
        workers: usize,
    ) -> Directory {
        Directory {
            source,
            runtime: Handle::current(),
            clients: Mutex::default(),
            open: Mutex::new(Open {
                configured: Vec::new(),
                routed: Vec::new(),
                on_demand: HashMap::new(),
                timeouts,
            }),
            mesh: OnceLock::new(),
            application: Mutex::default(),
            on_demand_settings,
            on_demand_max,
            discover: timeouts.discover,
            workers,
        }
    }

    /// Gives the upstreams that are opened from now on an identity for mutual TLS.
    pub(crate) fn use_mesh(&self, mesh: Mesh) {
        self.mesh.get_or_init(|| mesh);
    }

    /// Returns the client of the default datacenter: the one in the settings, or else the control
    /// node's own. `None` for a fixed catalog.
    pub(crate) fn local_client(&self) -> Result<Option<Client>, SdkError> {
        self.client(None)
    }

    /// Returns the client of a datacenter, which is built on first use. Without a name, that is the
    /// default datacenter. A fixed catalog has no client.
    pub(crate) fn client(&self, datacenter: Option<&str>) -> Result<Option<Client>, SdkError> {
        let Source::Control(builder) = &self.source else {
            return Ok(None);
        };

        let mut clients = self.clients.lock();
        let key = datacenter.map(str::to_owned);
        if let Some(client) = clients.get(&key) {
            return Ok(Some(client.clone()));
        }
        if clients.len() >= DATACENTERS_MAX {
            return Err(SdkError::Bound {
                what: "datacenters",
                max: DATACENTERS_MAX,
            });
        }

        let mut builder = ClientBuilder::clone(builder).discover_timeout(self.discover);
        if let Some(datacenter) = datacenter {
            builder = builder.datacenter(datacenter);
        }
        // The caller may be a worker, whose runtime must not get the client's tasks.
        let _runtime_guard = self.runtime.enter();
        let client = builder.build()?;
        clients.insert(key, client.clone());
        Ok(Some(client))
    }

    /// Opens a configured upstream. It is not in the directory before [`Directory::configure`].
    pub(crate) fn prepare(
        &self,
        config: &UpstreamConfig,
        timeouts: Timeouts,
    ) -> Result<PerWorker, SdkError> {
        let mut settings = Settings {
            protocol: config.protocol,
            policy: config.policy.clone(),
            start_empty: config.start_empty,
            tls: config.tls.as_ref().map(UpstreamTls::load).transpose()?,
            calls: config.calls.clone(),
        };
        // No other instance can stand in for a peer, and it may need this one to become healthy.
        if config.selection.instance.is_some() {
            settings.start_empty = true;
            settings.calls.panic_threshold = 100;
        }

        self.open_upstream(
            &config.service,
            &config.selection,
            None,
            config.label(),
            settings,
            timeouts,
        )
    }

    /// Replaces the configured upstreams. Those of the shared port that this outdates open again on
    /// their next use.
    pub(crate) fn configure(&self, configured: Vec<PerWorker>, timeouts: Timeouts) {
        let open = &mut *self.open.lock();

        // A configured upstream takes the place of one that was opened under the same name.
        let timeouts_changed = timeouts != open.timeouts;
        open.on_demand.retain(|_, per_worker| {
            let shared = &per_worker[0].shared;
            let is_outdated = timeouts_changed || find(&configured, &shared.label).is_some();
            if is_outdated {
                shared.retire();
            }
            !is_outdated
        });

        for old in &open.configured {
            let is_reused = configured.iter().any(|new| Arc::ptr_eq(&old[0], &new[0]));
            if !is_reused {
                old[0].shared.retire();
            }
        }
        open.configured = configured;
        open.timeouts = timeouts;
    }

    /// Replaces the upstreams of the edge's routes, which [`Directory::prepare`] has opened.
    pub(crate) fn set_routed(&self, routed: Vec<PerWorker>) {
        self.open.lock().routed = routed;
    }

    /// Builds the upstream through which the inbound port calls the local application. It is an
    /// ordinary upstream with one fixed endpoint, so that the same code forwards inbound and
    /// outbound requests. Returns a handle to it for each worker.
    pub(crate) fn open_application(
        &self,
        service: &ServiceConfig,
        inbound: &InboundConfig,
        application: &ListenAddress,
    ) -> Result<PerWorker, SdkError> {
        let calls = CallConfig {
            // Do not retry here. The remote caller does, and retries on both sides would multiply.
            attempts: 1,
            overload_limit: inbound.overload_limit,
            send_proxy_protocol: inbound.send_proxy_protocol,
            ..CallConfig::default()
        };
        // Only HTTP has paths to expose, whatever `service-defaults` say.
        let protocol = match inbound.protocol {
            Protocol::Auto if !inbound.expose.is_empty() => Protocol::Http,
            protocol => protocol,
        };
        let settings = Settings {
            protocol,
            policy: Policy::RoundRobin,
            start_empty: true,
            tls: None,
            calls,
        };

        // The registry may still declare the protocol, in `service-defaults`.
        let client = self.local_client()?;
        let declarations = client.as_ref().map(Client::declarations);
        let name = format!("{INBOUND_PREFIX}{}", service.name);
        let endpoint = application_endpoint(service, application);
        let timeouts = self.open.lock().timeouts;
        let mut upstream = self.single(name, endpoint, declarations, settings, timeouts)?;
        upstream.label = inbound.label(&upstream.label);

        // Health checks and requests for exposed paths are no calls.
        let exposed = inbound.expose.iter().map(String::as_str);
        let probed = exposed.chain(service.health_path());
        let mut opened = self.application.lock();
        let served = match opened.first() {
            // The calls at all ports are those of one instance.
            Some(default) => default.served().cloned(),
            None => client.map(|client| client.served_log(&service.name, probed)),
        };

        let upstream = Arc::new(upstream.into_application(served));
        // Kept for the admin port, and for the drain, which waits for its requests.
        opened.push(Arc::clone(&upstream));
        Ok(upstream.per_worker())
    }

    /// Builds an upstream with one endpoint that does not come from the registry.
    fn single(
        &self,
        label: String,
        endpoint: Endpoint,
        declarations: Option<Declarations>,
        settings: Settings,
        timeouts: Timeouts,
    ) -> Result<Upstream, SdkError> {
        // There is no other instance to call, so an ejection must end at once.
        let pause = Duration::from_millis(1);
        let ejection = Ejection::default()
            .pause_base(pause)
            .pause_max(pause)
            .outliers(None);

        // The balancer gets its own snapshot, to which those ejection settings apply.
        let _runtime_guard = self.runtime.enter();
        let watch = Catalog::fixed([(&*label, [endpoint.clone()])]).watch(&label);
        let snapshot = Snapshot::empty_with(&label, ejection, Clock::process()).next([endpoint], 1);
        let balancer = Balancer::new(settings.balancing(None), Arc::new(snapshot));

        Upstream::new(
            label,
            watch,
            declarations,
            settings,
            timeouts,
            self.workers,
            &|settings, budget| Ok(HttpService::with(balancer.clone(), settings, budget)),
        )
    }

    /// Returns the number of requests and connections that the inbound ports have open at the
    /// application.
    pub(crate) fn inbound_in_flight(&self) -> u64 {
        let ports = self.application.lock();
        ports.iter().map(|port| port.in_flight()).sum()
    }

    /// Finds the upstream for what a request on the shared outbound port names. If no configured or
    /// earlier opened upstream matches, this opens one. Returns the handle for the worker with the
    /// index `worker`.
    pub(crate) fn get_or_open(
        &self,
        named: &Named,
        worker: usize,
    ) -> Result<Arc<WorkerUpstream>, OpenError> {
        // The lock is held to the end, so that two workers cannot both open the upstream.
        let mut open = self.open.lock();
        let label = named.label();
        let existing = open
            .on_demand
            .get(named)
            .or_else(|| find(&open.configured, &label));
        if let Some(per_worker) = existing {
            return Ok(Arc::clone(&per_worker[worker]));
        }

        if open.on_demand.len() >= self.on_demand_max {
            return Err(OpenError::TooManyServices {
                max: self.on_demand_max,
                service: label,
            });
        }

        let opened = match named {
            Named::Service(host) => self.open_upstream(
                host.service.as_str(),
                &Selection {
                    tag: host.tag.clone(),
                    ..Selection::default()
                },
                host.datacenter.as_deref(),
                label.clone(),
                self.on_demand_settings.clone(),
                open.timeouts,
            ),
            Named::Outside(host) => self.open_outside(host, label.clone(), open.timeouts),
        };
        let per_worker = opened.map_err(|error| OpenError::Watch {
            service: label,
            error,
        })?;
        let per_worker = open.on_demand.entry(named.clone()).or_insert(per_worker);
        Ok(Arc::clone(&per_worker[worker]))
    }

    /// Builds the upstream for a host outside the catalog.
    fn open_outside(
        &self,
        host: &OutsideHost,
        label: String,
        timeouts: Timeouts,
    ) -> Result<PerWorker, SdkError> {
        let settings = Settings {
            protocol: Protocol::Http1,
            policy: Policy::RoundRobin,
            start_empty: true,
            tls: host
                .is_https
                .then(|| UpstreamTls::default().load())
                .transpose()?,
            // The client has chosen this one host, and repeats its requests as it sees fit.
            calls: CallConfig {
                attempts: 1,
                overload_limit: self.on_demand_settings.calls.overload_limit,
                ..CallConfig::default()
            },
        };

        let endpoint = Endpoint::new(&host.name, &host.name, host.port);
        let upstream = self.single(label, endpoint, None, settings, timeouts)?;
        Ok(Arc::new(upstream).per_worker())
    }

    /// Starts to watch a service, and builds the upstream that balances calls over its instances.
    /// Returns a handle to it for each worker.
    ///
    /// `selection` has the optional tag, filter, prepared query and named port. A service has up to
    /// four names here:
    /// - `service` is as the user wrote it, and may have a tag: `primary.pg`.
    /// - `selector.service` has no tag: `pg`. Certificates are verified against this name.
    /// - `watched_name` is what the SDK looks up. It is `pg` too, unless `selection` has a prepared
    ///   query or a named port.
    /// - `label` names the upstream in logs and metrics.
    fn open_upstream(
        &self,
        service: &str,
        selection: &Selection,
        datacenter: Option<&str>,
        label: String,
        settings: Settings,
        timeouts: Timeouts,
    ) -> Result<PerWorker, SdkError> {
        // The instances can be narrowed in two ways: by the tag and the filter of `selection`, and
        // by a tag in the name of the service, as in `primary.pg`.
        let filter = selection
            .condition(service)
            .map_err(|error| SdkError::Config {
                setting: "filter",
                reason: error.to_string(),
            })?;
        let selector = Selector::parse(&service.to_ascii_lowercase())?;
        let balancing = selector.narrow(settings.balancing(filter));

        // TLS with the instances' own certificates takes the place of the mesh's.
        let mesh = match settings.tls {
            Some(_) => Some(false),
            None => settings.calls.mesh,
        };
        let tls = match mesh {
            Some(true) => Some(self.mesh_tls(&selector.service)?),
            Some(false) | None => None,
        };
        let watched_name = &*selection.source(&selector.service);
        let _runtime_guard = self.runtime.enter();
        let (watch, client) = self.watch(watched_name, datacenter, tls.is_some())?;

        let declarations = client.as_ref().map(Client::declarations);
        let upstream = Arc::new(Upstream::new(
            label,
            watch.clone(),
            declarations,
            settings,
            timeouts,
            self.workers,
            &|http: HttpSettings, budget| {
                let balancing = balancing.clone();
                // A fixed catalog has no client, and so no routing rules.
                let Some(client) = &client else {
                    return Ok(HttpService::with(watch.balancer(balancing), http, budget));
                };

                // `mesh = true` forces mutual TLS, and `mesh = false` forces plaintext. If it is
                // unset, each instance declares whether it needs mutual TLS.
                if let Some(tls) = &tls {
                    client.http_with(watched_name, balancing, http.tls(tls.clone()), budget)
                } else if mesh == Some(false) {
                    let balancer = client.plaintext_balancer(watched_name, balancing)?;
                    Ok(HttpService::with(balancer, http, budget))
                } else {
                    client.http_with(watched_name, balancing, http, budget)
                }
            },
        )?);

        if let Some(client) = &client {
            // The client would keep the watch for its own lifetime. Make it drop its handle, so
            // that the watch ends when the upstream is dropped.
            client.forget(watched_name);
        }
        Ok(upstream.per_worker())
    }

    /// Returns the TLS settings for calls to a service in the mesh.
    fn mesh_tls(&self, service: &str) -> Result<Tls, SdkError> {
        // The identity is obtained only at the start, so a reload cannot add the first use of it.
        let Some(mesh) = self.mesh.get() else {
            return Err(SdkError::Config {
                setting: "mesh",
                reason: "needs a restart of the sidecar, and a control node".to_owned(),
            });
        };
        mesh.calls_to(service)
    }

    /// Starts to watch the instances of a service. Also returns the client that watches them; none
    /// for a fixed catalog.
    fn watch(
        &self,
        service: &str,
        datacenter: Option<&str>,
        is_in_mesh: bool,
    ) -> Result<(Watch, Option<Client>), SdkError> {
        if let Source::Fixed(catalog) = &self.source {
            let watch = catalog.watch(service);
            // A fixed catalog does not report unknown services, so an empty list is published.
            if watch.snapshot().generation() == 0 {
                catalog.set(service, []);
            }
            return Ok((watch, None));
        }

        let client = self.client(datacenter)?.ok_or(SdkError::Closed)?;
        let watch = if is_in_mesh {
            client.watch_mesh(service)?
        } else {
            client.watch(service)?
        };
        Ok((watch, Some(client)))
    }

    /// All open upstreams, by name.
    pub(crate) fn upstreams(&self) -> Vec<Arc<Upstream>> {
        let open = self.open.lock();
        let upstreams = open
            .configured
            .iter()
            .chain(&open.routed)
            .chain(open.on_demand.values());
        let mut all: Vec<_> = upstreams
            .map(|per_worker| Arc::clone(&per_worker[0].shared))
            .collect();
        all.extend(self.application.lock().clone());
        all.sort_by(|a, b| a.label.cmp(&b.label));
        all
    }

    /// Closes upstreams that were unused for `idle_ticks`. Those without instances close earlier,
    /// so that misspelt names do not fill the directory.
    pub(crate) fn close_unused(&self, now_ticks: u64, idle_ticks: u64) {
        self.open.lock().on_demand.retain(|_, per_worker| {
            let upstream = &per_worker[0].shared;
            let is_empty = upstream.targets().members().next().is_none();
            let idle_max = if is_empty {
                idle_ticks.min(EMPTY_IDLE_TICKS)
            } else {
                idle_ticks
            };

            let keep = now_ticks.saturating_sub(upstream.last_used_tick()) <= idle_max;
            if !keep {
                upstream.retire();
            }
            keep
        });
    }

    /// Ends every watch and its task.
    pub(crate) async fn shutdown(&self) {
        for upstream in &self.upstreams() {
            upstream.retire();
        }

        // Collected first, so that the lock is not held while a client shuts down.
        let clients: Vec<Client> = self
            .clients
            .lock()
            .drain()
            .map(|(_, client)| client)
            .collect();
        for client in clients {
            client.shutdown().await;
        }
    }
}

/// Returns where the inbound port reaches the local application.
pub(crate) fn application_endpoint(
    service: &ServiceConfig,
    application: &ListenAddress,
) -> Endpoint {
    let endpoint = match application {
        ListenAddress::Tcp(address) => {
            Endpoint::new(&service.name, &address.ip().to_string(), address.port())
        }
        ListenAddress::Unix(path) => {
            Endpoint::new(&service.name, "127.0.0.1", 0).at_path(&path.to_string_lossy())
        }
    };
    endpoint.with_meta(service.meta.clone())
}

/// Finds an upstream by its name, in any case.
fn find<'a>(upstreams: &'a [PerWorker], label: &str) -> Option<&'a PerWorker> {
    upstreams
        .iter()
        .find(|per_worker| per_worker[0].shared.label.eq_ignore_ascii_case(label))
}
