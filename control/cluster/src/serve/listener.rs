//! The server for internal requests of other control nodes: accepts connections, limits them, and
//! finds out by the certificate what the caller may ask for.
//!
//! A connection carries either Raft messages, read barriers or other requests, so its first request
//! decides where it is served: in the consensus runtime, or with the requests of clients.

use std::convert::Infallible;
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use callboard_proto::http2::{EARLY_RESETS_MAX, STREAM_ERRORS_MAX};
use hyper::service::service_fn;
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use hyper_util::server::conn::auto;
use tokio::io::{AsyncBufReadExt as _, BufReader};
use tokio::runtime::Handle;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tracing::{debug, warn};

use super::answer::handle;
use super::applicant::Applicant;
use super::handlers::RpcHandlers;
use crate::client_connections::{ClientConnections, ConnectionPermit};
use crate::descriptors::{Descriptor, Purpose};
use crate::handle::Cluster;
use crate::refusals::Refusals;
use crate::rpc::AGENT;
use crate::rpc::caller::{Caller, Role};
use crate::rpc::tls::{Admission, RpcTls, accept};
use crate::sockets::{Listener, Stream};

/// The maximum number of connections at a time; further ones wait.
const CONNECTIONS_MAX: usize = 4096;
/// How long a connection may be idle.
const IDLE_MAX: Duration = Duration::from_secs(120);

/// The maximum number of concurrent requests on a connection of a client agent, blocked reads
/// included.
const REQUESTS_MAX: u32 = 8192;

/// How the first request on a connection for Raft messages begins.
const RAFT_REQUEST: &[u8] = b"POST /internal/raft/";
/// The same for read barriers; the longer of the two.
const BARRIER_REQUEST: &[u8] = b"POST /internal/barrier?dedicated";

/// The RPC server of a node before it serves. Connections of other nodes wait until
/// [`Self::serve`].
#[must_use = "other nodes cannot reach this node until it serves"]
pub struct RpcServer {
    pub(crate) cluster: Cluster,
    pub(crate) listener: Box<dyn Listener>,
    pub(crate) tls: Option<RpcTls>,
    pub(crate) consensus_runtime: Handle,
    /// The maximum number of connections from one address; further ones are closed.
    pub(crate) per_address: usize,
}

impl RpcServer {
    /// Serves until [`Cluster::shutdown`]. The handlers run in the caller's runtime.
    pub fn serve(self, handlers: RpcHandlers) {
        let tasks = self.cluster.tasks().on(&self.consensus_runtime);
        let accept = accept_connections(self, handlers, Handle::current());
        tasks.duty("server port", accept);
    }
}

/// The state that all connections share.
struct Service {
    cluster: Cluster,
    tls: Option<RpcTls>,
    handlers: RpcHandlers,
    refusals: Refusals,
    consensus_runtime: Handle,
    general_runtime: Handle,
}

impl Service {
    /// Runs a step of a connection until the node stops.
    fn spawn(&self, runtime: &Handle, step: impl Future<Output = ()> + Send + 'static) {
        // Each poll of a token takes its lock, so connections do not share one.
        let stop = self.cluster.shared.stop.child_token();
        runtime.spawn(stop.run_until_cancelled_owned(Box::pin(step)));
    }
}

/// What a connection counts against, until it is dropped.
type Limits = (ConnectionPermit, OwnedSemaphorePermit, Descriptor);

/// Accepts connections from other nodes until this node stops, within the limits on their number.
async fn accept_connections(server: RpcServer, handlers: RpcHandlers, general_runtime: Handle) {
    let RpcServer {
        cluster,
        listener,
        tls,
        consensus_runtime,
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
        consensus_runtime,
        general_runtime,
    });

    loop {
        // The permit comes first, so that further callers wait in the kernel's backlog.
        let Ok(permit) = permits.clone().acquire_owned().await else {
            return;
        };
        let accepted = tokio::select! {
            () = stop.cancelled() => return,
            accepted = listener.accept() => accepted,
        };

        match accepted {
            Ok((stream, from)) => {
                let Some(address_slot) = clients.enter(from.ip(), per_address) else {
                    let reason = format!(
                        "more than {per_address} connections (limits.rpc_max_conns_per_client)"
                    );
                    service.refusals.log(from.ip(), "connections", &reason);
                    continue;
                };
                let purpose = purpose(&service.cluster, from);
                let Ok(descriptor) = Descriptor::take(purpose) else {
                    continue;
                };

                // Thousands of client agents may begin a TLS handshake at the same moment. They get
                // the general runtime, so that they do not delay Raft.
                let has_tls =
                    service.tls.is_some() || service.cluster.gossip().keyring().is_encrypting();
                let runtime = if has_tls && purpose != Purpose::FromServer {
                    &service.general_runtime
                } else {
                    &service.consensus_runtime
                };
                let limits = (address_slot, permit, descriptor);
                service.spawn(runtime, open(service.clone(), stream, from, limits));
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

/// Completes the handshake, and passes the connection to the runtime that serves it.
async fn open(service: Arc<Service>, stream: Box<dyn Stream>, from: SocketAddr, limits: Limits) {
    let tls = service.tls.as_ref();
    let issuer = service.handlers.issuer.as_deref();
    let keyring = service.cluster.gossip().keyring();
    let (stream, admitted) = match accept(tls, keyring, issuer, stream).await {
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

    let mut stream = BufReader::with_capacity(BARRIER_REQUEST.len(), stream);
    let runtime = match tokio::time::timeout(IDLE_MAX, stream.fill_buf()).await {
        Ok(Ok(first)) if first.starts_with(RAFT_REQUEST) || first == BARRIER_REQUEST => {
            &service.consensus_runtime
        }
        Ok(Ok(_)) => &service.general_runtime,
        // The caller went away, or stayed silent, before its first request.
        Ok(Err(_)) | Err(_) => return,
    };
    let shared = service.clone();
    service.spawn(runtime, async move {
        connection(&shared, Box::new(stream), admitted, from).await;
        drop(limits);
    });
}

/// Serves the RPC requests on a connection from another node, with the rights that its TLS
/// handshake has established.
async fn connection(
    service: &Arc<Service>,
    stream: Box<dyn Stream>,
    admitted: Admission,
    from: SocketAddr,
) {
    let (role, node) = match admitted {
        Admission::As(role) => (role, None),
        Admission::Agent(node) => (Role::Agent, Some(node)),
        // A caller without a certificate never reaches the other routes.
        Admission::Applicant => {
            let issuer = service.handlers.issuer.as_deref();
            let Some((tls, issuer)) = service.tls.as_ref().zip(issuer) else {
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
    let has_request = Arc::new(AtomicBool::new(false));
    let is_used = has_request.clone();
    let answer = service_fn(move |mut request: http::Request<hyper::body::Incoming>| {
        // A certificate from `auto_encrypt` names the node of the agent. That name replaces the one
        // that the caller claims in the header.
        if let Some(node) = &node {
            request.headers_mut().insert(AGENT, node.clone());
        }
        has_request.store(true, Ordering::Relaxed);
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
        .max_concurrent_streams(REQUESTS_MAX)
        .max_pending_accept_reset_streams(EARLY_RESETS_MAX)
        .max_local_error_reset_streams(STREAM_ERRORS_MAX);

    // The time limit for headers does not cover a caller that stops within the preface of HTTP/2.
    // So a connection without any request is closed after `IDLE_MAX`.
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
