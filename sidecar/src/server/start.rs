//! Binds the ports of a sidecar, and starts its parts from the settings.
//!
//! The result is a `Running`, which takes over from there. Called by `main` and by tests.

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use callboard::mesh::Mesh;
use futures_util::future::BoxFuture;
use parking_lot::RwLock;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

use super::addresses::{Addresses, variable_names};
use super::control_client::client_builder;
use super::edge::{BoundEdge, Edge, open_certificates};
use super::fixed_ports::{BoundInbound, open_inbound, open_outbound};
use super::life_report::LifeReport;
use super::lifecycle::Lifecycle;
use super::running::Running;
use super::upstream_ports::Ports;
use super::{mesh_identity, pod_name, unknown_upstreams};
use crate::admin::drain::DrainHooks;
use crate::admin::{Admin, Events};
use crate::clients::browsers::BrowserGuard;
use crate::config::{CallConfig, Config, Policy, Protocol};
use crate::error::Error;
use crate::listeners::threads::WorkerPool;
use crate::ports::application_port::ApplicationPort;
use crate::ports::bind::bind;
use crate::ports::handover::Predecessor;
use crate::ports::hosts_file;
use crate::ports::inherited::Inherited;
use crate::ports::socket::{BoundSocket, Listener};
use crate::registration::{InheritedRegistration, Liveness, Registration};
use crate::telemetry::access_log::AccessLog;
use crate::upstreams::directory::{Directory, Source};
use crate::upstreams::ejection_log;
use crate::upstreams::upstream::Settings;
use crate::worker::{ShutdownPhase, Worker};

/// Time between two searches for unused services of the shared port.
const CLOSE_UNUSED_INTERVAL: Duration = Duration::from_secs(15);

/// A sidecar that has bound its ports. It starts with [`Server::run`].
pub struct Server {
    config: Config,
    source: Source,
    addresses: Addresses,
    admin: Vec<BoundSocket>,
    /// One listener for each worker; the same for each upstream.
    outbound: Vec<BoundSocket>,
    inbound: Vec<BoundInbound>,
    upstreams: Vec<Vec<BoundSocket>>,
    edge: Option<BoundEdge>,
    application_port: Option<ApplicationPort>,
    predecessor: Option<Predecessor>,
}

/// The names of the ports, for messages and for a process that takes their sockets.
const ADMIN: &str = "admin";
const OUTBOUND: &str = "outbound";

impl Server {
    /// Reads the files that a start would read beside the settings: the certificates of an edge.
    /// Call it on a runtime.
    ///
    /// # Errors
    /// When the start would fail for them.
    pub fn check_files(config: &Config) -> Result<(), Error> {
        config
            .edge
            .as_ref()
            .map(|edge| open_certificates(edge, None))
            .transpose()?;
        Ok(())
    }

    /// Binds the ports of a sidecar, without serving them yet. A port reuses its sockets from
    /// `inherited` if there are any: those of systemd, or of the old process in a hot restart.
    ///
    /// `source` is where the catalog comes from. With `None`, it comes from the control nodes in
    /// `config`.
    ///
    /// # Errors
    /// [`Error::Listen`] when an address cannot be bound, and [`Error::HostsFile`] when a fixed
    /// name cannot be provided; no port is held then.
    pub async fn bind(
        config: Config,
        source: Option<Source>,
        mut inherited: Inherited,
    ) -> Result<Server, Error> {
        let source = source.unwrap_or_else(|| Source::Control(Box::new(client_builder(&config))));

        // `bind` returns the actual address, and the listening sockets for the worker threads.
        let mut outbound = Vec::new();
        let mut outbound_address = None;
        if let Some(shared) = &config.outbound {
            let (address, bound) = bind(OUTBOUND, &shared.listen, config.threads, &mut inherited)?;
            outbound = bound;
            outbound_address = Some(address);
        }

        let inbound = BoundInbound::all(&config, &mut inherited)?;

        let mut upstreams = Vec::with_capacity(config.upstreams.len());
        let mut upstream_addresses = BTreeMap::new();
        for upstream in &config.upstreams {
            let (address, bound) = Ports::bind(upstream, config.threads, &mut inherited)?;
            upstream_addresses.insert(upstream.label(), address);
            upstreams.push(bound);
        }

        // The admin port is served by the main thread alone, so it needs one socket.
        let (admin_address, admin) = bind(ADMIN, &config.admin.into(), 1, &mut inherited)?;

        let edge = config.edge.as_ref();
        let edge = edge.map(|edge| BoundEdge::bind(edge, config.threads, &mut inherited));
        let edge = edge.transpose()?;

        // After the ports, so that a name never leads to a port of another process.
        hosts_file::publish(&config)?;

        // Keep the link to the old process, and close inherited sockets that no port has taken.
        let predecessor = inherited.predecessor.take();
        inherited.close_rest();

        // This comes last, so that none of the sidecar's own ports gets the same number.
        let application_port = config.chooses_port().then(ApplicationPort::choose);
        let application_port = application_port.transpose()?;

        let addresses = Addresses {
            admin: admin_address.tcp().unwrap_or(config.admin),
            outbound: outbound_address,
            inbound: inbound.first().map(|default| default.address.into()),
            application_port: application_port.as_ref().map(|port| port.number),
            edge: edge
                .as_ref()
                .map(|edge| edge.addresses.clone())
                .unwrap_or_default(),
            upstreams: upstream_addresses,
        };
        Ok(Server {
            config,
            source,
            addresses,
            admin,
            outbound,
            inbound,
            upstreams,
            edge,
            application_port,
            predecessor,
        })
    }

    /// The addresses it listens on.
    #[must_use]
    pub fn addresses(&self) -> &Addresses {
        &self.addresses
    }

    /// The environment variables that tell the application the ports that were chosen: `PORT`, and
    /// those of each upstream without an address.
    #[must_use]
    pub fn environment(&self) -> BTreeMap<String, String> {
        self.addresses.environment(&self.config)
    }

    /// The names of the variables that [`Server::environment`] has with these settings.
    #[must_use]
    pub fn variable_names(config: &Config) -> Vec<String> {
        variable_names(config)
    }

    /// Logs a warning for each upstream that the registry does not know, with the nearest name.
    /// Takes at most three seconds.
    pub async fn warn_of_unknown_upstreams(&self) {
        if let Source::Control(builder) = &self.source {
            Box::pin(unknown_upstreams::warn(builder, &self.config.upstreams)).await;
        }
    }

    /// Serves until the shutdown of `lifecycle`, then drains. The calling runtime carries watches,
    /// registration and admin port; requests have threads of their own.
    ///
    /// # Errors
    /// When it cannot start, when a worker is lost, or when the registration is refused. Everything
    /// it started has ended when this returns. A reload that fails is only logged.
    // The future is boxed, because an `async fn` is compiled in the crate that polls it. That crate
    // would get a second copy of much of the server.
    #[inline(never)]
    pub fn run(self, lifecycle: Lifecycle) -> BoxFuture<'static, Result<(), Error>> {
        Box::pin(self.serve(lifecycle))
    }

    async fn serve(mut self, mut lifecycle: Lifecycle) -> Result<(), Error> {
        // Held until the end, because an application may close its port and open it again.
        let _reserved = self.application_port.take();

        let drain = self.config.timeouts.drain;
        if self.config.is_named_by_login() && !self.take_name_from_login(&mut lifecycle).await? {
            end_application(&mut lifecycle, drain).await;
            return Ok(());
        }

        // The directory holds the upstreams, and the clients of the control nodes.
        let directory = Arc::new(new_directory(&self.config, self.source.clone()));
        let life = LifeReport::begin(&self.config, &lifecycle, &directory)?;
        let started = Box::pin(self.start(Arc::clone(&directory), &mut lifecycle)).await;
        if !matches!(started, Ok(Some(_))) {
            life.end();
            // Otherwise every failed start would leave the token of its login behind.
            directory.shutdown().await;
        }
        let Some(mut running) = started? else {
            end_application(&mut lifecycle, drain).await;
            return Ok(());
        };

        // A failure is followed by an orderly stop too, so that no request is lost.
        let outcome = running.supervise(&mut lifecycle).await;
        running.stop(lifecycle, &life).await;
        outcome
    }

    /// Gives the application of a pod the name that its login grants. Returns false if the shutdown
    /// signal arrives first.
    async fn take_name_from_login(&mut self, lifecycle: &mut Lifecycle) -> Result<bool, Error> {
        let sockets = clone_sockets(&[(ADMIN, &self.admin)])?;
        let admin = admin_listener(sockets.into_iter().map(|(_, socket)| socket).collect())?;
        let liveness = Liveness::new(&self.config, self.addresses.application_port);
        let named = pod_name::wait_for(&self.config, &admin, liveness, &mut lifecycle.shutdown);
        let Some(name) = named.await? else {
            return Ok(false);
        };

        self.config.rename(&name);
        if let Source::Control(builder) = &mut self.source {
            **builder = builder.clone().caller(name);
        }
        Ok(true)
    }

    /// Starts the workers, the ports, the registration and the admin port, in this order.
    ///
    /// In a hot restart, `self.predecessor` is the old process, which this one takes over from.
    /// Returns `None` if the shutdown signal arrives during that takeover, or while the sidecar waits
    /// for its certificate.
    async fn start(
        self,
        directory: Arc<Directory>,
        lifecycle: &mut Lifecycle,
    ) -> Result<Option<Running>, Error> {
        let config = self.config;
        let addresses = self.addresses;
        let span_source = config.name().unwrap_or("callboard-sidecar");
        let log = Arc::new(AccessLog::start(&config.access_log, span_source)?);
        // Keep duplicates of these sockets, to pass them on in a later hot restart.
        let mut fixed_sockets = clone_sockets(&[(ADMIN, &self.admin), (OUTBOUND, &self.outbound)])?;
        for port in &self.inbound {
            fixed_sockets.extend(clone_sockets(&[(&port.name, &port.sockets)])?);
        }

        let admin_port = admin_listener(self.admin)?;
        let liveness = Liveness::new(&config, addresses.application_port);
        let is_hot_restart = self.predecessor.is_some();
        let mesh = tokio::select! {
            mesh = join_mesh(&config, &directory, &admin_port, &liveness, is_hot_restart) => mesh?,
            () = &mut lifecycle.shutdown => return Ok(None),
        };

        // In a hot restart, the workers accept nothing until `take_over` has discovered the
        // upstreams and sets `Serving`. The old process serves meanwhile.
        let (phase, _) = watch::channel(match self.predecessor {
            Some(_) => ShutdownPhase::Starting,
            None => ShutdownPhase::Serving,
        });
        let pool = WorkerPool::start(&config, &log, &phase)?;
        let listeners = pool.listeners;

        open_outbound(&config, &addresses, &directory, self.outbound, &listeners);
        let inbound = open_inbound(
            &config,
            &addresses,
            &directory,
            mesh.clone(),
            self.inbound,
            &listeners,
        )
        .await?;
        let edge = Edge::start(self.edge, &config, &directory, &listeners, &pool.capacity).await?;
        let mut upstream_ports = Ports::new(Arc::clone(&directory), listeners, config.timeouts);
        upstream_ports.start(&config.upstreams, self.upstreams)?;

        // Register only after the old process has given up its registration, which this one
        // continues.
        let inherited = match self.predecessor {
            None => None,
            Some(predecessor) => tokio::select! {
                inherited = take_over(predecessor, &upstream_ports, edge.as_ref(), &phase) => Some(inherited?),
                () = &mut lifecycle.shutdown => return Ok(None),
            },
        };
        let client = directory.local_client().map_err(Error::Client)?;
        // The admin port streams user events to the application, until this token is cancelled.
        let event_streams = CancellationToken::new();
        let events = Events::new(client.clone(), event_streams.clone());
        let inbound_ports = inbound.as_ref().map(|inbound| inbound.ports.clone());
        let registration =
            Registration::start(&config, addresses.admin, inbound_ports, client, inherited).await?;

        let settings_json = Arc::new(RwLock::new(config.to_json()));
        let hooks = DrainHooks::default();
        let admin = Arc::new(Admin {
            directory: Arc::clone(&directory),
            workers: pool.workers.clone(),
            capacity: pool.capacity,
            registration: registration.state(),
            liveness,
            phase: phase.subscribe(),
            events,
            log: Arc::clone(&log),
            hooks: config.drain_hooks.then(|| hooks.clone()),
            settings: Arc::clone(&settings_json),
            mesh,
            edge: edge.as_ref().map(Edge::status),
        });
        let admin_task = tokio::spawn(admin.serve(admin_port, BrowserGuard::new(&config)));

        let ejection_log_task = tokio::spawn(ejection_log::run(Arc::clone(&directory)));
        let close_unused_task = tokio::spawn(close_unused(
            Arc::clone(&directory),
            pool.workers.first().cloned(),
            config.timeouts.idle,
        ));
        log_started(&addresses, &config);

        Ok(Some(Running {
            successor: None,
            close_unused_task,
            ejection_log_task,
            admin_task,
            hooks,
            settings_json,
            registration,
            event_streams,
            upstream_ports,
            inbound,
            edge,
            threads: pool.threads,
            workers: pool.workers,
            fixed_sockets,
            phase,
            log,
            directory,
            config,
        }))
    }
}

/// Creates the directory, with the settings for services that the shared port opens on demand.
fn new_directory(config: &Config, source: Source) -> Directory {
    let mut on_demand = Settings {
        protocol: Protocol::Auto,
        policy: Policy::default(),
        // Services opened on demand do not affect readiness.
        start_empty: true,
        tls: None,
        calls: CallConfig::default(),
    };
    let mut on_demand_max = 0;
    if let Some(outbound) = &config.outbound {
        on_demand.policy = outbound.policy.clone();
        on_demand.calls = outbound.calls.clone();
        on_demand_max = outbound.services_max;
    }

    Directory::new(
        source,
        on_demand,
        on_demand_max,
        config.timeouts,
        config.threads,
    )
}

/// Obtains the identity for mutual TLS; none if no port needs one.
async fn join_mesh(
    config: &Config,
    directory: &Directory,
    admin: &Listener,
    liveness: &Liveness,
    is_hot_restart: bool,
) -> Result<Option<Mesh>, Error> {
    let Some(service) = config.name().filter(|_| config.uses_mesh()) else {
        return Ok(None);
    };

    // In a hot restart the old process still serves, also at the admin port. It continues if this
    // one gives up.
    let mesh = if is_hot_restart {
        let obtained = mesh_identity::obtain(config, service, directory).await;
        obtained.map_err(Error::Mesh)?
    } else {
        mesh_identity::wait_for(config, service, directory, admin, liveness.clone()).await?
    };
    directory.use_mesh(mesh.clone());
    Ok(Some(mesh))
}

/// Ends the application of a sidecar that is stopped before it has served.
async fn end_application(lifecycle: &mut Lifecycle, limit: Duration) {
    if let Some(ending) = lifecycle.before_close.take()
        && tokio::time::timeout(limit, ending).await.is_err()
    {
        tracing::warn!(after = ?limit, "drain time exceeded by the application; killing it");
    }
}

/// Returns further handles to the sockets of named ports, for a process that replaces this one.
fn clone_sockets(ports: &[(&str, &[BoundSocket])]) -> Result<Vec<(String, BoundSocket)>, Error> {
    let mut clones = Vec::new();
    for &(name, sockets) in ports {
        for socket in sockets {
            let clone = socket.try_clone().map_err(Error::Replace)?;
            clones.push((name.to_owned(), clone));
        }
    }
    Ok(clones)
}

/// Registers the socket of the admin port with the calling runtime.
fn admin_listener(bound: Vec<BoundSocket>) -> Result<Listener, Error> {
    let listener = match bound.into_iter().next() {
        Some(socket) => Listener::open(socket),
        None => Err(io::ErrorKind::AddrNotAvailable.into()),
    };
    listener.map_err(|source| Error::Listen {
        what: ADMIN.to_owned(),
        address: String::new(),
        source,
    })
}

/// Accepts connections in place of another process, once every service is known.
async fn take_over(
    predecessor: Predecessor,
    ports: &Ports,
    edge: Option<&Edge>,
    phase: &watch::Sender<ShutdownPhase>,
) -> Result<InheritedRegistration, Error> {
    ports
        .wait_for_discovery()
        .await
        .map_err(|error| Error::Replace(io::Error::other(error)))?;
    if let Some(edge) = edge {
        edge.wait_until_complete().await.map_err(Error::Replace)?;
    }

    phase.send_replace(ShutdownPhase::Serving);
    let instance = predecessor.take_over().await.unwrap_or_else(|error| {
        tracing::warn!(%error, "the replaced process has ended early");
        None
    });
    Ok(InheritedRegistration { instance })
}

/// Closes services that were opened on the shared port and are unused. The sweeps of `worker`, one
/// a second, are the clock.
async fn close_unused(directory: Arc<Directory>, worker: Option<Arc<Worker>>, idle: Duration) {
    let Some(worker) = worker else { return };
    let mut interval = tokio::time::interval(CLOSE_UNUSED_INTERVAL);
    interval.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
    loop {
        interval.tick().await;
        directory.close_unused(worker.ticks.load(Relaxed), idle.as_secs());
    }
}

fn log_started(addresses: &Addresses, config: &Config) {
    let upstreams: Vec<_> = addresses
        .upstreams
        .iter()
        .map(|(name, address)| format!("{name}={address}"))
        .collect();
    tracing::info!(
        admin = %addresses.admin,
        outbound = addresses.outbound.as_ref().map(tracing::field::display),
        inbound = addresses.inbound.as_ref().map(tracing::field::display),
        application_port = addresses.application_port,
        upstreams = upstreams.join(" "),
        threads = config.threads,
        "sidecar started"
    );
    if let (Some(caller), None) = (&config.caller, &config.edge) {
        tracing::info!(
            service = caller.name,
            "the application has no port, so it only calls and is not registered"
        );
    }
}
