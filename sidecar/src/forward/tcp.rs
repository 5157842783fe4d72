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
use callboard::balance::PickGuard;
use callboard::call::{CallError, Deadline, Reason};
use callboard::endpoint::Outcome;
use callboard::http::Stream;
use futures_util::TryFutureExt;
use tokio::io::AsyncWriteExt;
use tokio::sync::Mutex;

use super::flow::{ESTABLISHED_AFTER, Flow, Side};
use super::link::Link;
use super::tunnel;
use crate::clients::connection::ConnectionKind;
use crate::clients::proxy_protocol::{self, Ends};
use crate::outcome::{CallOutcome, Failure};
use crate::telemetry::record::{Ending, Record, Subject};
use crate::upstreams::upstream::WorkerUpstream;
use crate::worker::Worker;

/// Returns the kind of a failure to connect, for the response and the counters.
pub(crate) fn failure_of(error: &CallError) -> Failure {
    match error.reason {
        Reason::NoEndpoint => Failure::NoEndpoint,
        Reason::Overloaded => Failure::Overloaded,
        _ => Failure::Connect,
    }
}

/// A client of a raw connection.
pub(crate) struct Client {
    pub(crate) link: Link,
    /// The addresses from the PROXY protocol header, if there was one.
    pub(crate) ends: Option<Ends>,
    pub(crate) address: IpAddr,
    /// The calling service, if its certificate was verified.
    pub(crate) caller: Option<Arc<str>>,
}

/// Serves one raw client connection: connects, then copies until both sides have closed.
pub(crate) async fn serve(mut client: Client, local: Arc<WorkerUpstream>, worker: &Worker) {
    let counters = local.counters();
    let record = Record::new(client.address, client.caller.clone(), Subject::Connection);
    let state = worker.connections.add(ConnectionKind::Tunnel);
    let flow = Flow::new(&state, counters);
    let relayed = relay(&mut client, worker, &local, &flow).await;
    if let Err((_, error)) = &relayed {
        tracing::warn!(
            service = local.upstream.label,
            error,
            "could not connect to any instance; client connection reset"
        );
        // Raw TCP has no way to report the reason. A reset shows at least that the end was not an
        // orderly one.
        client.link.reset_on_close();
    }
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
        instance: relayed
            .as_ref()
            .ok()
            .map(|picked| (picked.endpoint().id(), picked.endpoint().authority())),
        outcome,
        status: None,
        grpc_status: None,
        failure: failure.map(|(failure, text)| (failure.name(), text)),
        bytes: flow.bytes(Side::Instance),
        bytes_out: Some(flow.bytes(Side::Client)),
        complete: relayed.is_err() || failure.is_none(),
    };
    worker.log.end(record, &ending);
}

/// Joins the client with an instance until the connection ends. Returns that instance, or why there
/// was none.
async fn relay(
    client: &mut Client,
    worker: &Worker,
    local: &Arc<WorkerUpstream>,
    flow: &Flow<'_>,
) -> Result<PickGuard, (Failure, String)> {
    // In a box, so that an open connection keeps no room for its attempts.
    let (server, mut picked) = Box::pin(connect(client, local, flow)).await?;
    let Some(mut server) = server else {
        picked.record(Outcome::Success);
        return Ok(picked);
    };
    let instance = Arc::clone(picked.member());
    let joined = pin!(tunnel::join(
        [&mut client.link, &mut server],
        worker,
        local,
        instance.endpoint(),
        flow
    ));
    flow.watch(&mut picked, joined).await;
    Ok(picked)
}

/// Connects to an instance. There is no link if the client has reset its connection meanwhile.
async fn connect(
    client: &mut Client,
    local: &WorkerUpstream,
    flow: &Flow<'_>,
) -> Result<(Option<Link>, PickGuard), (Failure, String)> {
    let mut ends = || {
        client
            .ends
            .or_else(|| Ends::of(client.link.stream().socket()?))
    };
    let header = local
        .upstream
        .proxy_protocol()
        .map(|version| proxy_protocol::header(version, ends(), client.caller.as_deref()))
        .transpose();
    let header = header.map_err(|error| {
        (
            Failure::Reset,
            format!("writing the client's address: {error}"),
        )
    })?;
    let header = header.unwrap_or_default();
    let ask = local.upstream.pick_for(client.address);
    // Lends the client to one attempt after the other.
    let link = Mutex::new(&mut client.link);
    let opening = |stream, deadline: Option<Deadline>| {
        // Silence must not use up the timeout of a rule.
        let wait = deadline.map_or(ESTABLISHED_AFTER, |it| {
            ESTABLISHED_AFTER.min(it.left().unwrap_or_default() / 2)
        });
        let accepted = Instant::now();
        open(&link, stream, &header, wait, flow).map_ok(move |server| (server, accepted))
    };
    let connected = local
        .upstream
        .connector
        .connect_with(&ask, Some(client.address), opening)
        .await;
    let ((server, accepted), mut picked) =
        connected.map_err(|error| (failure_of(&error), error.to_string()))?;
    // The wait for a silent client is not the latency of the instance.
    picked.answered_ago(accepted.elapsed());
    Ok((server, picked))
}

/// Sends the header with the client's address, and waits briefly for the first bytes of either
/// side.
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
    let mut client = client.lock().await;
    let mut server = Link::opened(stream, Bytes::new());
    if client.ahead.is_empty() {
        tokio::select! {
            biased;
            read = tunnel::read_ahead(&mut server) => read?,
            read = tunnel::read_ahead(&mut client) => if let Err(error) = read {
                flow.broke(Side::Client, error);
                server.reset_on_close();
                return Ok(None);
            },
            () = tokio::time::sleep(wait) => {}
        }
    }
    Ok(Some(server))
}
