//! Opens the ports that no reload changes: the shared outbound port and the inbound port.
//!
//! Each gets a target for every worker. Called by `start`.

use std::net::SocketAddr;
use std::sync::Arc;

use callboard::balance::Balancer;
use callboard::internal::ClientExt as _;
use callboard::internal::mesh::Plaintext;
use callboard::mesh::Mesh;
use callboard::server::load::{LoadReporter, Responder};
use tokio::sync::mpsc::UnboundedSender;
use tokio_util::sync::CancellationToken;

use super::addresses::Addresses;
use crate::config::{Config, InboundConfig, ListenAddress, Protocol, ServiceConfig};
use crate::error::Error;
use crate::listeners::accept::{Dispatch, OpenListener};
use crate::listeners::auto_port::AutoPort;
use crate::ports::socket::BoundSocket;
use crate::registration::{ApplicationAddress, InboundPorts};
use crate::routing::inbound::{Inbound, rate_limiter};
use crate::routing::listener_target::ListenerTarget;
use crate::routing::outbound::Outbound;
use crate::upstreams::directory::{Directory, application_endpoint};

/// The sockets of the inbound port.
#[derive(Default)]
pub(super) struct InboundSockets {
    pub(super) bound: Vec<BoundSocket>,
    /// Those of a replaced process at the registered address.
    pub(super) registered: Vec<BoundSocket>,
}

/// The inbound port while it is served.
pub(super) struct OpenInbound {
    pub(super) ports: InboundPorts,
    /// Responds to load probes, unless `ports.auto` does.
    _responder: Option<Responder>,
    /// Cancelling it closes the port.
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

/// Starts to serve the inbound port, through which callers reach the local application, and a UDP
/// port on which they can probe its load. Returns `None` if no inbound port is configured.
///
/// The `sockets` are sent to the `workers`. `mesh` is the sidecar's identity for mutual TLS, if it
/// has one.
pub(super) async fn open_inbound(
    config: &Config,
    addresses: &Addresses,
    directory: &Directory,
    mesh: Option<Mesh>,
    sockets: InboundSockets,
    workers: &[UnboundedSender<OpenListener>],
) -> Result<Option<OpenInbound>, Error> {
    let address = addresses.inbound.as_ref().and_then(ListenAddress::tcp);
    let (Some(inbound), Some(service), Some(address)) = (&config.inbound, &config.service, address)
    else {
        return Ok(None);
    };

    // The sidecar may have its identity only for outgoing calls. Callers need a certificate only if
    // `inbound.mesh` is set.
    let mesh = mesh.filter(|_| inbound.mesh);
    // The identity was obtained through this client, so there is a client whenever there is a mesh.
    let client = directory.local_client().map_err(Error::Client)?;
    let mutual_tls = if let (Some(mesh), Some(client)) = (mesh, client) {
        // The exceptions for callers without a certificate: permissive mode and exposed paths.
        let plaintext = Plaintext::new(client.declarations(), &service.name, &inbound.expose).await;
        Some((mesh, plaintext))
    } else {
        None
    };
    log_if_callers_look_local(inbound, address);

    // The load and the rate limits are those of the application, so all workers share them.
    let reporter = LoadReporter::new();
    let limiter = rate_limiter(directory, service).map_err(Error::Client)?;
    let port = addresses.application_port.unwrap_or(service.port);
    let application = ApplicationAddress::new(config, port);
    let per_worker = directory
        .open_application(service, inbound, application.current())
        .map_err(Error::Client)?;
    let balancer = per_worker[0].shared.connector.balancer().clone();
    let application = Arc::new(application.followed_by(redirect(balancer, service.clone())));

    let served = per_worker[0].shared.served().cloned();
    let targets = per_worker.into_iter().map(|application| {
        ListenerTarget::Inbound(Inbound::new(
            application,
            reporter.clone(),
            inbound,
            mutual_tls.clone(),
            limiter.clone(),
        ))
    });
    let close_signal = CancellationToken::new();
    let dispatch = Dispatch::new(targets, inbound.accept_proxy_protocol, workers);
    dispatch.send(sockets.bound, &close_signal);

    // Any port will do, because callers find it in the registration.
    let probe_address = SocketAddr::new(address.ip(), 0);
    let responder = Responder::bind(reporter.clone(), probe_address)
        .await
        .map_err(|source| Error::Listen {
            what: "load probes".to_owned(),
            address: probe_address.to_string(),
            source,
        })?;

    let mut ports = InboundPorts {
        requests: address,
        auto: None,
        application,
        probes: responder.port(),
        served,
    };
    let responder = if inbound.listen.given().is_some() {
        Some(responder)
    } else {
        let auto = AutoPort::new(address, dispatch, close_signal.clone(), reporter, responder);
        auto.serve(sockets.registered)
            .await
            .map_err(Error::Replace)?;
        ports.auto = Some(Arc::new(auto));
        None
    };

    Ok(Some(OpenInbound {
        ports,
        _responder: responder,
        close_signal,
    }))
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
