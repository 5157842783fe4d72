//! Sends internal requests to other control nodes over pooled HTTP/1.1 connections, each with a
//! deadline.
//!
//! The pool is separate per address and lane, so that Raft heartbeats never wait behind log
//! entries. A request that was not sent because a pooled connection had been closed is sent again
//! on a new one. Nothing else is retried here, because only the caller knows which requests are
//! safe to repeat.

use std::collections::HashMap;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use bytes::Bytes;
use callboard_consensus::transport::BoxFuture;
use callboard_consensus::{
    CheckpointReader, Leadership, Peer, Role, Rpc, Status, Transport, Unreachable,
};
use callboard_proto::NodeName;
use http::header::HOST;
use http::{HeaderMap, HeaderValue, Method, Request, Response, StatusCode};
use http_body::Frame;
use http_body_util::{BodyExt, Limited, StreamBody};
use parking_lot::{Mutex, RwLock};
use tokio::sync::watch;
use tokio::time::Instant;

use super::detour::DetourSlot;
use super::pooled::PooledConnection;
use super::tls::{RpcTls, connect};
use super::wire::{AGENT, FOR_LEADER, NO_QUORUM, PARTIES, Parties, TOKEN};
use crate::gossip::{Gossip, Keyring};
use crate::http2::{Body, Sender, whole_body};
use crate::refusals::Refusals;
use crate::sockets::{Dialer, Stream};
use crate::tokens::secret::Secret;

/// How long connecting may take, TLS included.
const CONNECT_MAX: Duration = Duration::from_secs(1);
/// After this time without a response, the way to the other node is in doubt.
const DOUBT_AFTER: Duration = Duration::from_secs(1);
/// The longest response, in bytes.
pub(super) const RESPONSE_MAX: usize = 256 << 20;
/// The maximum number of idle connections per address and lane.
const IDLE_MAX: usize = 8;
/// How long a checkpoint transfer may stall.
const STALL_MAX: Duration = Duration::from_secs(30);

/// The idle connections.
type Idle = HashMap<(SocketAddr, Lane), Vec<PooledConnection>>;

/// The purpose of a connection.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(crate) enum Lane {
    /// A type of Raft message to a server.
    Raft(Rpc),
    /// A type of Raft message to a client agent, whose certificate does not have the servers' name.
    RaftToAgent(Rpc),
    /// Checkpoints and comparisons for client agents.
    CheckpointToAgent,
    /// Read barriers that are sent from the consensus runtime, and served in that of the leader.
    Barrier,
    /// A request that shows whether a new connection works, so none is kept for it.
    Probe,
    /// Everything else.
    General,
}

/// Why a request has no response.
#[derive(Debug, thiserror::Error)]
pub(crate) enum RpcError {
    /// The request was not sent.
    #[error("connecting to {to} failed: {reason}")]
    NotSent { to: SocketAddr, reason: String },
    /// The other node runs a release that does not know the request. Nothing happened.
    #[error("{to} does not know the request; upgrade it")]
    UnknownPath { to: SocketAddr },
    /// The other node refused the request. Nothing happened.
    #[error("{to} refused the request: {reason}")]
    Refused { to: SocketAddr, reason: String },
    /// The other node may have received the request.
    #[error("no response from {to}: {reason}")]
    NoResponse { to: SocketAddr, reason: String },
}

impl Lane {
    fn is_to_agent(self) -> bool {
        matches!(self, Lane::RaftToAgent(_) | Lane::CheckpointToAgent)
    }
}

/// The address of a Raft member according to gossip.
#[derive(Debug, Clone, Copy)]
pub(crate) struct PeerAddress {
    pub(crate) address: SocketAddr,
    /// Whether it is a client agent, which never votes.
    pub(crate) is_agent: bool,
}

/// The addresses of the Raft members according to gossip, which are newer than those in the Raft
/// log.
#[derive(Clone, Default)]
pub(crate) struct PeerAddresses {
    by_id: Arc<RwLock<HashMap<u64, PeerAddress>>>,
}

impl PeerAddresses {
    /// Replaces all addresses.
    pub(crate) fn set(&self, addresses: HashMap<u64, PeerAddress>) {
        *self.by_id.write() = addresses;
    }

    /// The address of a member.
    pub(crate) fn of(&self, peer: &Peer) -> Option<SocketAddr> {
        let known = self.by_id.read().get(&peer.id).map(|known| known.address);
        known.or_else(|| peer.address.parse().ok())
    }

    /// Whether a member is a client agent. An unknown one counts as a server, whose certificate is
    /// verified fully.
    fn is_agent(&self, peer: &Peer) -> bool {
        self.by_id
            .read()
            .get(&peer.id)
            .is_some_and(|known| known.is_agent)
    }
}

/// The client; clones share its connections.
#[derive(Clone)]
pub(crate) struct RpcClient {
    pub(crate) addresses: PeerAddresses,
    pub(crate) detour: DetourSlot,
    idle: Arc<Mutex<Idle>>,
    dialer: Arc<dyn Dialer>,
    tls: Option<RpcTls>,
    /// Secures the connections if there is no `tls`.
    keyring: Arc<Keyring>,
    /// The [`Keyring::rotations`] after which the kept connections were opened.
    rotations: Arc<AtomicU64>,
    /// The connections of a client agent that carry many requests at a time.
    pub(super) multiplexed: Arc<Mutex<HashMap<SocketAddr, Sender>>>,
    /// The name of this node, if it is a client agent.
    agent: Option<HeaderValue>,
    /// Whether this node leads; unset until the consensus engine runs.
    leadership: Arc<OnceLock<watch::Receiver<Leadership>>>,
    /// The state of this node, and the statements of members; unset until gossip runs.
    identity: Arc<OnceLock<(watch::Receiver<Status>, Gossip)>>,
    refusals: Arc<Refusals>,
}

impl RpcClient {
    pub(crate) fn new(
        dialer: Arc<dyn Dialer>,
        tls: Option<RpcTls>,
        keyring: Arc<Keyring>,
    ) -> RpcClient {
        RpcClient {
            addresses: PeerAddresses::default(),
            detour: DetourSlot::default(),
            dialer,
            idle: Arc::default(),
            tls,
            keyring,
            rotations: Arc::default(),
            multiplexed: Arc::default(),
            agent: None,
            leadership: Arc::default(),
            identity: Arc::default(),
            refusals: Arc::default(),
        }
    }

    /// States in every request that it comes from a client agent.
    pub(crate) fn of_agent(self, name: &NodeName) -> RpcClient {
        // A name has no control characters, so it fits into a header.
        RpcClient {
            agent: HeaderValue::from_bytes(name.as_str().as_bytes()).ok(),
            ..self
        }
    }

    /// States from now on in Raft messages whether this node leads without contact to a quorum.
    /// Called once.
    pub(crate) fn state_quorum(&self, leadership: watch::Receiver<Leadership>) {
        // Only a second call could fail.
        let _ = self.leadership.set(leadership);
    }

    /// Names this node and its cluster from now on in Raft messages. Called once.
    pub(crate) fn state_identity(&self, status: watch::Receiver<Status>, gossip: Gossip) {
        // Only a second call could fail.
        let _ = self.identity.set((status, gossip));
    }

    pub(crate) fn name_agent<B>(&self, request: &mut Request<B>) {
        if let Some(agent) = &self.agent {
            request.headers_mut().insert(AGENT, agent.clone());
        }
    }

    /// Adds a header to a Raft message that names its sender, its receiver, its cluster, and how
    /// far both logs reach. By it the receiver detects a misdirected message or outdated data.
    fn address<B>(&self, request: &mut Request<B>, to: &Peer) {
        // Until gossip runs, this node cannot fill the header, and its messages go without it.
        let Some((status, gossip)) = self.identity.get() else {
            return;
        };
        let (from, last, acknowledged) = {
            let status = status.borrow();
            // Only committed entries count as acknowledged, because a follower may rightly truncate
            // the others.
            let acknowledged = status
                .matched
                .get(&to.id)
                .map_or(0, |matched| status.committed.min(*matched));
            (status.node_id, status.last_index(), acknowledged)
        };

        let cluster = gossip
            .statement(from)
            .map(|statement| statement.cluster)
            .unwrap_or_default();
        // The highest entry that the receiver is known to have stored, by its own word in gossip or
        // by its acknowledgement. If its log ends before that, it has lost entries.
        let receiver_kept = gossip
            .statement(to.id)
            .map_or(0, |statement| statement.kept)
            .max(acknowledged);

        let parties = Parties {
            from,
            to: to.id,
            cluster,
            last,
            receiver_kept,
        };
        if let Some(parties) = parties.header() {
            request.headers_mut().insert(PARTIES, parties);
        }
    }

    /// Logs that another node refused a Raft message.
    fn refused(&self, error: &RpcError) -> Unreachable {
        if let RpcError::Refused { to, reason } = error {
            self.refusals.log_by(to.ip(), reason);
        }
        Unreachable(error.to_string())
    }

    /// The engine remains leader without a quorum; the node's leadership then says that it stands
    /// for election.
    fn lacks_quorum(&self, rpc: Rpc) -> bool {
        let leads = matches!(rpc, Rpc::Append | Rpc::Heartbeat);
        leads
            && self
                .leadership
                .get()
                .is_some_and(|now| now.borrow().role == Role::Candidate)
    }

    /// Sends a message and returns the body of a successful response.
    pub(crate) async fn call(
        &self,
        to: SocketAddr,
        lane: Lane,
        path: &str,
        body: Vec<u8>,
        timeout: Duration,
    ) -> Result<Bytes, RpcError> {
        let request = message(to, path, Bytes::from(body))?;
        successful(to, self.request(to, lane, request, timeout).await?)
    }

    /// As [`Self::call`], from the leader to a server or read replica.
    pub(crate) async fn call_member(
        &self,
        to: &Peer,
        path: &str,
        body: Vec<u8>,
        timeout: Duration,
    ) -> Result<Bytes, Unreachable> {
        let address = self.addresses.of(to).ok_or_else(|| no_address(to))?;
        let lane = if self.addresses.is_agent(to) {
            Lane::CheckpointToAgent
        } else {
            Lane::General
        };
        let sent = async {
            let mut request = message(address, path, Bytes::from(body))?;
            self.address(&mut request, to);
            successful(
                address,
                self.request_directly(address, lane, request, timeout)
                    .await?,
            )
        };
        sent.await.map_err(|error| self.refused(&error))
    }

    /// As [`Self::call`], with the token that the other node checks.
    pub(crate) async fn call_for(
        &self,
        token: Option<&Secret>,
        to: SocketAddr,
        path: &str,
        body: Vec<u8>,
        timeout: Duration,
    ) -> Result<Bytes, RpcError> {
        let mut request = message(to, path, Bytes::from(body))?;
        add_token(to, token, request.headers_mut())?;
        successful(to, self.request(to, Lane::General, request, timeout).await?)
    }

    /// Sends a request and returns the response, whatever its status. One for the leader takes the
    /// detour, if there is one.
    pub(crate) async fn request(
        &self,
        to: SocketAddr,
        lane: Lane,
        request: Request<Bytes>,
        timeout: Duration,
    ) -> Result<Response<Bytes>, RpcError> {
        let through = self.detour.to(to);
        // Boxed, because the futures of all handlers that forward contain this one.
        let sending = Box::pin(async {
            match through {
                Some(server) => self.request_through(server, lane, request, timeout).await,
                None => self.request_directly(to, lane, request, timeout).await,
            }
        });

        // On a cut link, an open connection hangs without an error.
        let superseded = async {
            tokio::time::sleep(DOUBT_AFTER).await;
            self.detour.doubt();
            self.detour.until_needed(to, through).await;
        };
        let response = tokio::select! {
            biased;
            response = sending => response,
            () = superseded => {
                let reason = "the link is cut".to_owned();
                Err(RpcError::NoResponse { to, reason })
            }
        };
        response.inspect_err(|_| self.detour.doubt())
    }

    /// As [`Self::request`], to a server that passes the request on to the leader.
    pub(crate) async fn request_through(
        &self,
        server: SocketAddr,
        lane: Lane,
        mut request: Request<Bytes>,
        timeout: Duration,
    ) -> Result<Response<Bytes>, RpcError> {
        let mark = HeaderValue::from_static("true");
        request.headers_mut().insert(FOR_LEADER, mark);
        self.request_directly(server, lane, request, timeout).await
    }

    /// As [`Self::request`], but never by a detour.
    pub(crate) async fn request_directly(
        &self,
        to: SocketAddr,
        lane: Lane,
        request: Request<Bytes>,
        timeout: Duration,
    ) -> Result<Response<Bytes>, RpcError> {
        let deadline = Instant::now() + timeout;
        self.follow_key_rotation();
        let reused = self.idle.lock().get_mut(&(to, lane)).and_then(Vec::pop);
        if let Some(connection) = reused {
            match self
                .exchange(
                    connection,
                    to,
                    lane,
                    request.clone().map(whole_body),
                    deadline,
                )
                .await
            {
                // The other node had closed the idle connection.
                Err(RpcError::NotSent { .. }) => {}
                result => return result,
            }
        }

        let connection = self.connect(to, lane, deadline).await?;
        self.exchange(connection, to, lane, request.map(whole_body), deadline)
            .await
    }

    /// Sends one request on a connection and reads the whole response. The connection goes back to
    /// the pool if it stays open.
    async fn exchange(
        &self,
        mut connection: PooledConnection,
        to: SocketAddr,
        lane: Lane,
        mut request: Request<Body>,
        deadline: Instant,
    ) -> Result<Response<Bytes>, RpcError> {
        let no_response = |reason: String| RpcError::NoResponse { to, reason };
        if let Ok(host) = HeaderValue::try_from(to.to_string()) {
            request.headers_mut().insert(HOST, host);
        }
        self.name_agent(&mut request);

        // The connection has no task of its own, so it is driven while the response is awaited.
        let PooledConnection { sender, socket, .. } = &mut connection;
        let exchange = socket.during(async {
            let response = sender
                .try_send_request(request)
                .await
                .map_err(|mut error| {
                    let reason = error.error().to_string();
                    // hyper gives the request back only if it has sent nothing of it.
                    match error.take_message() {
                        Some(_) => RpcError::NotSent { to, reason },
                        None => no_response(reason),
                    }
                })?;
            let (head, body) = response.into_parts();
            let body = Limited::new(body, RESPONSE_MAX).collect().await;
            let body = body
                .map_err(|error| no_response(error.to_string()))?
                .to_bytes();
            Ok((
                Response::from_parts(head, body),
                sender.ready().await.is_ok(),
            ))
        });
        let (response, is_open) = match tokio::time::timeout_at(deadline, exchange).await {
            Ok(exchanged) => exchanged?,
            Err(_) => return Err(no_response("timed out".to_owned())),
        };

        if is_open && lane != Lane::Probe && connection.rotations == self.keyring.rotations() {
            let mut idle = self.idle.lock();
            let connections = idle.entry((to, lane)).or_default();
            if connections.len() < IDLE_MAX {
                connections.push(connection);
            }
        }
        Ok(response)
    }

    /// Whether a node accepts connections. This costs it no TLS handshake.
    pub(crate) async fn can_connect(&self, to: SocketAddr) -> bool {
        let connecting = tokio::time::timeout(CONNECT_MAX, self.dialer.connect(to));
        matches!(connecting.await, Ok(Ok(_)))
    }

    /// Closes the idle connections to an address.
    pub(crate) fn close_idle(&self, to: SocketAddr) {
        self.idle.lock().retain(|(address, _), _| *address != to);
    }

    /// Gives up the connections of a former primary key, whose removal would fail their requests.
    pub(super) fn follow_key_rotation(&self) {
        let rotations = self.keyring.rotations();
        if self.rotations.swap(rotations, Ordering::Relaxed) != rotations {
            self.idle.lock().clear();
            self.multiplexed.lock().clear();
        }
    }

    /// Opens a connection.
    pub(super) async fn stream(
        &self,
        to: SocketAddr,
        lane: Lane,
        deadline: Instant,
    ) -> Result<Box<dyn Stream>, RpcError> {
        let not_sent = |reason: String| RpcError::NotSent { to, reason };
        let deadline = deadline.min(Instant::now() + CONNECT_MAX);
        // Boxed, because a handshake is large and most requests need none.
        let connecting = Box::pin(async {
            match &self.tls {
                Some(tls) => connect(tls, self.dialer.connect(to).await?, lane.is_to_agent()).await,
                None => self.keyring.connect(&*self.dialer, to).await,
            }
        });
        match tokio::time::timeout_at(deadline, connecting).await {
            Ok(stream) => stream.map_err(|error| not_sent(error.to_string())),
            Err(_) => Err(not_sent("timed out".to_owned())),
        }
    }

    async fn connect(
        &self,
        to: SocketAddr,
        lane: Lane,
        deadline: Instant,
    ) -> Result<PooledConnection, RpcError> {
        let rotations = self.keyring.rotations();
        let stream = self.stream(to, lane, deadline).await?;
        PooledConnection::over(stream, to)
            .await
            .map(|connection| PooledConnection {
                rotations,
                ..connection
            })
            .map_err(|error| RpcError::NotSent {
                to,
                reason: error.to_string(),
            })
    }

    /// Closes the idle connections to all other addresses.
    pub(crate) fn close_idle_except(&self, addresses: &[SocketAddr]) {
        self.idle
            .lock()
            .retain(|(address, _), _| addresses.contains(address));
    }

    /// Streams a checkpoint (a Raft snapshot) to a peer on a new connection, and fails if that
    /// stalls. The body has the length of the header, the header, the length of the data, and the
    /// data.
    async fn send_stream(
        &self,
        peer: &Peer,
        to: SocketAddr,
        lane: Lane,
        head: Vec<u8>,
        body: CheckpointReader,
    ) -> Result<Bytes, RpcError> {
        let connection = self.connect(to, lane, Instant::now() + CONNECT_MAX).await?;

        let mut first = Vec::with_capacity(12 + head.len());
        first.extend_from_slice(&u32::try_from(head.len()).unwrap_or(u32::MAX).to_be_bytes());
        first.extend_from_slice(&head);
        first.extend_from_slice(&body.total().to_be_bytes());

        // The body counts the pieces that are taken from it, which shows the progress below.
        let pieces = Arc::new(AtomicU64::new(0));
        let counted = pieces.clone();
        let rest = futures_util::stream::try_unfold(
            (Some(Bytes::from(first)), body),
            move |(first, mut body)| {
                counted.fetch_add(1, Ordering::Relaxed);
                async move {
                    let piece = match first {
                        Some(first) => Some(first),
                        None => body.next().await?,
                    };
                    Ok(piece.map(|piece| (Frame::data(piece), (None, body))))
                }
            },
        );
        let body = BodyExt::boxed_unsync(StreamBody::new(rest));

        // The time limit is on progress: it restarts with every piece that is sent, and once more
        // for the response.
        let unlimited = Instant::now() + Duration::from_secs(24 * 3600);
        let mut request = message(to, "/internal/checkpoint", body)?;
        self.address(&mut request, peer);
        let mut sent = std::pin::pin!(self.exchange(connection, to, lane, request, unlimited));
        let mut pieces_before = 0;
        loop {
            match tokio::time::timeout(STALL_MAX, sent.as_mut()).await {
                Ok(result) => return successful(to, result?),
                Err(_) => {
                    let pieces_now = pieces.load(Ordering::Relaxed);
                    if pieces_now == pieces_before {
                        return Err(RpcError::NoResponse {
                            to,
                            reason: format!("no progress for {STALL_MAX:?}"),
                        });
                    }
                    pieces_before = pieces_now;
                }
            }
        }
    }
}

/// Adds the token that the other node checks.
pub(crate) fn add_token(
    to: SocketAddr,
    token: Option<&Secret>,
    headers: &mut HeaderMap,
) -> Result<(), RpcError> {
    let Some(token) = token else { return Ok(()) };
    let token = HeaderValue::from_bytes(token.reveal().as_bytes());
    let token = token.map_err(|error| RpcError::NotSent {
        to,
        reason: format!("the token: {error}"),
    })?;
    headers.insert(TOKEN, token);
    Ok(())
}

pub(crate) fn message<B>(to: SocketAddr, path: &str, body: B) -> Result<Request<B>, RpcError> {
    let request = Request::builder().method(Method::POST).uri(path).body(body);
    request.map_err(|error| RpcError::NotSent {
        to,
        reason: error.to_string(),
    })
}

/// The body of a successful response.
pub(crate) fn successful(to: SocketAddr, response: Response<Bytes>) -> Result<Bytes, RpcError> {
    let status = response.status();
    let body = response.into_body();
    match status {
        StatusCode::OK => Ok(body),
        StatusCode::NOT_FOUND => Err(RpcError::UnknownPath { to }),
        status => {
            let reason = format!(
                "{status} {}",
                String::from_utf8_lossy(&body[..body.len().min(512)])
            );
            let refused = status.is_client_error();
            Err(if refused {
                RpcError::Refused { to, reason }
            } else {
                RpcError::NoResponse { to, reason }
            })
        }
    }
}

impl Transport for RpcClient {
    fn call<'a>(
        &'a self,
        to: &'a Peer,
        rpc: Rpc,
        body: Vec<u8>,
        timeout: Duration,
    ) -> BoxFuture<'a, Result<Vec<u8>, Unreachable>> {
        Box::pin(async move {
            let address = self.addresses.of(to).ok_or_else(|| no_address(to))?;
            let path = format!("/internal/raft/{}", rpc.name());
            let lane = if self.addresses.is_agent(to) {
                Lane::RaftToAgent(rpc)
            } else {
                Lane::Raft(rpc)
            };

            let sent = async {
                let mut request = message(address, &path, Bytes::from(body))?;
                self.address(&mut request, to);
                if self.lacks_quorum(rpc) {
                    request
                        .headers_mut()
                        .insert(NO_QUORUM, HeaderValue::from_static("true"));
                }
                successful(
                    address,
                    self.request_directly(address, lane, request, timeout)
                        .await?,
                )
            };
            sent.await
                .map(|body| body.to_vec())
                .map_err(|error: RpcError| self.refused(&error))
        })
    }

    fn send_checkpoint<'a>(
        &'a self,
        to: &'a Peer,
        head: Vec<u8>,
        body: CheckpointReader,
    ) -> BoxFuture<'a, Result<Vec<u8>, Unreachable>> {
        Box::pin(async move {
            let address = self.addresses.of(to).ok_or_else(|| no_address(to))?;
            let lane = if self.addresses.is_agent(to) {
                Lane::CheckpointToAgent
            } else {
                Lane::General
            };
            let response = self.send_stream(to, address, lane, head, body).await;
            response
                .map(|body| body.to_vec())
                .map_err(|error| self.refused(&error))
        })
    }
}

fn no_address(peer: &Peer) -> Unreachable {
    Unreachable(format!(
        "invalid address {:?} of node {:016x}",
        peer.address, peer.id
    ))
}
