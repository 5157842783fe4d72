//! Starts the sidecar from its settings and stops it without losing requests.
//!
//! `stop` has the order of a shutdown, and `handover` that of a replacement by a new process.
//! Called by `main` and by tests.

use std::collections::BTreeMap;
use std::future::Future;
use std::io;
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use callboard::config::ClientBuilder;
use callboard::endpoint::{Ejection, Outliers};
use callboard::load::{LoadReporter, Responder};
use callboard::mesh::{Mesh, Plaintext};
use futures_util::StreamExt;
use parking_lot::RwLock;
use serde::Serialize;
use tokio::sync::{Semaphore, mpsc, watch};
use tokio_util::sync::CancellationToken;

use super::stop::Stop;
use super::upstream_ports::Ports;
use crate::admin::drain::DrainHooks;
use crate::admin::{Admin, Events};
use crate::config::{Config, ListenAddress, Protocol, Timeouts, check};
use crate::error::Error;
use crate::listeners::accept::{ListenerTarget, OpenListener};
use crate::listeners::threads::{RunningWorkers, start_worker};
use crate::ports::bind::bind;
use crate::ports::handover::{Predecessor, Successor};
use crate::ports::inherited::Inherited;
use crate::ports::socket::{BoundSocket, Listener};
use crate::registration::{Continued, InboundPorts, Registration};
use crate::routing::inbound::{Inbound, rate_limiter};
use crate::routing::outbound::Outbound;
use crate::telemetry::access_log::AccessLog;
use crate::upstreams::directory::{Directory, Source};
use crate::upstreams::ejection_log;
use crate::upstreams::upstream::Settings;
use crate::worker::{ShutdownPhase, Worker};

/// The addresses of a sidecar, with every port filled in.
#[derive(Debug, Clone, Serialize)]
pub struct Addresses {
    /// The admin port.
    pub admin: SocketAddr,
    /// The shared outbound port.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub outbound: Option<ListenAddress>,
    /// The port in front of the local application.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub inbound: Option<ListenAddress>,
    /// The addresses of the upstreams, by name.
    pub upstreams: BTreeMap<String, ListenAddress>,
}

/// The external events that control a running sidecar.
pub struct Lifecycle {
    /// Resolves when the sidecar has to stop.
    pub shutdown: Pin<Box<dyn Future<Output = ()> + Send>>,
    /// New settings while it runs.
    pub reloads: mpsc::Receiver<Config>,
    /// Requests to replace this process by a new one of the same binary, which takes over its
    /// ports.
    pub replacements: mpsc::Receiver<()>,
    /// Ends the application. Awaited in a shutdown after the inbound requests, while the upstreams
    /// can still be called.
    pub before_close: Option<Pin<Box<dyn Future<Output = ()> + Send>>>,
}

impl Lifecycle {
    /// A sidecar that runs with the same settings until `shutdown` resolves.
    pub fn until(shutdown: impl Future<Output = ()> + Send + 'static) -> Lifecycle {
        let (_, reloads) = mpsc::channel(1);
        let (_, replacements) = mpsc::channel(1);
        Lifecycle {
            shutdown: Box::pin(shutdown),
            reloads,
            replacements,
            before_close: None,
        }
    }
}

/// A sidecar that has bound its ports. It starts with [`Server::run`].
pub struct Server {
    config: Config,
    source: Source,
    addresses: Addresses,
    admin: Vec<BoundSocket>,
    /// One listener for each worker; the same for each upstream.
    outbound: Vec<BoundSocket>,
    inbound: Vec<BoundSocket>,
    upstreams: Vec<Vec<BoundSocket>>,
    predecessor: Option<Predecessor>,
}

/// The names of the ports, for messages and for a process that takes their sockets.
const ADMIN: &str = "admin";
const OUTBOUND: &str = "outbound";
const INBOUND: &str = "inbound";

impl Server {
    /// Binds the ports. The settings name the control nodes.
    ///
    /// # Errors
    /// [`Error::Listen`] when an address cannot be bound; no port is held then.
    pub async fn bind(config: Config) -> Result<Server, Error> {
        Server::bind_inheriting(config, None, Inherited::default()).await
    }

    /// Binds the ports, and will read the catalog from `source`.
    ///
    /// # Errors
    /// The same as for [`Server::bind`].
    pub async fn bind_with(config: Config, source: Source) -> Result<Server, Error> {
        Server::bind_inheriting(config, source, Inherited::default()).await
    }

    /// Takes the sockets that another process has bound, and binds the other ports. Without a
    /// `source`, the settings name the control nodes.
    ///
    /// # Errors
    /// The same as for [`Server::bind`].
    pub async fn bind_inheriting(
        config: Config,
        source: impl Into<Option<Source>>,
        mut inherited: Inherited,
    ) -> Result<Server, Error> {
        let source = source
            .into()
            .unwrap_or_else(|| Source::Control(Box::new(client_builder(&config))));
        let mut outbound = Vec::new();
        let mut outbound_address = None;
        if let Some(shared) = &config.outbound {
            let (address, bound) = bind(OUTBOUND, &shared.listen, config.threads, &mut inherited)?;
            outbound = bound;
            outbound_address = Some(address);
        }
        let mut inbound = Vec::new();
        let mut inbound_address = None;
        if let Some(port) = &config.inbound {
            let (address, bound) =
                bind(INBOUND, &port.listen.into(), config.threads, &mut inherited)?;
            inbound = bound;
            inbound_address = Some(address);
        }
        let mut upstreams = Vec::with_capacity(config.upstreams.len());
        let mut upstream_addresses = BTreeMap::new();
        for upstream in &config.upstreams {
            let (address, bound) = Ports::bind(upstream, config.threads, &mut inherited)?;
            upstream_addresses.insert(upstream.label(), address);
            upstreams.push(bound);
        }
        let (admin_address, admin) = bind(ADMIN, &config.admin.into(), 1, &mut inherited)?;
        let predecessor = inherited.predecessor.take();
        inherited.close_rest();
        let addresses = Addresses {
            admin: admin_address.tcp().unwrap_or(config.admin),
            outbound: outbound_address,
            inbound: inbound_address,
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
            predecessor,
        })
    }

    /// The addresses it listens on.
    #[must_use]
    pub fn addresses(&self) -> &Addresses {
        &self.addresses
    }

    /// Serves until `shutdown` resolves, then drains. The calling runtime carries watches,
    /// registration and admin port; requests have threads of their own.
    ///
    /// # Errors
    /// When it cannot start, when a worker is lost, or when the registration is refused. Everything
    /// it started has ended when this returns.
    pub async fn run(
        self,
        shutdown: impl Future<Output = ()> + Send + 'static,
    ) -> Result<(), Error> {
        self.run_with(Lifecycle::until(shutdown)).await
    }

    /// Serves as [`Server::run`], and takes new settings meanwhile.
    ///
    /// # Errors
    /// As [`Server::run`]. Settings that cannot be applied are logged, and the earlier ones stay.
    pub async fn run_with(self, lifecycle: Lifecycle) -> Result<(), Error> {
        self.serve_boxed(lifecycle).await
    }

    /// An `async fn` is compiled in the crate that polls it, which would get a second copy of much
    /// of the server.
    #[inline(never)]
    fn serve_boxed(
        self,
        lifecycle: Lifecycle,
    ) -> Pin<Box<dyn Future<Output = Result<(), Error>> + Send>> {
        Box::pin(self.serve(lifecycle))
    }

    async fn serve(self, lifecycle: Lifecycle) -> Result<(), Error> {
        let Server {
            mut config,
            source,
            addresses,
            admin,
            outbound,
            inbound,
            upstreams,
            predecessor,
        } = self;
        let Lifecycle {
            mut shutdown,
            mut reloads,
            mut replacements,
            mut before_close,
        } = lifecycle;
        let shared = config.outbound.as_ref();
        let settings = Settings {
            protocol: Protocol::Auto,
            policy: shared
                .map(|shared| shared.policy.clone())
                .unwrap_or_default(),
            // Services opened on demand do not affect readiness.
            start_empty: true,
            calls: shared
                .map(|shared| shared.calls.clone())
                .unwrap_or_default(),
        };
        let services_max = shared.map_or(0, |shared| shared.services_max);
        let directory = Arc::new(Directory::new(
            source,
            settings,
            services_max,
            config.timeouts,
            config.threads,
        ));

        let mesh = match &config.service {
            Some(service) if config.uses_mesh() => Some(
                directory
                    .join_mesh(&service.name)
                    .await
                    .map_err(Error::Mesh)?,
            ),
            _ => None,
        };
        let log = Arc::new(AccessLog::start(&config.access_log, service_name(&config))?);
        let connections = Arc::new(Semaphore::new(config.connections_max));
        // A process that replaces another one accepts connections once it knows its services.
        let first_phase = if predecessor.is_some() {
            ShutdownPhase::Starting
        } else {
            ShutdownPhase::Serving
        };
        let (phase, _) = watch::channel(first_phase);
        let mut shared_sockets =
            share_sockets([(ADMIN, &admin), (OUTBOUND, &outbound), (INBOUND, &inbound)])?;
        let mut workers = Vec::with_capacity(config.threads);
        let mut listeners = Vec::with_capacity(config.threads);
        let mut running = RunningWorkers::new();
        for index in 0..config.threads {
            let connections = Arc::clone(&connections);
            let log = Arc::clone(&log);
            let worker = Arc::new(Worker::new(
                &config.timeouts,
                connections,
                log,
                config.trace_sample,
            ));
            workers.push(Arc::clone(&worker));
            let (sender, receiver) = mpsc::unbounded_channel();
            listeners.push(sender);
            running.push(start_worker(index, worker, receiver, phase.subscribe())?);
        }
        if let Some(shared) = &config.outbound {
            let target = |worker| {
                ListenerTarget::Outbound(Arc::new(Outbound::new(
                    Arc::clone(&directory),
                    shared.domain.clone(),
                    worker,
                )))
            };
            open(outbound, (0..config.threads).map(target), false, &listeners);
        }
        let inbound = open_inbound(
            &config,
            &addresses,
            &directory,
            mesh.clone(),
            inbound,
            &listeners,
        )
        .await?;
        let inbound_ports = inbound.as_ref().map(|it| InboundPorts {
            requests: it.port,
            probes: it.responder.port(),
        });
        let mut ports = Ports::new(Arc::clone(&directory), listeners, config.timeouts);
        ports.start(&config.upstreams, upstreams)?;

        let continued = match predecessor {
            None => None,
            Some(predecessor) => tokio::select! {
                continued = take_over(predecessor, &ports, &phase) => Some(continued?),
                () = &mut shutdown => return Ok(()),
            },
        };
        let client = directory.client(None).map_err(Error::Client)?;
        let end = CancellationToken::new();
        let events = Events::new(client.clone(), end.clone());
        let registration =
            Registration::start(&config, addresses.admin, inbound_ports, client, continued).await?;
        let settings_shown = Arc::new(RwLock::new(config.to_json()));
        let hooks = DrainHooks::default();
        let admin_task = tokio::spawn(
            Arc::new(Admin {
                directory: Arc::clone(&directory),
                workers: workers.clone(),
                registration: registration.state(),
                phase: phase.subscribe(),
                events,
                hooks: config.drain_hooks.then(|| hooks.clone()),
                settings: Arc::clone(&settings_shown),
                mesh,
            })
            .serve(admin_listener(admin)?),
        );
        let ejections = tokio::spawn(ejection_log::run(Arc::clone(&directory)));
        let closing = tokio::spawn(close_unused(
            Arc::clone(&directory),
            workers.first().cloned(),
            config.timeouts.idle,
        ));
        let listed: Vec<_> = addresses
            .upstreams
            .iter()
            .map(|(name, address)| format!("{name}={address}"))
            .collect();
        tracing::info!(
            admin = %addresses.admin,
            outbound = addresses.outbound.as_ref().map(tracing::field::display),
            upstreams = listed.join(" "),
            threads = config.threads,
            "sidecar started"
        );

        let mut successor = None;
        let outcome = loop {
            tokio::select! {
                () = &mut shutdown => break Ok(()),
                () = hooks.requested() => {
                    before_close = Some(Box::pin(hooks.clone().until_stopped(before_close, shutdown)));
                    shutdown = Box::pin(std::future::pending());
                    break Ok(());
                }
                // A worker ends early only when it could not start, or through a bug.
                ended = running.next() => break ended.unwrap_or(Ok(())).and(Err(Error::WorkerLost)),
                error = registration.refused() => break Err(error),
                Some(new) = reloads.recv() => {
                    log.reopen();
                    reload(&mut config, new, &mut ports);
                    *settings_shown.write() = config.to_json();
                }
                Some(()) = replacements.recv(), if successor.is_none() => {
                    let admin_and_shared = shared_sockets.iter().map(|(name, socket)| (name.clone(), socket));
                    match Successor::start(admin_and_shared.chain(ports.sockets())) {
                        Ok(started) => successor = Some(started),
                        Err(error) => tracing::error!(
                            %error,
                            "could not start a new process; continuing"
                        ),
                    }
                }
                ready = Successor::ready(&mut successor) => match ready {
                    Ok(()) => break Ok(()),
                    Err(error) => {
                        successor = None;
                        tracing::error!(%error, "the new process did not take over; continuing");
                    }
                },
            }
        };

        for worker in &workers {
            worker.draining.store(true, Relaxed);
        }
        // The ports close with the workers' handles.
        shared_sockets.clear();
        ports.release_sockets();
        let closed = inbound.as_ref().map(|it| it.closed.clone());
        let drain = config.timeouts.drain;
        let mut stop = Stop {
            phase: &phase,
            workers: &workers,
            running,
            directory: &directory,
            inbound: closed,
            drain,
        };
        match successor.filter(Successor::is_ready) {
            Some(successor) => {
                admin_task.abort();
                stop.leave_to(successor, registration, config.timeouts.handover, shutdown)
                    .await;
            }
            None => {
                stop.drain(config.timeouts.settle, registration, before_close)
                    .await
            }
        }
        if let Some(spans) = &log.spans {
            spans.flush().await;
        }
        closing.abort();
        ejections.abort();
        end.cancel();
        directory.shutdown().await;
        admin_task.abort();
        tracing::info!("sidecar stopped");
        outcome
    }
}

/// The name under which spans are sent.
fn service_name(config: &Config) -> &str {
    config
        .service
        .as_ref()
        .map_or("callboard-sidecar", |service| &service.name)
}

/// Returns further handles to sockets, for a process that replaces this one.
fn share_sockets<const N: usize>(
    ports: [(&str, &Vec<BoundSocket>); N],
) -> Result<Vec<(String, BoundSocket)>, Error> {
    let sockets = ports
        .into_iter()
        .flat_map(|(name, sockets)| sockets.iter().map(move |socket| (name, socket)));
    let cloned = sockets.map(|(name, socket)| Ok((name.to_owned(), socket.try_clone()?)));
    cloned.collect::<io::Result<_>>().map_err(Error::Replace)
}

fn admin_listener(bound: Vec<BoundSocket>) -> Result<Listener, Error> {
    let failed = |source| Error::Listen {
        what: ADMIN.to_owned(),
        address: String::new(),
        source,
    };
    let bound = bound
        .into_iter()
        .next()
        .ok_or_else(|| failed(io::ErrorKind::AddrNotAvailable.into()))?;
    Listener::open(bound).map_err(failed)
}

/// Gives the sockets of a port to the workers, of which each has a target. There may be more
/// sockets than workers. Returns the token that closes the port.
fn open(
    bound: Vec<BoundSocket>,
    targets: impl Iterator<Item = ListenerTarget>,
    expects_header: bool,
    workers: &[mpsc::UnboundedSender<OpenListener>],
) -> CancellationToken {
    let targets: Vec<_> = targets.map(Arc::new).collect();
    let closed = CancellationToken::new();
    for (bound, (target, worker)) in bound.into_iter().zip(targets.iter().zip(workers).cycle()) {
        let target = Arc::clone(target);
        let closed = closed.clone();
        // A worker that has ended is noticed by the server.
        let _ = worker.send(OpenListener {
            bound,
            target,
            closed,
            expects_header,
        });
    }
    closed
}

/// Accepts connections in place of another process, once every service is known.
async fn take_over(
    predecessor: Predecessor,
    ports: &Ports,
    phase: &watch::Sender<ShutdownPhase>,
) -> Result<Continued, Error> {
    ports.discovered().await.map_err(|service| {
        Error::Replace(io::Error::other(format!(
            "no control node has responded to the query for service {service}"
        )))
    })?;
    phase.send_replace(ShutdownPhase::Serving);
    let instance = predecessor.take_over().await.unwrap_or_else(|error| {
        tracing::warn!(%error, "the replaced process has ended early");
        None
    });
    Ok(Continued { instance })
}

struct OpenInbound {
    port: u16,
    responder: Responder,
    closed: CancellationToken,
}

/// Serves the port in front of the local application, and responds to load probes.
async fn open_inbound(
    config: &Config,
    addresses: &Addresses,
    directory: &Directory,
    mesh: Option<Mesh>,
    bound: Vec<BoundSocket>,
    workers: &[mpsc::UnboundedSender<OpenListener>],
) -> Result<Option<OpenInbound>, Error> {
    let address = addresses.inbound.as_ref().and_then(ListenAddress::tcp);
    let (Some(inbound), Some(service), Some(address)) = (&config.inbound, &config.service, address)
    else {
        return Ok(None);
    };
    let mesh = match (
        mesh.filter(|_| inbound.mesh),
        directory.client(None).map_err(Error::Client)?,
    ) {
        (Some(mesh), Some(client)) => {
            mesh.intentions().await.map_err(Error::Mesh)?;
            Some((
                mesh,
                Plaintext::new(client.declarations(), &service.name, &inbound.expose).await,
            ))
        }
        _ => None,
    };
    if !inbound.mesh && inbound.send_proxy_protocol.is_none() && !address.ip().is_loopback() {
        tracing::warn!(
            %address,
            "callers of the inbound port look local to the application; if it trusts local \
             clients, set inbound.mesh, or let it read X-Forwarded-For or the PROXY protocol"
        );
    }
    let reporter = LoadReporter::new();
    let limiter = rate_limiter(directory, service).map_err(Error::Client)?;
    let locals = directory
        .application(service, inbound)
        .map_err(Error::Client)?;
    let target = |local| {
        ListenerTarget::Inbound(Inbound::new(
            local,
            reporter.clone(),
            inbound.requests_max,
            mesh.clone(),
            limiter.clone(),
        ))
    };
    let closed = open(
        bound,
        locals.into_iter().map(target),
        inbound.accept_proxy_protocol,
        workers,
    );
    let probed = SocketAddr::new(address.ip(), 0);
    let responder = Responder::bind(reporter, probed)
        .await
        .map_err(|source| Error::Listen {
            what: "load probes".to_owned(),
            address: probed.to_string(),
            source,
        })?;
    Ok(Some(OpenInbound {
        port: address.port(),
        responder,
        closed,
    }))
}

/// Applies all new settings that need no restart, or none of them.
fn reload(config: &mut Config, new: Config, ports: &mut Ports) {
    let restart = config.needs_restart(&new);
    let Timeouts {
        request_header,
        idle,
        discover,
        ..
    } = config.timeouts;
    let timeouts = Timeouts {
        request_header,
        idle,
        discover,
        ..new.timeouts
    };
    let next = Config {
        upstreams: new.upstreams,
        timeouts,
        ..config.clone()
    };
    // The new upstreams must also agree with the settings that stay until a restart.
    if let Err(error) = check(&next).and_then(|()| ports.reload(&next.upstreams, timeouts)) {
        let cause = std::error::Error::source(&error).map(tracing::field::display);
        tracing::error!(
            %error,
            cause,
            "could not apply the new settings; keeping the earlier ones"
        );
        return;
    }
    if restart.is_empty() {
        tracing::info!("new settings applied");
    } else {
        tracing::warn!(
            settings = restart.join(", "),
            "new settings applied, except those that need a restart"
        );
    }
    *config = next;
}

/// Closes services that were opened on the shared port and are unused.
async fn close_unused(directory: Arc<Directory>, worker: Option<Arc<Worker>>, idle: Duration) {
    let Some(worker) = worker else { return };
    let mut interval = tokio::time::interval(Duration::from_secs(15));
    interval.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
    loop {
        interval.tick().await;
        directory.close_unused(
            worker.ticks.load(std::sync::atomic::Ordering::Relaxed),
            idle.as_secs(),
        );
    }
}

/// Converts the settings to those of the SDK.
fn client_builder(config: &Config) -> ClientBuilder {
    let control = &config.control;
    let ejection = &config.ejection;
    let mut builder = ClientBuilder::default()
        .watch_thread(false)
        .servers(control.servers.iter())
        .ejection(Ejection {
            failures_max: ejection.failures_max,
            pause_base: ejection.pause,
            pause_max: ejection.pause_max,
            share_max: ejection.share_max,
            outliers: ejection.outliers.then(|| Outliers {
                pause_base: ejection.pause.saturating_mul(5).min(ejection.pause_max),
                pause_max: ejection.pause_max,
                ..Outliers::default()
            }),
        });
    if let Some(token) = &control.token {
        builder = builder.token(token);
    }
    if let Some(path) = &control.token_file {
        builder = builder.token_file(path);
    }
    if let Some(service) = &config.service {
        builder = builder.caller(&service.name);
    }
    // Consul's environment variables supply the token and TLS, unless the settings do.
    builder = builder.or_env();
    if let Some((method, file)) = &control.login {
        builder = builder.login(method, file);
    }
    if let Some(datacenter) = &control.datacenter {
        builder = builder.datacenter(datacenter);
    }
    if let Some(directory) = &control.cache_dir {
        builder = builder.cache_dir(directory);
    }
    let scope = config
        .service
        .as_ref()
        .and_then(|service| Some((service, service.node.as_ref()?)));
    if let Some((service, node)) = scope {
        let address = service.node_address.as_ref().or(service.address.as_ref());
        builder = builder.node(node, address.map_or("127.0.0.1", String::as_str));
    }
    builder
}
