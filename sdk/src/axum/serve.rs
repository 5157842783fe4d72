//! Runs a server from its bound listener to its last call: start, register, wait, leave.

use std::future::{Future, ready};
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::Duration;

use axum::Router;
use axum::extract::Request;
use tokio::net::TcpListener;
use tokio::task::JoinHandle;
use tokio_util::sync::{CancellationToken, DropGuard};

use super::accept::{PlainListener, plain};
use super::connections;
use super::draining::Draining;
use super::handling::Handling;
#[cfg(feature = "tls")]
use super::mesh::{MeshListener, enforce};
use super::observe::Observer;
use super::probes::Probes;
use super::unsent::Unsent;
use super::upgrades::Upgrades;
use crate::call::ServedLog;
use crate::client::Client;
use crate::error::{Cause, Error};
use crate::load::{LoadReporter, Responder};
use crate::registration::{
    Drain, DrainGate, Drained, InFlight, Patience, Registered, Service, time_to_end_streams,
};
use crate::tower::FlightLayer;

/// How long a drain waits for connections without a request.
const LINGER: Duration = Duration::from_secs(1);

/// Describes a server. Nothing runs before it is registered and started. Besides the router it
/// responds to the load probes of callers, on a free UDP port of the same address, and reports its
/// load with each response: see [`crate::server::load`]. It enforces the [rate limits](crate::server::rate_limit)
/// of its service, and reports the calls that their callers do not report, for `callboard top`.
///
/// Handlers can extract `ConnectInfo<SocketAddr>` and the extension [`Draining`]. Their calls inherit
/// the deadline and the trace context of the request: see [`InboundLayer`](crate::call::InboundLayer).
///
/// ```no_run
/// use axum::Router;
/// use axum::routing::get;
/// use callboard::axum::serve;
/// use callboard::{Client, Service};
///
/// # async fn example() -> Result<(), Box<dyn std::error::Error>> {
/// let client = Client::from_env()?;
/// let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await?;
/// let router = Router::new().route("/hello", get(|| async { "hello" }));
/// let drained = serve(listener, router)
///     .register(&client, Service::new("greeter"))
///     .run_until_drained(callboard::signal::shutdown())
///     .await?;
/// client.shutdown().await;
/// assert!(drained.finished && drained.deregistered);
/// # Ok(())
/// # }
/// ```
pub fn serve(listener: TcpListener, router: Router) -> Serve {
    let upgrades = Upgrades::default();
    let of_server = upgrades.clone();
    let run = |acceptor, router, stop| run_axum(acceptor, router, stop, of_server);

    let serve = Serve {
        upgrades: Some(upgrades),
        ..Serve::new(listener, router, run)
    };
    serve.probes("/live", "/ready")
}

/// Serves the router until `stop` is cancelled and the last connection has ended.
async fn run_axum(
    acceptor: Acceptor,
    router: Router,
    stop: CancellationToken,
    upgrades: Upgrades,
) -> Result<(), Cause> {
    // Otherwise each request would build its route anew.
    let router = router.with_state(());
    match acceptor {
        Acceptor::Plain(listener) => {
            let listener = upgrades.follow(listener);
            connections::serve(listener, |_, address| address, router, stop).await;
        }
        #[cfg(feature = "tls")]
        Acceptor::Mesh(listener) => {
            // Wrapped around the router, because `Router::layer` would run after the routing,
            // which has to see the normalized path.
            let service = tower::service_fn(move |request| enforce(request, router.clone()));
            let listener = upgrades.follow(listener);
            connections::serve(listener, |io, _| io.stream.peer.clone(), service, stop).await;
        }
    }
    Ok(())
}

/// The source of a server's connections.
pub(crate) enum Acceptor {
    Plain(PlainListener),
    #[cfg(feature = "tls")]
    Mesh(MeshListener),
}

/// Starts the task of axum's or tonic's server.
type Spawn = Box<
    dyn FnOnce(Acceptor, Router, CancellationToken) -> JoinHandle<Result<(), Cause>> + Send + Sync,
>;

/// A listener, a router and the drain settings.
#[must_use = "nothing is served before it is registered and started"]
pub struct Serve {
    listener: TcpListener,
    router: Router,
    probes: Option<(String, String)>,
    drain: Drain,
    spawn: Spawn,
    /// See [`Handling::adapt`].
    adapt: fn(&mut Request),
    upgrades: Option<Upgrades>,
    protocol: Option<&'static str>,
    #[cfg(feature = "tls")]
    exposed: Vec<String>,
    #[cfg(feature = "tls")]
    is_mesh: bool,
}

impl std::fmt::Debug for Serve {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Serve")
            .field("listener", &self.listener)
            .field("drain", &self.drain)
            .finish_non_exhaustive()
    }
}

impl Serve {
    /// `run` accepts connections until the token is cancelled, and returns when the last one has
    /// ended.
    pub(crate) fn new<F: Future<Output = Result<(), Cause>> + Send + 'static>(
        listener: TcpListener,
        router: Router,
        run: impl FnOnce(Acceptor, Router, CancellationToken) -> F + Send + Sync + 'static,
    ) -> Self {
        let spawn = Box::new(|acceptor, router, stop| tokio::spawn(run(acceptor, router, stop)));
        Self {
            listener,
            router,
            probes: None,
            drain: Drain::default(),
            spawn,
            adapt: |_| {},
            upgrades: None,
            protocol: None,
            #[cfg(feature = "tls")]
            exposed: Vec::new(),
            #[cfg(feature = "tls")]
            is_mesh: false,
        }
    }

    /// Tells callers the protocol, by the metadata of the instance.
    #[cfg(feature = "tonic")]
    pub(crate) fn declaring(self, protocol: &'static str) -> Self {
        Self {
            protocol: Some(protocol),
            ..self
        }
    }

    /// Changes each request before the steps of the server see it.
    #[cfg(feature = "tonic")]
    pub(crate) fn adapting(self, adapt: fn(&mut Request)) -> Self {
        Self { adapt, ..self }
    }

    /// Serves only other services of the [mesh](crate::mesh), with mutual TLS and as far as
    /// intentions allow them. Handlers find the [`Caller`](crate::mesh::Caller) in the
    /// extensions of a request.
    ///
    /// Requests without a certificate have no `Caller`. They are served for [exposed](Self::expose)
    /// paths, and while the `service-defaults` of the service have `MutualTLSMode =
    /// "permissive"`.
    #[cfg(feature = "tls")]
    pub fn mesh(mut self) -> Self {
        self.is_mesh = true;
        self
    }

    /// With [`Self::mesh`]: also serves GET and HEAD of exactly this path in plaintext, for probes
    /// and metrics.
    #[cfg(feature = "tls")]
    pub fn expose(mut self, path: impl Into<String>) -> Self {
        self.exposed.push(path.into());
        self
    }

    /// Sets how the instance leaves.
    pub fn drain(mut self, drain: Drain) -> Self {
        self.drain = drain;
        self
    }

    /// Sets the paths of the liveness and readiness probes: by default `/live` and `/ready` with
    /// axum, and none with tonic. Where the router has a route for GET at such a path, that route
    /// responds, and knows nothing of the registration or of a drain.
    pub fn probes(mut self, live: &str, ready: &str) -> Self {
        self.probes = Some((live.to_owned(), ready.to_owned()));
        self
    }

    /// Serves only the router.
    pub fn without_probes(mut self) -> Self {
        self.probes = None;
        self
    }

    /// Returns the log of the served calls. Checks, probes and exposed paths are no calls.
    fn served_log(&self, client: &Client, service: &Service) -> Arc<ServedLog> {
        let checked: Vec<_> = service.checked_urls().collect();
        let mut paths: Vec<_> = checked.iter().map(http::Uri::path).collect();
        if let Some((live, ready)) = &self.probes {
            paths.extend([live.as_str(), ready.as_str()]);
        }
        #[cfg(feature = "tls")]
        paths.extend(self.exposed.iter().map(String::as_str));
        client.served_log(service.name(), paths)
    }

    /// Sets the service to register. Port and address are those of the listener, and the ID is
    /// `NAME-PORT`, unless the service sets them: see [`Service::bound`].
    pub fn register(self, client: &Client, service: Service) -> Registering {
        Registering {
            serve: self,
            client: client.clone(),
            service,
        }
    }
}

/// A server with the service that it will register.
#[derive(Debug)]
#[must_use = "nothing is served before it is started"]
pub struct Registering {
    serve: Serve,
    client: Client,
    service: Service,
}

impl Registering {
    /// Starts to serve and then registers, so that callers reach the instance as soon as they find
    /// it. While the registry is away, it returns after 30 s, and the registration goes on in the
    /// background: see [`Registered::state`].
    ///
    /// # Errors
    /// [`Error::Status`] when the registry refuses the instance (4xx), [`Error::Config`] for a
    /// setting that cannot be used, and [`Error::NotRegistered`] only if [`Service::patience`] is
    /// set. In the mesh, also as [`Client::mesh`]. The server is stopped then.
    pub async fn start(self) -> Result<Serving, Error> {
        let Launched {
            server,
            client,
            service,
        } = self.launch().await?;
        let give_way = tokio::time::sleep(Patience::DEFAULT_WAIT);
        let registered = register_server(&client, service, give_way).await?;
        Ok(server.with_registration(registered))
    }

    /// Serves and registers, waits for `signal`, and leaves without losing a call. While the
    /// registry is away, it serves, and goes on trying to register.
    ///
    /// # Errors
    /// As [`Self::start`], also if the refusal follows an outage. A signal before the
    /// registration is confirmed is not an error: the server finishes its requests, and the
    /// instance is deregistered.
    pub async fn run_until_drained<S: Future>(self, signal: S) -> Result<Drained, Error> {
        let Launched {
            server,
            client,
            service,
        } = self.launch().await?;

        let mut signal = std::pin::pin!(signal);
        let registered = tokio::select! {
            registered = register_server(&client, service, std::future::pending()) => registered?,
            _ = &mut signal => {
                server.probes.flight.leave();
                let grace = server.drain.grace;
                let upgrades = server.upgrades.clone();
                let finished = tokio::time::timeout(grace, server.finish_in_time(ready(false))).await.is_ok();
                return Ok(with_upgrades(Drained { finished, deregistered: false }, &upgrades));
            }
        };

        let serving = server.with_registration(registered);
        signal.await;
        Ok(serving.drain().await)
    }

    /// Starts the server, but does not register it yet. The result has the service to register,
    /// completed with what callers need to reach the server: its address, its protocol, whether it
    /// needs mutual TLS, and its UDP port for load probes.
    async fn launch(self) -> Result<Launched, Error> {
        let Self {
            serve,
            client,
            mut service,
        } = self;
        let address = serve.listener.local_addr().map_err(|error| Error::Config {
            setting: "listener",
            reason: format!("no local address: {error}"),
        })?;

        let served = serve.served_log(&client, &service);
        let observer = Arc::new(Observer::new(Arc::clone(&served)));

        let acceptor = match plain(serve.listener) {
            #[cfg(feature = "tls")]
            listener if serve.is_mesh => {
                service = service.connect_native();
                let name = service.name();
                let mesh = mesh_listener(listener, &client, name, &serve.exposed, &observer);
                Acceptor::Mesh(mesh.await?)
            }
            listener => Acceptor::Plain(listener),
        };
        if let Some(protocol) = serve.protocol {
            service = service.default_meta("protocol", protocol);
        }

        // Callers ask for the load of an instance with UDP probes. If the service already names a
        // port for them, the application responds there itself.
        let reporter = LoadReporter::new();
        let mut responder = None;
        if !service.is_probed() {
            responder = respond_to_load_probes(reporter.clone(), address).await;
            service = service.probed_on(responder.as_ref().map_or(0, Responder::port));
        }

        let in_flight = InFlight::default();
        let unsent = Unsent::default();
        let flight = FlightLayer::new(in_flight.clone());
        let stop = CancellationToken::new();
        let draining = stop.child_token();
        let overdue = CancellationToken::new();
        let gate = DrainGate::default();
        let handling = Handling {
            adapt: serve.adapt,
            observer,
            limiter: client.rate_limiter(&service)?,
            reporter,
            flight: flight.clone(),
            unsent: unsent.clone(),
            upgrades: serve.upgrades.clone(),
            draining: Draining::new(&draining),
            gate: gate.clone(),
            overdue: overdue.clone(),
        };
        let mut router = handling.wrap(serve.router);

        // The liveness and readiness routes are added afterwards, so their requests are neither
        // counted nor refused. The mesh can still refuse them.
        let probes = Probes {
            flight,
            registration: Arc::default(),
        };
        if let Some((live, ready)) = serve.probes {
            router = probes.clone().add(router, &live, &ready).await;
        }

        let task = (serve.spawn)(acceptor, router, stop.clone());
        let server = Server {
            address,
            in_flight: in_flight.clone(),
            unsent,
            upgrades: serve.upgrades.unwrap_or_default(),
            probes,
            served,
            drain: serve.drain,
            draining,
            gate,
            stop: stop.drop_guard(),
            overdue,
            task,
            _responder: responder,
        };
        Ok(Launched {
            server,
            client,
            service: service.bound(address).in_flight(in_flight),
        })
    }
}

/// Registers a running server, and waits for the registry's decision until `give_way` completes.
///
/// An outage is no error: callers that knew the instance before a restart are calling it already.
async fn register_server(
    client: &Client,
    service: Service,
    give_way: impl Future<Output = ()>,
) -> Result<Registered, Error> {
    if service.patience != Patience::Default {
        return client.register(service).await;
    }

    let registered = client.register(service.in_background()).await?;
    tokio::select! {
        decision = registered.confirmed() => decision?,
        () = give_way => {}
    }
    Ok(registered)
}

/// Obtains the identity of a service, and returns a listener that authenticates its callers.
#[cfg(feature = "tls")]
async fn mesh_listener(
    listener: PlainListener,
    client: &Client,
    service: &str,
    exposed: &[String],
    observer: &Arc<Observer>,
) -> Result<MeshListener, Error> {
    let mesh = client.mesh(service).await?;
    // Without the intentions, the server would refuse every request.
    mesh.intentions().await?;

    let plaintext = crate::mesh::Plaintext::new(client.declarations(), service, exposed).await;
    Ok(MeshListener::new(
        listener,
        mesh,
        plaintext,
        Arc::clone(observer),
    ))
}

/// Responds to load probes on a free UDP port of the server's IP address. Returns none if no port
/// can be opened; callers then know the load from the responses alone.
async fn respond_to_load_probes(reporter: LoadReporter, server: SocketAddr) -> Option<Responder> {
    match Responder::bind(reporter, (server.ip(), 0)).await {
        Ok(responder) => Some(responder),
        Err(error) => {
            tracing::warn!(
                %error,
                "could not open a port for load probes; serving without them"
            );
            None
        }
    }
}

/// A running server, with the service that is to be registered for it.
struct Launched {
    server: Server,
    client: Client,
    service: Service,
}

/// A running server without a registration. It stops accepting when it is dropped.
struct Server {
    address: SocketAddr,
    in_flight: InFlight,
    unsent: Unsent,
    upgrades: Upgrades,
    probes: Probes,
    served: Arc<ServedLog>,
    drain: Drain,
    /// Ends the streams that are quiet, and tells the handlers.
    draining: CancellationToken,
    gate: DrainGate,
    stop: DropGuard,
    /// Ends the streams that are still busy.
    overdue: CancellationToken,
    task: JoinHandle<Result<(), Cause>>,
    _responder: Option<Responder>,
}

impl Server {
    fn with_registration(self, registered: Registered) -> Serving {
        self.probes
            .registration
            .get_or_init(|| registered.subscribe());
        self.served.registered_as(&registered);
        Serving {
            server: self,
            registered,
        }
    }

    /// As [`Self::finish`], but ends the remaining subscriptions shortly before the grace period does.
    async fn finish_in_time(self, is_last: impl Future<Output = bool>) {
        let grace = self.drain.grace;
        let patience = grace.saturating_sub(time_to_end_streams(grace));
        let overdue = self.overdue.clone();

        let mut finishing = std::pin::pin!(self.finish(is_last));
        if tokio::time::timeout(patience, &mut finishing)
            .await
            .is_err()
        {
            overdue.cancel();
            finishing.await;
        }
    }

    /// Stops accepting, and returns when the last response has been sent. A silent connection does
    /// not delay that. The last instance of a service accepts for as long as it has to wait anyway.
    async fn finish(self, is_last: impl Future<Output = bool>) {
        let began = tokio::time::Instant::now();
        if is_last.await {
            self.serve_on(self.drain.grace.saturating_sub(began.elapsed()))
                .await;
        }
        drop(self.stop);

        // The server's task ends only with its last connection, which a client may keep open.
        let is_idle = || self.in_flight.count() == 0 && self.unsent.is_empty();
        let stays_idle = async {
            loop {
                let was_idle = is_idle();
                tokio::time::sleep(LINGER).await;
                if was_idle && is_idle() {
                    return;
                }
            }
        };
        tokio::select! {
            ended = self.task => if let Ok(Err(error)) = ended {
                tracing::warn!(
                    error = &*error as &dyn std::error::Error,
                    "server ended with an error"
                );
            },
            () = stays_idle => {}
        }

        // The application may count other work too: see `Serving::in_flight`.
        self.in_flight.idle().await;
        self.upgrades.closed_or_quiet().await;
    }

    async fn serve_on(&self, time: Duration) {
        self.draining.cancel();

        let has_busy_upgrades = AtomicBool::new(true);
        let watching_upgrades = async {
            self.upgrades.closed_or_quiet().await;
            has_busy_upgrades.store(false, Relaxed);
            std::future::pending::<()>().await;
        };
        let in_flight = || {
            let requests = (self.in_flight.count()).max(usize::from(!self.unsent.is_empty()));
            requests + usize::from(has_busy_upgrades.load(Relaxed))
        };

        tokio::select! {
            () = self.gate.serve_on(time, &in_flight) => {}
            () = watching_upgrades => {}
        }
    }
}

/// A running server with its registration. If it is dropped instead of drained, it stops accepting
/// and deregisters in the background.
#[must_use = "dropping it ends the server"]
pub struct Serving {
    server: Server,
    registered: Registered,
}

impl Serving {
    /// Returns the bound address.
    #[must_use]
    pub fn address(&self) -> SocketAddr {
        self.server.address
    }

    /// Returns the registration, for instance to set the status.
    pub fn registered(&self) -> &Registered {
        &self.registered
    }

    /// Returns the counter of requests in flight. Other work for which a drain should wait can be
    /// counted with it.
    #[must_use]
    pub fn in_flight(&self) -> InFlight {
        self.server.in_flight.clone()
    }

    /// Drains the server: makes the instance critical while it still serves, stops accepting,
    /// finishes and deregisters. A gRPC stream that has sent nothing for 3 s ends with
    /// `UNAVAILABLE`, and such a stream of server-sent events ends too. Connections that last longer
    /// than the grace time continue in the background until the process ends.
    ///
    /// Only the application can close a WebSocket: see [`Draining`]. The drain waits for those that
    /// carry data, and is not `finished` while any is open.
    pub async fn drain(self) -> Drained {
        let Self { server, registered } = self;
        server.probes.flight.leave();
        let drain = server.drain;
        let upgrades = server.upgrades.clone();
        let finishing = server.finish_in_time(registered.is_last());
        let drained = registered.drain_with(drain, finishing).await;
        with_upgrades(drained, &upgrades)
    }
}

/// Corrects the result of a drain that has left upgraded connections open.
fn with_upgrades(drained: Drained, upgrades: &Upgrades) -> Drained {
    let open = upgrades.count();
    if open > 0 {
        tracing::warn!(
            open,
            hint = "let their handlers close them at `callboard::axum::Draining::begun`",
            "WebSockets or other upgraded connections are still open after the drain"
        );
    }
    Drained {
        finished: drained.finished && open == 0,
        ..drained
    }
}

impl std::fmt::Debug for Serving {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Serving")
            .field("address", &self.server.address)
            .field("in_flight", &self.server.in_flight.count())
            .field("registered", &self.registered)
            .finish_non_exhaustive()
    }
}
