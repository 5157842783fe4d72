//! Opens the ports that no reload changes: the shared outbound port and the inbound ports.
//!
//! Each gets a target for every worker. Called by `start`.

use std::net::SocketAddr;
use std::sync::Arc;

use callboard::balance::Balancer;
use callboard::internal::ClientExt as _;
use callboard::internal::mesh::Plaintext;
use callboard::mesh::Mesh;
use callboard::server::load::{LoadReporter, Responder};
use callboard::server::rate_limit::RateLimiter;
use tokio::sync::mpsc::UnboundedSender;
use tokio_util::sync::CancellationToken;

use super::addresses::Addresses;
use crate::config::{Config, InboundConfig, ListenAddress, Protocol, ServiceConfig};
use crate::error::Error;
use crate::listeners::accept::{Dispatch, OpenListener};
use crate::listeners::auto_port::AutoPort;
use crate::ports::bind::{bind, bind_for_any_address};
use crate::ports::inherited::Inherited;
use crate::ports::socket::BoundSocket;
use crate::registration::{ApplicationAddress, InboundPort, InboundPorts};
use crate::routing::inbound::{Inbound, rate_limiter};
use crate::routing::listener_target::ListenerTarget;
use crate::routing::outbound::Outbound;
use crate::upstreams::directory::{Directory, PerWorker, application_endpoint};

/// An inbound port that is bound, and not served yet.
pub(super) struct BoundInbound {
    config: InboundConfig,
    pub(super) address: SocketAddr,
    /// The name of its sockets, for messages and for a process that takes them.
    pub(super) name: String,
    pub(super) sockets: Vec<BoundSocket>,
    /// Those of a replaced process at the registered address.
    registered: Vec<BoundSocket>,
}

impl BoundInbound {
    /// Binds the inbound ports of the settings, the default one first.
    pub(super) fn all(config: &Config, inherited: &mut Inherited) -> Result<Vec<Self>, Error> {
        let ports = config
            .inbound
            .iter()
            .cloned()
            .chain(config.further_inbounds());
        ports
            .map(|port| BoundInbound::bind(port, config.threads, inherited))
            .collect()
    }

    fn bind(
        config: InboundConfig,
        workers: usize,
        inherited: &mut Inherited,
    ) -> Result<Self, Error> {
        let name = config.label("inbound");
        let mut registered = Vec::new();
        let (address, sockets) = if let Some(given) = config.listen.given() {
            bind(&name, &given.into(), workers, inherited)?
        } else {
            registered = inherited.take_named(&AutoPort::socket_name(&config));
            bind_for_any_address(&name, workers, inherited)?
        };

        // The service manager may pass a socket of any kind under this name.
        let Some(address) = address.tcp() else {
            return Err(Error::usage(format!(
                "{name} must be an address with a port, not {address}"
            )));
        };
        Ok(BoundInbound {
            config,
            address,
            name,
            sockets,
            registered,
        })
    }
}

/// The inbound ports while they are served.
pub(super) struct OpenInbound {
    pub(super) ports: InboundPorts,
    /// Responds to load probes, unless `ports.default.auto` does.
    _responder: Option<Responder>,
    /// Cancelling it closes the ports.
    pub(super) close_signal: CancellationToken,
}

/// Serves the shared outbound port, if the settings have one.
pub(super) fn open_outbound(
    config: &Config,
    addresses: &Addresses,
    directory: &Arc<Directory>,
    bound: Vec<BoundSocket>,
    workers: &[UnboundedSender<OpenListener>],
) {
    let Some(outbound) = &config.outbound else {
        return;
    };

    let address = addresses.outbound.as_ref().and_then(ListenAddress::tcp);
    let port = address.map(|address| address.port());
    let targets = (0..config.threads).map(|worker| {
        let part = Outbound::new(Arc::clone(directory), outbound, port, worker);
        ListenerTarget::Outbound(Arc::new(part))
    });
    let expects_proxy_header = false;
    distribute(bound, targets, expects_proxy_header, workers);
}

/// Starts to serve the inbound ports, through which callers reach the local application, and a UDP
/// port on which they can probe its load. Returns `None` if no inbound port is configured.
///
/// The sockets of the `bound` ports are sent to the `workers`. `mesh` is the sidecar's identity for
/// mutual TLS, if it has one.
pub(super) async fn open_inbound(
    config: &Config,
    addresses: &Addresses,
    directory: &Directory,
    mesh: Option<Mesh>,
    bound: Vec<BoundInbound>,
    workers: &[UnboundedSender<OpenListener>],
) -> Result<Option<OpenInbound>, Error> {
    let mut bound = bound.into_iter();
    let (Some(service), Some(default)) = (&config.service, bound.next()) else {
        return Ok(None);
    };

    let shared = SharedByPorts {
        service,
        directory,
        workers,
        // The sidecar may have its identity only for outgoing calls. Callers need a certificate only
        // if `inbound.mesh` is set.
        mesh: mesh.filter(|_| default.config.mesh),
        reporter: LoadReporter::new(),
        limiter: rate_limiter(directory, service).map_err(Error::Client)?,
        close_signal: CancellationToken::new(),
    };

    // Any port will do, because callers find it in the registration.
    let probe_address = SocketAddr::new(default.address.ip(), 0);
    let responder = Responder::bind(shared.reporter.clone(), probe_address)
        .await
        .map_err(|source| Error::Listen {
            what: "load probes".to_owned(),
            address: probe_address.to_string(),
            source,
        })?;
    let probes = responder.port();
    let mut responder = Some(responder);

    let port = addresses.application_port.unwrap_or(service.port);
    let application = ApplicationAddress::new(config, port);
    let per_worker = shared.open_application(&default, application.current())?;
    let balancer = per_worker[0].shared.connector.balancer().clone();
    let application = Arc::new(application.followed_by(redirect(balancer, service.clone())));
    let served = per_worker[0].shared.served().cloned();
    let default = shared.serve(default, per_worker, &mut responder).await?;

    let mut further = Vec::new();
    for port in bound {
        let application = port.config.application.as_ref();
        let application = application.expect("a further port has its address");
        let per_worker = shared.open_application(&port, application)?;
        further.push(shared.serve(port, per_worker, &mut None).await?);
    }

    Ok(Some(OpenInbound {
        ports: InboundPorts {
            default,
            further,
            application,
            probes,
            served,
        },
        _responder: responder,
        close_signal: shared.close_signal,
    }))
}

/// What all inbound ports and their workers have in common. The load and the rate limits are those
/// of the application, at whichever port.
struct SharedByPorts<'a> {
    service: &'a ServiceConfig,
    directory: &'a Directory,
    workers: &'a [UnboundedSender<OpenListener>],
    mesh: Option<Mesh>,
    reporter: LoadReporter,
    limiter: Option<RateLimiter>,
    close_signal: CancellationToken,
}

impl SharedByPorts<'_> {
    fn open_application(
        &self,
        port: &BoundInbound,
        application: &ListenAddress,
    ) -> Result<PerWorker, Error> {
        self.directory
            .open_application(self.service, &port.config, application)
            .map_err(Error::Client)
    }

    /// Gives a port to the workers. One that follows the registered address takes the `responder`
    /// along.
    async fn serve(
        &self,
        port: BoundInbound,
        application: PerWorker,
        responder: &mut Option<Responder>,
    ) -> Result<InboundPort, Error> {
        let BoundInbound {
            config, address, ..
        } = port;
        let mutual_tls = self.mutual_tls(&config).await?;
        log_if_callers_look_local(&config, address);

        let targets = application.into_iter().map(|application| {
            ListenerTarget::Inbound(Inbound::new(
                application,
                self.reporter.clone(),
                &config,
                mutual_tls.clone(),
                self.limiter.clone(),
            ))
        });
        let dispatch = Dispatch::new(targets, config.accept_proxy_protocol, self.workers);
        dispatch.send(port.sockets, &self.close_signal);

        let auto = if config.listen.given().is_some() {
            None
        } else {
            let mut auto = AutoPort::new(&config, address, dispatch, self.close_signal.clone());
            if let Some(responder) = responder.take() {
                auto = auto.with_probes(self.reporter.clone(), responder);
            }
            auto.serve(port.registered).await.map_err(Error::Replace)?;
            Some(Arc::new(auto))
        };
        Ok(InboundPort {
            config,
            address,
            auto,
        })
    }

    /// Returns the identity, with the exceptions for callers without a certificate: permissive mode
    /// and exposed paths.
    async fn mutual_tls(&self, port: &InboundConfig) -> Result<Option<(Mesh, Plaintext)>, Error> {
        // The identity was obtained through this client, so there is one whenever there is a mesh.
        let client = self.directory.local_client().map_err(Error::Client)?;
        let (Some(mesh), Some(client)) = (&self.mesh, client) else {
            return Ok(None);
        };

        let name = &self.service.name;
        let plaintext = Plaintext::new(client.declarations(), name, &port.expose).await;
        Ok(Some((mesh.clone(), plaintext)))
    }
}

/// Every connection to the application comes from the sidecar, so a rule that trusts local clients
/// admits remote callers too.
fn log_if_callers_look_local(inbound: &InboundConfig, address: SocketAddr) {
    let stays_local = match inbound.listen.given() {
        Some(_) => address.ip().is_loopback(),
        None => inbound.protocol == Protocol::Tcp && !inbound.publishes_raw_tcp(),
    };
    if inbound.mesh || inbound.send_proxy_protocol.is_some() || stays_local {
        return;
    }

    // Databases have such a rule by default.
    if inbound.protocol == Protocol::Tcp {
        tracing::warn!(
            port = address.port(),
            "callers of the inbound port look local to the application; if it trusts local \
             clients, add --mesh, or let it read the PROXY protocol"
        );
    } else {
        tracing::info!(
            port = address.port(),
            "callers of the inbound port look local to the application; if it trusts local \
             clients, add --mesh, or let it read X-Forwarded-For"
        );
    }
}

/// Returns the function that leads the requests of the inbound port to another address.
fn redirect(balancer: Balancer, service: ServiceConfig) -> impl Fn(&ListenAddress) {
    move |address| {
        tracing::info!(%address, "found the application at another address");
        let old = balancer.snapshot();
        let endpoint = application_endpoint(&service, address);
        balancer.publish(Arc::new(old.next([endpoint], old.index() + 1)));
    }
}

/// Gives the sockets of a port to the workers, of which each has a target. Returns the token that
/// closes the port.
pub(super) fn distribute(
    bound: Vec<BoundSocket>,
    targets: impl Iterator<Item = ListenerTarget>,
    expects_proxy_header: bool,
    workers: &[UnboundedSender<OpenListener>],
) -> CancellationToken {
    let closed = CancellationToken::new();
    Dispatch::new(targets, expects_proxy_header, workers).send(bound, &closed);
    closed
}
