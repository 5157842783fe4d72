//! The server for internal requests of other control nodes: accepts connections, limits them, and
//! finds out by the certificate what the caller may ask for.

use std::convert::Infallible;
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use hyper::service::service_fn;
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use hyper_util::server::conn::auto;
use tokio::sync::Semaphore;
use tracing::{debug, warn};

use super::answer::handle;
use super::applicant::Applicant;
use super::caller::{Caller, Role};
use super::handlers::RpcHandlers;
use super::refusals::Refusals;
use super::tls::{Admitted, RpcTls, accept};
use super::wire::AGENT;
use crate::client_connections::ClientConnections;
use crate::descriptors::{Descriptor, Purpose};
use crate::handle::Cluster;
use crate::sockets::{Listener, Stream};

/// The maximum number of connections at a time; further ones wait.
const CONNECTIONS_MAX: usize = 4096;
/// How long a connection may be idle.
const IDLE_MAX: Duration = Duration::from_secs(120);

/// The maximum number of concurrent requests on a connection of a client agent, blocked reads
/// included.
const REQUESTS_MAX: u32 = 8192;

/// The RPC server of a node before it serves. Connections of other nodes wait until
/// [`Self::serve`].
#[must_use = "other nodes cannot reach this node until it serves"]
pub struct RpcServer {
    pub(crate) cluster: Cluster,
    pub(crate) listener: Box<dyn Listener>,
    pub(crate) tls: Option<RpcTls>,
    /// The maximum number of connections from one address; further ones are closed.
    pub(crate) per_address: usize,
}

impl RpcServer {
    /// Serves in a task of its own until [`Cluster::shutdown`].
    pub fn serve(self, handlers: RpcHandlers) {
        tokio::spawn(accept_connections(self, handlers));
    }
}

/// The state that all connections share.
struct Service {
    cluster: Cluster,
    tls: Option<RpcTls>,
    handlers: RpcHandlers,
    refusals: Refusals,
}

async fn accept_connections(server: RpcServer, handlers: RpcHandlers) {
    let RpcServer {
        cluster,
        listener,
        tls,
        per_address,
    } = server;
    let stop = cluster.shared.stop.clone();
    let permits = Arc::new(Semaphore::new(CONNECTIONS_MAX));
    let clients = ClientConnections::default();
    let service = Arc::new(Service {
        cluster,
        tls,
        handlers,
        refusals: Refusals::default(),
    });
    loop {
        let Ok(permit) = permits.clone().acquire_owned().await else {
            return;
        };
        let accepted = tokio::select! {
            () = stop.cancelled() => return,
            accepted = listener.accept() => accepted,
        };
        match accepted {
            Ok((stream, from)) => {
                let Some(place) = clients.enter(from.ip(), per_address) else {
                    let reason = format!(
                        "more than {per_address} connections (limits.rpc_max_conns_per_client)"
                    );
                    service.refusals.log(from.ip(), "connections", &reason);
                    continue;
                };
                let Ok(descriptor) = Descriptor::take(purpose(&service.cluster, from)) else {
                    continue;
                };
                let service = service.clone();
                let stop = stop.clone();
                tokio::spawn(async move {
                    tokio::select! {
                        () = connection(&service, stream, from) => {}
                        () = stop.cancelled() => {}
                    }
                    drop((place, permit, descriptor));
                });
            }
            Err(error) => {
                warn!(
                    error = &error as &dyn std::error::Error,
                    "accepting a connection from another node failed; retrying"
                );
                tokio::time::sleep(Duration::from_millis(50)).await;
            }
        }
    }
}

/// Servers get descriptors that other callers do not, so that many client agents cannot stop
/// consensus.
fn purpose(cluster: &Cluster, from: SocketAddr) -> Purpose {
    let members = cluster.members();
    let from = from.ip().to_canonical();
    let is_server = members
        .iter()
        .any(|member| member.info.is_server() && member.info.rpc.ip() == from);
    if is_server {
        Purpose::FromServer
    } else {
        Purpose::FromNode
    }
}

async fn connection(service: &Arc<Service>, stream: Box<dyn Stream>, from: SocketAddr) {
    let tls = service.tls.as_ref();
    let issuer = service.handlers.issuer.as_deref();
    let (stream, admitted) = match accept(tls, issuer, stream).await {
        Ok(accepted) => accepted,
        // The caller closed the connection without sending anything, as port scans and health
        // checks of load balancers do.
        Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => return,
        Err(error) => {
            return service
                .refusals
                .log(from.ip(), "TLS", &format!("TLS handshake: {error}"));
        }
    };
    let (role, node) = match admitted {
        Admitted::As(role) => (role, None),
        Admitted::Agent(node) => (Role::Agent, Some(node)),
        Admitted::Applicant => {
            let Some((tls, issuer)) = tls.zip(issuer) else {
                return;
            };
            let applicant = Applicant {
                address: from.ip(),
                issuer,
                keyring: service.cluster.gossip().keyring(),
                tls,
            };
            return Box::pin(applicant.serve(stream, &service.refusals)).await;
        }
    };
    let caller = Caller {
        address: from.ip(),
        role,
    };
    let service = service.clone();
    let asked = Arc::new(AtomicBool::new(false));
    let is_used = asked.clone();
    let answer = service_fn(move |mut request: http::Request<hyper::body::Incoming>| {
        // An issued certificate decides which agent calls.
        if let Some(node) = &node {
            request.headers_mut().insert(AGENT, node.clone());
        }
        asked.store(true, Ordering::Relaxed);
        let service = service.clone();
        async move {
            Ok::<_, Infallible>(
                handle(
                    &service.cluster,
                    &service.handlers,
                    &caller,
                    &service.refusals,
                    request,
                )
                .await,
            )
        }
    });
    let mut builder = auto::Builder::new(TokioExecutor::new());
    builder
        .http1()
        .timer(TokioTimer::new())
        .header_read_timeout(IDLE_MAX);
    // Pings find the agents that vanished without closing the connection.
    builder
        .http2()
        .timer(TokioTimer::new())
        .keep_alive_interval(IDLE_MAX)
        .max_concurrent_streams(REQUESTS_MAX);
    // The time limit for headers begins with the first byte.
    let silent = async {
        tokio::time::sleep(IDLE_MAX).await;
        if is_used.load(Ordering::Relaxed) {
            std::future::pending::<()>().await;
        }
    };
    let served = tokio::select! {
        served = builder.serve_connection(TokioIo::new(stream), answer) => served,
        () = silent => return,
    };
    if let Err(error) = served {
        let error = &*error as &dyn std::error::Error;
        debug!(error, %from, "request connection of another node failed");
    }
}
