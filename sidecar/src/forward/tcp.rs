//! Connects clients that do not speak HTTP with an instance, and counts and logs their connections.
//!
//! Another endpoint is tried for as long as none of the client's bytes has been sent: after a failed connect, and after
//! a reset, with which an inbound port says that its application is dead. `tunnel` copies the bytes.

use std::fmt::Display;
use std::io;
use std::net::IpAddr;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

use bytes::Bytes;
use callboard::balance::{NoEndpoint, PickGuard, PickRequest};
use callboard::endpoint::{Endpoint, EndpointKey, Outcome};
use tokio::net::{TcpStream, UnixStream};

use super::failure::Failure;
use super::flow::{ESTABLISHED_AFTER, Flow, Side};
use super::tunnel;
use crate::clients::connection::ConnectionState;
use crate::clients::proxy_protocol::{self, Ends};
use crate::ports::socket::Socket;
use crate::telemetry::access_log::AccessLog;
use crate::telemetry::record::{CallOutcome, Ending, Record, Subject};
use crate::upstreams::upstream::WorkerUpstream;

/// The maximum number of endpoints tried for one connection.
const ATTEMPTS_MAX: usize = 3;
/// How many bytes are read before the copying begins: enough that a first message is not split.
const FIRST_BYTES_MAX: usize = 16 * 1024;

/// Why no connection to an instance was made.
#[derive(Debug, thiserror::Error)]
pub(crate) enum ConnectError {
    /// The service has no instance that may be called.
    #[error(transparent)]
    NoEndpoint(#[from] NoEndpoint),
    /// Every endpoint that was tried refused, reset the connection or did not respond.
    #[error("connecting to {service} failed: {attempts}")]
    Failed {
        /// The service.
        service: String,
        /// Each endpoint and its reason.
        attempts: String,
    },
}

impl ConnectError {
    /// The kind of failure, for the response and the counters.
    pub(crate) fn failure(&self) -> Failure {
        match self {
            ConnectError::NoEndpoint(_) => Failure::NoEndpoint,
            ConnectError::Failed { .. } => Failure::Connect,
        }
    }
}

/// The attempts to connect one client.
pub(crate) struct Attempts<'a> {
    local: &'a WorkerUpstream,
    hash: Option<u64>,
    tried: Vec<EndpointKey>,
    /// Each endpoint that was tried, and its reason.
    reasons: Vec<String>,
}

impl Attempts<'_> {
    pub(crate) fn new(local: &WorkerUpstream, hash: Option<u64>) -> Attempts<'_> {
        Attempts { local, hash, tried: Vec::new(), reasons: Vec::new() }
    }

    /// Connects to an endpoint that was not tried yet, and tries another one after a failure.
    pub(crate) async fn connect(&mut self) -> Result<(Socket, PickGuard), ConnectError> {
        let upstream = &self.local.upstream;
        while self.tried.len() < ATTEMPTS_MAX {
            let ask = self.hash.map_or_else(PickRequest::any, PickRequest::hash).without(&self.tried);
            let mut picked = match upstream.balancer.pick(&ask) {
                Ok(picked) => picked,
                Err(none) if self.tried.is_empty() => return Err(none.into()),
                Err(_) => break,
            };
            match tokio::time::timeout(upstream.timeouts.connect, dial(picked.endpoint())).await {
                Ok(Ok(socket)) => {
                    picked.answered();
                    return Ok((socket, picked));
                }
                Ok(Err(error)) => self.failed(picked, Outcome::ConnectFailed, error),
                Err(_) => {
                    let reason = format!("no response within {:?}", upstream.timeouts.connect);
                    self.failed(picked, Outcome::ConnectFailed, reason);
                }
            }
        }
        Err(ConnectError::Failed { service: upstream.label.clone(), attempts: self.reasons.join("; ") })
    }

    fn failed(&mut self, picked: PickGuard, outcome: Outcome, reason: impl Display) {
        self.reasons.push(format!("{} ({}): {reason}", picked.endpoint().authority(), picked.endpoint().id()));
        self.tried.push(picked.key());
        picked.finish(outcome);
    }
}

async fn dial(endpoint: &Endpoint) -> io::Result<Socket> {
    if let Some(path) = endpoint.authority().strip_prefix("unix:") {
        return UnixStream::connect(path).await.map(Socket::Unix);
    }
    let socket = match endpoint.socket() {
        Some(address) => TcpStream::connect(address).await?,
        None => TcpStream::connect(endpoint.authority()).await?,
    };
    // Small writes would otherwise wait for acknowledgements.
    let _ = socket.set_nodelay(true);
    Ok(Socket::Tcp(socket))
}

/// A client of a raw connection.
pub(crate) struct Client {
    pub(crate) socket: Socket,
    /// The bytes that were read from it already.
    pub(crate) ahead: Bytes,
    /// The addresses from the PROXY protocol header, if there was one.
    pub(crate) ends: Option<Ends>,
    pub(crate) address: IpAddr,
}

/// Serves one raw client connection: connects, then copies until both sides have closed.
pub(crate) async fn serve(client: Client, local: Arc<WorkerUpstream>, state: Arc<ConnectionState>, log: &AccessLog) {
    let (counters, record) = (local.counters(), Record::new(client.address, None, Subject::Connection));
    let flow = Flow::new(&state, counters);
    let relayed = relay(client, &local, &flow).await;
    let failure = match &relayed {
        Ok(_) => flow.failure(),
        Err((failure, text)) => Some((*failure, text.as_str())),
    };
    let outcome = failure.map_or(CallOutcome::Success, |(failure, _)| failure.outcome());
    counters.ended(outcome);
    if let Some((failure, _)) = failure.filter(|_| flow.bytes(Side::Instance) == 0) {
        counters.failed(failure);
    }
    let ending = Ending {
        service: &local.upstream.label,
        instance: relayed.as_ref().ok().map(|picked| (picked.endpoint().id(), picked.endpoint().authority())),
        outcome,
        status: None,
        grpc_status: None,
        failure: failure.map(|(failure, text)| (failure.name(), text)),
        bytes: flow.bytes(Side::Instance),
        bytes_out: Some(flow.bytes(Side::Client)),
        complete: relayed.is_err() || failure.is_none(),
    };
    log.end(record, &ending);
}

/// Joins the client with an instance until the connection ends. Returns that instance, or why there was none.
async fn relay(client: Client, local: &WorkerUpstream, flow: &Flow<'_>) -> Result<PickGuard, (Failure, String)> {
    let service = &local.upstream.label;
    // Raw TCP has no way to report the reason. A reset shows at least that the server did not close the connection in an
    // orderly way.
    let reset = |failure, error: &dyn std::error::Error| {
        client.socket.reset_on_close();
        (failure, error.to_string())
    };
    let ends = || client.ends.or_else(|| Ends::of(&client.socket));
    let header = local.upstream.proxy_protocol().map(|version| proxy_protocol::header(version, ends())).transpose();
    let header = header.map_err(|error| {
        tracing::error!(service, %error, "could not write the client's address; connection reset");
        reset(Failure::Reset, &error)
    })?;
    let header = header.unwrap_or_default();
    let mut attempts = Attempts::new(local, local.upstream.hash_of_client(client.address));
    loop {
        let (server, mut picked) = attempts.connect().await.map_err(|error| {
            let cause = &error as &dyn std::error::Error;
            tracing::warn!(service, error = cause, "could not connect to any instance; client connection reset");
            reset(error.failure(), &error)
        })?;
        let (from_client, from_server) = match open(&client, &server, &header).await {
            Ok(ahead) => ahead,
            Err((Side::Instance, error)) => {
                attempts.failed(picked, Outcome::Failed, error);
                continue;
            }
            Err((Side::Client, error)) => {
                flow.broke(Side::Client, error);
                server.reset_on_close();
                picked.record(Outcome::Success);
                return Ok(picked);
            }
        };
        local.counters().tunnels.fetch_add(1, Relaxed);
        drop(client.ahead);
        flow.watch(&mut picked, tunnel::pump((client.socket, from_client), (server, from_server), flow)).await;
        return Ok(picked);
    }
}

/// Sends the header with the client's address, and waits briefly for the first bytes of either side. Returns those of
/// the client and those of the instance.
///
/// # Errors
/// The side that has reset its connection. The instance has received none of the client's bytes then.
async fn open(client: &Client, server: &Socket, header: &[u8]) -> Result<(Bytes, Bytes), (Side, io::Error)> {
    server.write_all(header).await.map_err(|error| (Side::Instance, error))?;
    if !client.ahead.is_empty() {
        return Ok((client.ahead.clone(), Bytes::new()));
    }
    tokio::select! {
        biased;
        read = first_bytes(server) => Ok((Bytes::new(), read.map_err(|error| (Side::Instance, error))?)),
        read = first_bytes(&client.socket) => Ok((read.map_err(|error| (Side::Client, error))?, Bytes::new())),
        () = tokio::time::sleep(ESTABLISHED_AFTER) => Ok(Default::default()),
    }
}

/// Reads the next bytes; none at the end of the stream, which a further read finds again.
async fn first_bytes(socket: &Socket) -> io::Result<Bytes> {
    loop {
        socket.readable().await?;
        let mut first = [0; FIRST_BYTES_MAX];
        match socket.try_read(&mut first) {
            Ok(length) => return Ok(Bytes::copy_from_slice(&first[..length])),
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => {}
            Err(error) => return Err(error),
        }
    }
}
