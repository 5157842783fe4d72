//! Connects clients that do not speak HTTP with an instance, and counts and logs their connections.
//!
//! The SDK's connector chooses the instance. It tries another one for as long as none of the
//! client's bytes has been sent: after a failed connect, and after a reset, with which an inbound
//! port says that its application is dead. `tunnel` copies the bytes.

use std::io;
use std::net::IpAddr;
use std::pin::pin;
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use callboard::balance::{Outcome, PickGuard};
use callboard::call::{CallError, Deadline, Reason};
use callboard::internal::call::{Carried, ServerWatch};
use callboard::internal::net::Stream;
use callboard::internal::{ConnectorExt as _, PickGuardExt as _, Rejection};
use futures_util::TryFutureExt;
use tokio::io::AsyncWriteExt;
use tokio::sync::Mutex;

use super::flow::{ESTABLISHED_AFTER, Flow, Side};
use super::link::Link;
use super::tunnel;
use crate::clients::connection::ConnectionKind;
use crate::clients::proxy_protocol::{self, SocketAddresses};
use crate::outcome::{CallOutcome, Failure};
use crate::telemetry::record::{Ending, Record, Subject};
use crate::upstreams::upstream::WorkerUpstream;
use crate::worker::Worker;

/// Returns the kind of a failure to connect, for the response and the counters.
pub(crate) fn failure_of(error: &CallError) -> Failure {
    match error.reason {
        Reason::NoEndpoint => Failure::NoEndpoint,
        Reason::Overloaded => Failure::Overloaded,
        _ => rejection_of(error).map_or(Failure::Connect, Into::into),
    }
}

/// Returns why the instance of the last attempt has refused the connection, if it has.
pub(super) fn rejection_of(error: &CallError) -> Option<Rejection> {
    Rejection::of(&*error.attempts.last()?.cause)
}

/// A client of a raw connection.
pub(crate) struct TcpClient {
    pub(crate) link: Link,
    /// The addresses from the PROXY protocol header, if there was one.
    pub(crate) proxy_addresses: Option<SocketAddresses>,
    pub(crate) address: IpAddr,
    /// The calling service, if its certificate was verified.
    pub(crate) caller: Option<Arc<str>>,
    /// The port at which it has arrived, if web pages are kept away from that.
    pub(crate) guarded_port: Option<u16>,
}

/// Why a client was not connected to any instance.
struct ConnectError {
    failure: Failure,
    /// The text for the logs.
    reason: String,
}

/// Proxies one client connection as plain TCP: connects to an instance of `upstream`, copies bytes
/// until both sides have closed, and then updates the metrics and the access log.
pub(crate) async fn serve(mut client: TcpClient, upstream: Arc<WorkerUpstream>, worker: &Worker) {
    let counters = upstream.counters();
    let record = Record::new(client.address, client.caller.clone(), Subject::Connection);
    let state = worker.connections.add(ConnectionKind::Tunnel);
    // `flow` counts the bytes of each side, and notes which side breaks the connection.
    let mut flow = Flow::new(&state, counters);
    if let Some(port) = client.guarded_port {
        flow.guard_against_pages(&worker.browsers, port);
    }
    let served = upstream.shared.served();
    if let Some(connection) = served.and_then(|log| log.connection(client.caller.as_deref())) {
        flow.count_as_served(connection);
    }

    let relayed = relay(&mut client, worker, &upstream, &flow).await;
    if let Err(error) = &relayed {
        tracing::warn!(
            service = upstream.shared.label,
            error = error.reason,
            "could not connect to any instance; client connection reset"
        );
        // Raw TCP has no way to report the reason. A reset shows at least that the end was not an
        // orderly one.
        client.link.reset_on_close();
    }

    let failure = match &relayed {
        Ok(_) => flow.failure(),
        Err(error) => Some((error.failure, error.reason.as_str())),
    };
    let outcome = failure.map_or(CallOutcome::Success, |(failure, _)| failure.outcome());
    counters.ended(outcome);
    if let Some((failure, _)) = failure.filter(|_| served.is_some()) {
        flow.fail_served(failure);
    }
    // `ended` counts every connection. As with HTTP, `failed` counts only those for which no
    // instance has sent anything.
    if let Some((failure, _)) = failure
        && flow.bytes(Side::Instance) == 0
    {
        counters.failed(failure);
    }

    let ending = Ending {
        service: &upstream.shared.label,
        instance: relayed
            .as_ref()
            .ok()
            .map(|picked| (picked.endpoint().id(), picked.endpoint().authority())),
        outcome,
        status: None,
        grpc_status: None,
        failure: failure.map(|(failure, text)| (failure.name(), text)),
        bytes_to_client: flow.bytes(Side::Instance),
        bytes_from_client: Some(flow.bytes(Side::Client)),
        // Only an established connection can be logged as interrupted.
        complete: relayed.is_err() || failure.is_none(),
    };
    worker.log.end(record, &ending);
}

/// Joins the client with an instance until the connection ends. Returns that instance, or why there
/// was none.
async fn relay(
    client: &mut TcpClient,
    worker: &Worker,
    upstream: &Arc<WorkerUpstream>,
    flow: &Flow<'_>,
) -> Result<PickGuard, ConnectError> {
    // In a box, so that an open connection keeps no room for its attempts.
    let (server, mut picked) = Box::pin(connect(client, upstream, flow)).await?;
    let Some(mut server) = server else {
        // The client has left, which is no fault of the instance.
        picked.record(Outcome::Success);
        return Ok(picked);
    };

    let watch = ServerWatch::new(Arc::clone(picked.member()), Carried::Bytes);
    let joined = pin!(tunnel::relay(
        [&mut client.link, &mut server],
        worker,
        upstream,
        watch,
        flow
    ));
    flow.watch(&mut picked, joined).await;
    Ok(picked)
}

/// Connects to an instance. There is no link if the client has reset its connection meanwhile.
async fn connect(
    client: &mut TcpClient,
    upstream: &WorkerUpstream,
    flow: &Flow<'_>,
) -> Result<(Option<Link>, PickGuard), ConnectError> {
    let header = proxy_header(client, upstream).map_err(|error| ConnectError {
        failure: Failure::Reset,
        reason: format!("writing the client's address: {error}"),
    })?;

    let pick = upstream.shared.pick_for(client.address);
    // Lends the client to one attempt after the other.
    let link = Mutex::new(&mut client.link);
    let connector = &upstream.shared.connector;
    let connected = connector
        .connect_with(&pick, Some(client.address), |stream, deadline| {
            let wait = first_bytes_wait(deadline);
            let accepted_at = Instant::now();
            open(&link, stream, &header, wait, flow).map_ok(move |server| (server, accepted_at))
        })
        .await;
    let ((server, accepted_at), mut picked) = connected.map_err(|error| ConnectError {
        failure: failure_of(&error),
        reason: error.to_string(),
    })?;

    // The wait for a silent client is not the latency of the instance.
    picked.answered_ago(accepted_at.elapsed());
    Ok((server, picked))
}

/// Returns the PROXY protocol header for the instance; empty if the upstream sends none.
fn proxy_header(client: &mut TcpClient, upstream: &WorkerUpstream) -> io::Result<Vec<u8>> {
    let Some(version) = upstream.shared.proxy_protocol() else {
        return Ok(Vec::new());
    };
    let addresses = client
        .proxy_addresses
        .or_else(|| SocketAddresses::of(client.link.stream().socket()?));
    proxy_protocol::header(version, addresses, client.caller.as_deref())
}

/// Returns how long an attempt waits for the first bytes of either side.
fn first_bytes_wait(deadline: Option<Deadline>) -> Duration {
    match deadline {
        // Silence must not use up the timeout of a rule.
        Some(deadline) => ESTABLISHED_AFTER.min(deadline.left().unwrap_or_default() / 2),
        None => ESTABLISHED_AFTER,
    }
}

/// Sends the header with the client's address, and waits briefly for the first bytes of either
/// side. Returns the link to the instance; none if the client has reset its connection.
///
/// # Errors
/// When the instance resets the connection. It has received none of the client's bytes then.
async fn open(
    client: &Mutex<&mut Link>,
    mut stream: Stream,
    header: &[u8],
    wait: Duration,
    flow: &Flow<'_>,
) -> io::Result<Option<Link>> {
    stream.write_all(header).await?;
    stream.flush().await?;

    // The client's bytes are only read, not sent, so another instance can still take over.
    let mut client = client.lock().await;
    let mut server = Link::opened(stream, Bytes::new());
    if client.buffered.is_empty() {
        tokio::select! {
            biased;
            read = tunnel::read_ahead(&mut server) => read?,
            read = tunnel::read_ahead(&mut client) => if let Err(error) = read {
                flow.record_error(Side::Client, error);
                server.reset_on_close();
                return Ok(None);
            },
            () = tokio::time::sleep(wait) => {}
        }
    }
    Ok(Some(server))
}
