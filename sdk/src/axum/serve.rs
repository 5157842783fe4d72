//! Runs a server from its bound listener to its last call: start, register, wait, leave.

use std::future::Future;
use std::net::SocketAddr;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use axum::Router;
use tokio::net::TcpListener;
use tokio::task::JoinHandle;
use tokio_util::sync::{CancellationToken, DropGuard};

use super::accept::{PlainListener, plain};
#[cfg(feature = "tls")]
use super::mesh::{MeshListener, Peer, enforce};
use super::probes::Probes;
use super::unsent::Unsent;
use crate::call::InboundLayer;
use crate::client::Client;
use crate::error::{Cause, Error};
use crate::load::{LoadReporter, ReportLoadLayer, Responder};
use crate::rate_limit::RateLimitLayer;
use crate::registration::{Drain, Drained, InFlight, Registered, Service};
use crate::tower::FlightLayer;

/// How long a drain waits for connections without a request.
const LINGER: Duration = Duration::from_secs(1);

/// Describes a server. Nothing runs before it is registered and started. Besides the router it
/// responds to the load probes of callers, on a free UDP port of the same address, and reports its
/// load with each response: see [`crate::load`]. It enforces the [rate limits](crate::rate_limit)
/// of its service.
///
/// Handlers can extract `ConnectInfo<SocketAddr>`. Their calls inherit the deadline and the trace
/// context of the request: see [`InboundLayer`].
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
    let serve = Serve::new(listener, router, |acceptor, router, stop| async move {
        match acceptor {
            Acceptor::Plain(listener) => {
                let server = axum::serve(
                    listener,
                    router.into_make_service_with_connect_info::<SocketAddr>(),
                );
                Ok(server
                    .with_graceful_shutdown(stop.cancelled_owned())
                    .await?)
            }
            #[cfg(feature = "tls")]
            Acceptor::Mesh(listener) => {
                use axum::ServiceExt as _;
                let service = tower_layer::Layer::layer(
                    &axum::middleware::from_fn(enforce),
                    router.with_state(()),
                );
                let server = axum::serve(
                    listener,
                    service.into_make_service_with_connect_info::<Peer>(),
                );
                Ok(server
                    .with_graceful_shutdown(stop.cancelled_owned())
                    .await?)
            }
        }
    });
    serve.probes("/live", "/ready")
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
    /// axum, and none with tonic. The router must not have them already, or the start panics as
    /// axum does.
    pub fn probes(mut self, live: &str, ready: &str) -> Self {
        self.probes = Some((live.to_owned(), ready.to_owned()));
        self
    }

    /// Serves only the router.
    pub fn without_probes(mut self) -> Self {
        self.probes = None;
        self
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
    /// it.
    ///
    /// # Errors
    /// As [`Client::register`], and [`Error::Config`] when the listener has no address. The server
    /// is stopped then.
    pub async fn start(self) -> Result<Serving, Error> {
        let (server, client, service) = self.launch().await?;
        let registered = client.register(service).await?;
        Ok(server.with_registration(registered))
    }

    /// Serves and registers, waits for `signal`, and leaves without losing a call.
    ///
    /// # Errors
    /// As [`Self::start`]. A signal before the registration is confirmed is not an error: the
    /// server finishes its requests, and the instance is deregistered.
    pub async fn run_until_drained<S: Future>(self, signal: S) -> Result<Drained, Error> {
        let (server, client, service) = self.launch().await?;
        let mut signal = std::pin::pin!(signal);
        let registered = tokio::select! {
            registered = client.register(service) => registered?,
            _ = &mut signal => {
                server.probes.flight.leave();
                let grace = server.drain.grace;
                let finished = tokio::time::timeout(grace, server.finish()).await.is_ok();
                return Ok(Drained { finished, deregistered: false });
            }
        };
        let serving = server.with_registration(registered);
        signal.await;
        Ok(serving.drain().await)
    }

    async fn launch(self) -> Result<(Server, Client, Service), Error> {
        let Self {
            serve:
                Serve {
                    listener,
                    router,
                    probes: paths,
                    drain,
                    spawn,
                    ..
                },
            client,
            mut service,
        } = self;
        let address = listener.local_addr().map_err(|error| Error::Config {
            setting: "listener",
            reason: format!("no local address: {error}"),
        })?;
        let acceptor = match plain(listener) {
            #[cfg(feature = "tls")]
            listener if self.serve.is_mesh => {
                let mesh = client.mesh(service.name()).await?;
                mesh.intentions().await?;
                service = service.connect_native();
                let plaintext = crate::mesh::Plaintext::new(
                    client.declarations(),
                    service.name(),
                    &self.serve.exposed,
                );
                Acceptor::Mesh(MeshListener::new(listener, mesh, plaintext.await))
            }
            listener => Acceptor::Plain(listener),
        };
        if let Some(protocol) = self.serve.protocol {
            service = service.default_meta("protocol", protocol);
        }
        let in_flight = InFlight::default();
        let unsent = Unsent::default();
        let probes = Probes {
            flight: FlightLayer::new(in_flight.clone()),
            standing: Arc::default(),
        };
        let reporter = LoadReporter::new();
        let mut responder = None;
        // An application that advertises a port responds to the load probes itself.
        if !service.is_probed() {
            match Responder::bind(reporter.clone(), (address.ip(), 0)).await {
                Ok(bound) => (service, responder) = (service.probed_on(bound.port()), Some(bound)),
                // Callers then know the load from the responses alone.
                Err(error) => {
                    tracing::warn!(
                        %error,
                        "could not open a port for load probes; serving without them"
                    )
                }
            }
        }
        let mut router = router
            .layer(axum::middleware::map_response_with_state(
                unsent.clone(),
                Unsent::count,
            ))
            .layer(probes.flight.clone())
            .layer(InboundLayer::new())
            .layer(ReportLoadLayer::new(reporter))
            .layer(RateLimitLayer::new(client.rate_limiter(&service)?));
        if let Some((live, ready)) = paths {
            router = probes.clone().add(router, &live, &ready);
        }
        let stop = CancellationToken::new();
        let task = spawn(acceptor, router, stop.clone());
        let stop = stop.drop_guard();
        Ok((
            Server {
                address,
                in_flight: in_flight.clone(),
                unsent,
                probes,
                drain,
                stop,
                task,
                _responder: responder,
            },
            client,
            service.bound(address).in_flight(in_flight),
        ))
    }
}

/// A running server without a registration. It stops accepting when it is dropped.
struct Server {
    address: SocketAddr,
    in_flight: InFlight,
    unsent: Unsent,
    probes: Probes,
    drain: Drain,
    stop: DropGuard,
    task: JoinHandle<Result<(), Cause>>,
    _responder: Option<Responder>,
}

impl Server {
    fn with_registration(self, registered: Registered) -> Serving {
        let standing: &OnceLock<_> = &self.probes.standing;
        standing.get_or_init(|| registered.subscribe());
        Serving {
            server: self,
            registered,
        }
    }

    /// Stops accepting, and returns when the last response has been sent. A silent connection does
    /// not delay that.
    async fn finish(self) {
        drop(self.stop);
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
        self.in_flight.idle().await;
    }
}

/// A running and registered server. If it is dropped instead of drained, it stops accepting and
/// deregisters in the background.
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
    /// finishes and deregisters. Connections that last longer than the grace time continue in
    /// the background until the process ends.
    pub async fn drain(self) -> Drained {
        let Self { server, registered } = self;
        server.probes.flight.leave();
        let drain = server.drain;
        registered.drain_with(drain, server.finish()).await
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
