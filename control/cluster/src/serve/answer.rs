//! Responds to the internal requests of other control nodes, as far as the caller's role allows.
//!
//! Bodies, their pauses and their times are bounded. A malformed message gets an error response; no
//! input stops the node.

use std::time::Duration;

use bytes::{Buf as _, Bytes, BytesMut};
use callboard_common::responses::quorum::ForeignServer;
use callboard_consensus::{Raft, Rpc, WithoutLease};
use callboard_proto::browser::is_browser;
use callboard_registry::Command;
use http::{HeaderMap, HeaderValue, Method, Request, Response, StatusCode};
use http_body_util::{BodyExt as _, Either, Full, LengthLimitError, Limited};
use hyper::body::Incoming;

use super::handlers::{NOT_SERVED, RpcHandlers};
use super::pass_on;
use crate::acl::Secret;
use crate::agent::observer;
use crate::comparison::member;
use crate::handle::Cluster;
use crate::identity::node_uuid;
use crate::membership::{hearing, quorum};
use crate::refusals::Refusals;
use crate::rpc::access_control::Agent;
use crate::rpc::caller::{Caller, Role};
use crate::rpc::{
    AGENT, CommittedWrite, FOR_LEADER, LOG_INDEX, LeaderRequest, LeaderResponse, NO_QUORUM,
    PARTIES, Parties, ReadGuarantee, RequestError, TOKEN, decode, encode, encode_result,
};
use crate::write::leader_forwarding::Leader;
use crate::write::log_entry;

/// The longest body of any message except a checkpoint, in bytes: a log entry has at most 4 MiB.
const BODY_MAX: usize = 16 << 20;
/// The longest header of a checkpoint, in bytes.
const HEAD_MAX: usize = 64 << 10;
/// How long a body may stall.
const BODY_IDLE_MAX: Duration = Duration::from_secs(30);
/// How long a body may take, except that of a checkpoint.
const BODY_TIME_MAX: Duration = Duration::from_secs(60);

/// The beginning of the paths of HTTP requests that clients sent to an agent.
const HTTP: &str = "/internal/http/";

/// The body of a successful response, or the status and the text of a refusal.
type Answer = Result<Vec<u8>, (StatusCode, String)>;

/// The beginning of the paths of xDS streams.
const XDS: &str = "/envoy.service.discovery.v3.";

/// A response: whole, or a stream.
pub(super) type Body = Either<Full<Bytes>, tonic::body::Body>;

/// Responds to an RPC request of another node, and logs it if it is refused.
pub(super) async fn handle(
    cluster: &Cluster,
    handlers: &RpcHandlers,
    caller: &Caller,
    refusals: &Refusals,
    request: Request<Incoming>,
) -> Response<Body> {
    let path = request.uri().path().to_owned();

    // On loopback the port needs no secret, and a web page could send requests to it.
    if is_browser(request.headers()) {
        let mut response = Response::new(Either::Left(Full::from("this port is for nodes")));
        *response.status_mut() = StatusCode::FORBIDDEN;
        return response;
    }

    // A client agent names the log index that it has shown to its clients, and must not get an
    // older state.
    let shown = request
        .headers()
        .get(LOG_INDEX)
        .and_then(|index| index.to_str().ok()?.parse().ok());
    if let Some(shown) = shown
        && !cluster.forwarder.catches_up(shown).await
    {
        let mut response = Response::new(Either::Left(Full::from("this server is behind")));
        *response.status_mut() = StatusCode::SERVICE_UNAVAILABLE;
        return response;
    }

    // Requests and streams that an agent passes on for its clients have their own handlers.
    if path.starts_with(HTTP) {
        return answer_http(cluster, handlers, caller, request).await;
    }
    if let Some(streams) = handlers.streams.as_ref().filter(|_| path.starts_with(XDS)) {
        return streams(request).await.map(Either::Right);
    }

    let (status, body) = match answer(cluster, handlers, caller, request).await {
        Ok(body) => (StatusCode::OK, body),
        Err((status, text)) => {
            if status.is_client_error() {
                refusals.log(caller.address, status.as_str(), &format!("{path}: {text}"));
            }
            (status, text.into_bytes())
        }
    };
    let mut response = Response::new(Either::Left(Full::new(Bytes::from(body))));
    *response.status_mut() = status;
    // The agent names the index of this response in its next request, so that it gets no older
    // state from any server.
    if shown.is_some() {
        response
            .headers_mut()
            .insert(LOG_INDEX, HeaderValue::from(cluster.log_index()));
    }
    response
}

/// Responds to a request that a client sent to an agent, by the rules for HTTP requests.
async fn answer_http(
    cluster: &Cluster,
    handlers: &RpcHandlers,
    caller: &Caller,
    request: Request<Incoming>,
) -> Response<Body> {
    let Some(access) = &handlers.access_control else {
        let mut response = Response::new(Full::from(NOT_SERVED));
        *response.status_mut() = StatusCode::SERVICE_UNAVAILABLE;
        return response.map(Either::Left);
    };
    let agent = agent_of(caller, request.headers()).unwrap_or_default();
    if let Err(error) = cluster.ensure_serving() {
        let mut response = Response::new(Full::from(error.to_string()));
        *response.status_mut() = StatusCode::SERVICE_UNAVAILABLE;
        return response.map(Either::Left);
    }
    let writes = !request.method().is_safe();
    let _in_progress = writes.then(|| cluster.shared.forwarded_writes.begin());
    let mut response = access.answer(agent, request).await;
    response
        .headers_mut()
        .insert(LOG_INDEX, HeaderValue::from(cluster.log_index()));
    response.map(|body| Either::Right(tonic::body::Body::new(body)))
}

/// The client agent that sent a request; `None` for a server.
pub(super) fn agent_of(caller: &Caller, headers: &HeaderMap) -> Option<Agent> {
    let text = |name| {
        headers
            .get(name)
            .map(|value: &HeaderValue| String::from_utf8_lossy(value.as_bytes()).into_owned())
    };
    let name = text(AGENT);
    let is_agent = name.is_some() || caller.role == Role::Agent;
    is_agent.then(|| Agent {
        name: name.unwrap_or_default(),
        token: text(TOKEN).map(|token| Secret::new(&token)),
    })
}

/// Checks that the caller may send a request, and passes it on by its path.
async fn answer(
    cluster: &Cluster,
    handlers: &RpcHandlers,
    caller: &Caller,
    request: Request<Incoming>,
) -> Answer {
    if request.method() != Method::POST {
        return Err((
            StatusCode::METHOD_NOT_ALLOWED,
            "the method must be POST".to_owned(),
        ));
    }

    let agent = agent_of(caller, request.headers());
    // The headers decide whether a message about the log is accepted, before its body is read.
    if is_for_servers(request.uri().path()) {
        if cluster.is_client_agent() {
            return Err((
                StatusCode::CONFLICT,
                "this client agent keeps no copy of the log".to_owned(),
            ));
        }
        notice_displacement(cluster, caller, &request);
        check_parties(cluster, request.headers())?;
    }
    let has_quorum = !request.headers().contains_key(NO_QUORUM);
    let (parts, body) = request.into_parts();
    let path = parts.uri.path();
    if caller.role == Role::Agent && is_for_servers(path) {
        return Err(servers_only(path));
    }

    // A checkpoint has any size, so it is streamed; all other bodies are read whole.
    if path == "/internal/checkpoint" {
        return receive_checkpoint(&cluster.forwarder.raft, body).await;
    }
    let body = read_body(body).await?;

    // The role is checked before a request is passed on, with the certificate of this server.
    if is_errand(path) && caller.role == Role::Agent {
        let request = decode::<LeaderRequest>(&body).map_err(malformed)?;
        if !cluster.is_for_agents(&request) {
            return Err(servers_only("this request"));
        }
    }
    if parts.headers.contains_key(FOR_LEADER)
        && cluster.is_server()
        && needs_leader(path)
        && let Some(leader) = cluster.forwarder.remote_leader()
    {
        return Box::pin(pass_on::to_leader(
            cluster,
            leader.address,
            agent,
            path,
            body,
        ))
        .await;
    }

    if let Some(name) = path.strip_prefix("/internal/raft/") {
        let rpc = Rpc::ALL.into_iter().find(|rpc| rpc.name() == name);
        let rpc = rpc.ok_or_else(|| {
            (
                StatusCode::NOT_FOUND,
                format!("unknown Raft message {name:?}"),
            )
        })?;
        // A leader without a quorum must not make this node's stale reads look fresh.
        if matches!(rpc, Rpc::Append | Rpc::Heartbeat) && has_quorum {
            cluster.forwarder.contact.record();
        }
        return cluster
            .forwarder
            .raft
            .answer(rpc, &body)
            .await
            .map_err(|error| failed(&error));
    }

    // The entry is written only in the term that the path names. So a sender that gets no response
    // can be sure that no later leader accepts it.
    if let Some(term) = path.strip_prefix("/internal/write/") {
        let term = term
            .parse()
            .map_err(|_not_a_number| malformed(format!("the term {term:?} is not a number")))?;
        return write(cluster, handlers, agent, body, term).await;
    }

    answer_by_path(cluster, handlers, agent, path, body).await
}

/// Dispatches an RPC request whose path has no variable part, and returns the encoded response.
async fn answer_by_path(
    cluster: &Cluster,
    handlers: &RpcHandlers,
    agent: Option<Agent>,
    path: &str,
    body: Bytes,
) -> Answer {
    // Client agents must not get rows of a registry that is known to be wrong.
    if matches!(path, "/internal/excerpt" | "/internal/lookup")
        && let Err(error) = cluster.ensure_serving()
    {
        return Err((StatusCode::SERVICE_UNAVAILABLE, error.to_string()));
    }

    match path {
        "/internal/barrier" => {
            let guarantee = decode::<ReadGuarantee>(&body).map_err(malformed)?;
            Ok(encode(
                &cluster
                    .forwarder
                    .raft
                    .read_barrier(guarantee.into())
                    .await
                    .map_err(|error| RequestError::from(&error)),
            ))
        }

        _ if is_errand(path) => answer_leader_request(cluster, handlers, agent, &body).await,
        member::PATH => Ok(encode(
            &member::answer(cluster, decode(&body).map_err(malformed)?).await,
        )),
        hearing::PATH => Ok(encode(&Box::pin(hearing::answer(cluster)).await)),

        "/internal/begin" => {
            let voters = decode(&body).map_err(malformed)?;
            Ok(encode(&cluster.promise_bootstrap(voters)))
        }
        quorum::PATH => Ok(quorum::answer(cluster, decode(&body).map_err(malformed)?).await),
        "/internal/excerpt" => answer_excerpt(cluster, agent, &body).await,
        "/internal/lookup" => {
            let look_up = handlers.name_lookup.as_ref().ok_or_else(not_served)?;
            let question: Vec<u8> = decode(&body).map_err(malformed)?;
            look_up(agent.unwrap_or_default(), question)
                .await
                .map_err(malformed)
        }
        "/internal/access" => {
            decode::<()>(&body).map_err(malformed)?;
            Ok(encode(
                &handlers
                    .access_control
                    .as_ref()
                    .ok_or_else(not_served)?
                    .rules(),
            ))
        }
        "/internal/gossip" => {
            decode::<()>(&body).map_err(malformed)?;
            Ok(encode(&cluster.gossip_address()))
        }
        _ => Err((StatusCode::NOT_FOUND, format!("unknown path {path:?}"))),
    }
}

/// Executes a request that only the leader can, if the caller's token allows it.
async fn answer_leader_request(
    cluster: &Cluster,
    handlers: &RpcHandlers,
    agent: Option<Agent>,
    body: &[u8],
) -> Answer {
    let request = decode::<LeaderRequest>(body).map_err(malformed)?;
    if let Some(Err(error)) = agent.map(|agent| handlers.permit_request(&agent, &request)) {
        return Ok(encode_result::<LeaderResponse>(Err(error)));
    }

    // A planned stop waits for the request.
    let _in_progress = cluster.shared.forwarded_writes.begin();
    Ok(encode_result(
        cluster.execute(handlers.memory(), request).await,
    ))
}

/// Responds to a client agent that waits for changes of its rows.
async fn answer_excerpt(cluster: &Cluster, agent: Option<Agent>, body: &[u8]) -> Answer {
    let request = decode(body).map_err(malformed)?;

    let name = agent.unwrap_or_default().name;
    let members = cluster.members();
    let Some(member) = members.get(&name).filter(|member| !member.info.is_server()) else {
        let unknown = RequestError::Retry(format!("no client agent {name:?} is a member yet"));
        return Ok(encode(&Err::<Vec<u8>, _>(unknown)));
    };
    Ok(encode(
        &observer::answer(cluster, &member.name, request).await,
    ))
}

/// A server that has stored a cluster of its own is displaced if the leader of another one, with its
/// majority, looks for a member at this address.
fn notice_displacement(cluster: &Cluster, caller: &Caller, request: &Request<Incoming>) {
    if !cluster.is_sole_leader() || cluster.forwarder.raft.stored_index() == 0 {
        return;
    }

    let headers = request.headers();
    let is_leader = request.uri().path().ends_with(Rpc::Heartbeat.name())
        && caller.role != Role::Agent
        && !headers.contains_key(NO_QUORUM);
    if let Some(parties) = headers.get(PARTIES).and_then(Parties::read)
        && is_leader
        && parties.to != cluster.node_id()
        && ![String::new(), cluster.id()].contains(&parties.cluster)
    {
        cluster.gossip.displacement().set(ForeignServer {
            node: String::new(),
            address: caller.address.to_string(),
            cluster: parties.cluster,
        });
    }
}

/// Refuses a Raft message for another server, from another cluster, or from or to a server whose
/// data is outdated. The members in the log of this node belong to its cluster, whatever id they
/// state.
fn check_parties(cluster: &Cluster, headers: &HeaderMap) -> Result<(), (StatusCode, String)> {
    // A sender that is still starting does not know the parties.
    let Some(parties) = headers.get(PARTIES).and_then(Parties::read) else {
        return Ok(());
    };
    if parties.to != cluster.node_id() {
        let wanted = node_uuid(parties.to);
        let own = node_uuid(cluster.node_id());
        let reason = format!(
            "the message is for server {wanted}, which had this address; this one is {own}"
        );
        return Err((StatusCode::MISDIRECTED_REQUEST, reason));
    }

    cluster
        .check_data(&parties)
        .map_err(|reason| (StatusCode::CONFLICT, reason))?;

    // An empty id is that of a node that does not know its cluster yet. A server that leads alone
    // is about to make one.
    let own = cluster.id();
    let is_undecided = own.is_empty() && !cluster.status.borrow().is_only_voter();
    if is_undecided || parties.cluster.is_empty() || own == parties.cluster {
        return Ok(());
    }

    let status = cluster.status.borrow();
    let is_member = status
        .voters
        .iter()
        .chain(&status.learners)
        .any(|peer| peer.id == parties.from);
    let reason = || {
        format!(
            "the sender belongs to the cluster {}, this server to {own}",
            parties.cluster
        )
    };
    if is_member {
        Ok(())
    } else {
        Err((StatusCode::CONFLICT, reason()))
    }
}

fn not_served() -> (StatusCode, String) {
    (StatusCode::SERVICE_UNAVAILABLE, NOT_SERVED.to_owned())
}

fn malformed(reason: String) -> (StatusCode, String) {
    (StatusCode::BAD_REQUEST, reason)
}

/// Appends the log entry that another node has forwarded, if this node leads in `term`. The
/// commands of a client agent, `agent`, are checked against its permissions.
async fn write(
    cluster: &Cluster,
    handlers: &RpcHandlers,
    agent: Option<Agent>,
    entry: Bytes,
    term: u64,
) -> Answer {
    // Bytes that this node cannot apply would have no effect, or would stop it.
    let (batch, suffix) =
        log_entry::decode_with_suffix(&entry).map_err(|error| malformed(error.to_string()))?;
    if let Some(Err(error)) = agent.map(|agent| handlers.permit(&agent, &batch)) {
        return Ok(encode_result::<CommittedWrite>(Err(error)));
    }
    if let Err(error) = cluster.check_quota(&batch) {
        return Ok(encode_result::<CommittedWrite>(Err(error.into())));
    }

    // The commands of a client agent are converted to the form in which mesh services keep their
    // virtual addresses. The suffix stays, because the sender recognizes its entry in the log by it.
    let (batch, entry) = if batch.iter().any(Command::may_move_address) {
        let batch: Vec<Command> = batch.into_iter().map(Command::keeping_addresses).collect();
        let encoded = log_entry::encode(&batch).expect("commands are plain data and always encode");
        (batch, [&encoded, suffix].concat())
    } else {
        (batch, entry.to_vec())
    };
    if let Err(error) = cluster.check_readers(&batch) {
        return Ok(encode_result::<CommittedWrite>(Err(error.into())));
    }

    // While this guard lives, a planned stop of this node waits, so that the write can finish.
    let _in_progress = cluster.shared.forwarded_writes.begin();
    let written = match cluster.forwarder.leader() {
        Leader::Local(own_term) if term == own_term => cluster
            .forwarder
            .propose(entry, own_term, WithoutLease::Wait)
            .await
            .map_err(|error| RequestError::from(&error)),
        _ => Err(RequestError::Retry(
            "this node is not the leader".to_owned(),
        )),
    };
    Ok(encode_result(written))
}

/// Whether a path is one of those of [`LeaderRequest::path`].
fn is_errand(path: &str) -> bool {
    matches!(
        path,
        "/internal/errand" | "/internal/presence" | "/internal/session-presence"
    )
}

/// Whether only the leader can respond to a request.
fn needs_leader(path: &str) -> bool {
    is_errand(path) || path.starts_with("/internal/write/") || path == "/internal/barrier"
}

/// Whether only servers may send a message: those that decide what is in the log.
fn is_for_servers(path: &str) -> bool {
    path.starts_with("/internal/raft/")
        || matches!(
            path,
            "/internal/checkpoint" | "/internal/begin" | member::PATH | hearing::PATH
        )
}

fn servers_only(what: &str) -> (StatusCode, String) {
    (
        StatusCode::FORBIDDEN,
        format!("{what} is for servers, and the caller's certificate is not that of a server"),
    )
}

fn failed(error: &callboard_consensus::Error) -> (StatusCode, String) {
    let status = match error {
        callboard_consensus::Error::Malformed { .. } => StatusCode::BAD_REQUEST,
        callboard_consensus::Error::OtherHistory => StatusCode::CONFLICT,
        _ => StatusCode::SERVICE_UNAVAILABLE,
    };
    (status, error.to_string())
}

/// Reads a whole body, within limits on its size, its pauses and its time.
async fn read_body(body: Incoming) -> Result<Bytes, (StatusCode, String)> {
    let whole = tokio::time::timeout(BODY_TIME_MAX, read_frames(body)).await;
    whole.unwrap_or_else(|_| {
        Err((
            StatusCode::REQUEST_TIMEOUT,
            format!("the body took more than {BODY_TIME_MAX:?}"),
        ))
    })
}

async fn read_frames(body: Incoming) -> Result<Bytes, (StatusCode, String)> {
    let mut body = Limited::new(body, BODY_MAX);
    let mut bytes = BytesMut::new();
    loop {
        match tokio::time::timeout(BODY_IDLE_MAX, body.frame()).await {
            Err(_) => {
                return Err((
                    StatusCode::REQUEST_TIMEOUT,
                    "the body stopped arriving".to_owned(),
                ));
            }
            Ok(None) => return Ok(bytes.freeze()),
            Ok(Some(Err(error))) if error.is::<LengthLimitError>() => {
                return Err((
                    StatusCode::PAYLOAD_TOO_LARGE,
                    format!("the body has more than {BODY_MAX} bytes"),
                ));
            }
            Ok(Some(Err(error))) => return Err((StatusCode::BAD_REQUEST, error.to_string())),
            Ok(Some(Ok(frame))) => {
                if let Ok(data) = frame.into_data() {
                    bytes.extend_from_slice(&data);
                }
            }
        }
    }
}

/// Streams a checkpoint (a Raft snapshot) from the body of a request into Raft. The body has the
/// length of the header in 4 bytes, the header, the length of the data in 8 bytes, and the data.
async fn receive_checkpoint(raft: &Raft, mut body: Incoming) -> Answer {
    // The frames have any size, so they are collected until the header and the length after it are
    // complete.
    let mut buffer = BytesMut::new();
    let head = loop {
        if let [a, b, c, d, rest @ ..] = &buffer[..] {
            let length = u32::from_be_bytes([*a, *b, *c, *d]) as usize;
            if length > HEAD_MAX {
                return Err((
                    StatusCode::PAYLOAD_TOO_LARGE,
                    format!("the header has {length} bytes, the limit is {HEAD_MAX}"),
                ));
            }
            // The length of the data has 8 bytes.
            if rest.len() >= length + 8 {
                buffer.advance(4);
                break buffer.split_to(length);
            }
        }
        buffer.extend_from_slice(&next_data(&mut body).await?.ok_or_else(truncated)?);
    };

    let total = buffer.get_u64();
    let mut receiver = raft
        .receive_checkpoint(&head, total)
        .map_err(|error| failed(&error))?;
    // The rest of those frames is the beginning of the data.
    if !buffer.is_empty() {
        receiver = receiver
            .write(buffer.freeze())
            .await
            .map_err(|error| failed(&error))?;
    }
    while let Some(bytes) = next_data(&mut body).await? {
        receiver = receiver
            .write(bytes)
            .await
            .map_err(|error| failed(&error))?;
    }
    receiver.finish().await.map_err(|error| failed(&error))
}

fn truncated() -> (StatusCode, String) {
    (
        StatusCode::BAD_REQUEST,
        "the checkpoint ends within its header".to_owned(),
    )
}

async fn next_data(body: &mut Incoming) -> Result<Option<Bytes>, (StatusCode, String)> {
    loop {
        match tokio::time::timeout(BODY_IDLE_MAX, body.frame()).await {
            Err(_) => {
                return Err((
                    StatusCode::REQUEST_TIMEOUT,
                    "the checkpoint stopped arriving".to_owned(),
                ));
            }
            Ok(None) => return Ok(None),
            Ok(Some(Err(error))) => return Err((StatusCode::BAD_REQUEST, error.to_string())),
            Ok(Some(Ok(frame))) => {
                if let Ok(data) = frame.into_data() {
                    return Ok(Some(data));
                }
            }
        }
    }
}
