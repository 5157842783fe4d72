//! Serves one client connection: as raw TCP, as HTTP/1.1 or as HTTP/2.
//!
//! The first bytes decide, unless the upstream is known to be raw TCP. Called by `accept`.

use std::future::{Future, poll_fn};
use std::io;
use std::net::IpAddr;
use std::pin::{Pin, pin};
use std::sync::{Arc, OnceLock};
use std::task::{Context, Poll};
use std::time::Duration;

use bytes::Bytes;
use callboard::internal::net::Http2Io;
use hyper::body::Incoming;
use hyper::server::conn::{http1, http2};
use hyper::service::service_fn;
use hyper_util::rt::TokioIo;
use tokio::sync::OwnedSemaphorePermit;

use super::http_settings::{http1_server, http2_server, limit_of};
use super::request;
use crate::clients::client_io::{ClientIo, ClientProtocol, ClientStream};
use crate::clients::connection::{ConnectionKind, ConnectionState, ShutdownSignal};
use crate::clients::proxy_protocol;
use crate::forward::link::Link;
use crate::forward::report::Report;
use crate::forward::response_body::ResponseBody;
use crate::forward::tcp::{self, TcpClient};
use crate::ports::socket::Socket;
use crate::routing::listener_target::{ListenerTarget, Opened};
use crate::worker::{Client, Worker};

/// How long a connection accepted during the shutdown may take to send its first bytes.
const FIRST_BYTES_MAX: Duration = Duration::from_millis(500);

/// The socket of an HTTP/2 client. `TokioIo` converts between the traits of hyper and tokio.
type Http2ClientIo = TokioIo<Http2Io<TokioIo<ClientIo>>>;

/// A new connection.
pub(super) struct Accepted {
    pub(super) socket: Socket,
    pub(super) address: IpAddr,
    /// Its share of `connections_max`.
    pub(super) permit: OwnedSemaphorePermit,
}

/// Serves one accepted client connection until it ends: as raw TCP, HTTP/1 or HTTP/2. `target` says
/// where its listener leads: to one upstream, to the shared outbound port, to the local
/// application, or to the routes of the edge.
///
/// After the PROXY protocol header and the TLS handshake, where the port has them, the first
/// case that applies decides the protocol:
/// 1. The upstream is known to be raw TCP. The client's first bytes are not awaited, because the
///    server may speak first.
/// 2. The first bytes are not HTTP, and the port allows raw TCP as a fallback.
/// 3. They are the preface of HTTP/2.
/// 4. Everything else is served as HTTP/1, where hyper rejects what is malformed.
///
/// Most connections are idle HTTP/1 connections. The futures of all other cases are boxed, to keep
/// this one small.
pub(super) async fn serve(
    worker: Arc<Worker>,
    accepted: Accepted,
    target: Arc<ListenerTarget>,
    expects_proxy_header: bool,
) -> io::Result<()> {
    let Accepted {
        mut socket,
        address,
        permit,
    } = accepted;

    // Behind a load balancer, only the PROXY protocol header has the address of the real client.
    let proxy_addresses = if expects_proxy_header {
        Box::pin(proxy_protocol::read(&mut socket)).await?.ends
    } else {
        None
    };

    let local_address = socket.local_address()?;
    let guarded_port = local_address
        .filter(|_| target.is_local_port())
        .map(|local| local.port());
    let is_other_host = local_address.is_some_and(|local| is_from_afar(address, local.ip()));

    // `open` performs the TLS handshake.
    let Opened {
        stream,
        tcp_upstream,
        outside,
        permit: _permit,
    } = Box::pin(target.open(socket, permit, &worker)).await?;
    let proxy_addresses = proxy_addresses.or(outside.as_ref().map(|outside| outside.ends));
    let address = proxy_addresses.map_or(address, |addresses| addresses.source.ip());

    let caller = stream.caller().cloned();
    let guarded_port = guarded_port.filter(|_| caller.is_none());
    if let Some(upstream) = tcp_upstream {
        target.admit_raw(is_other_host)?;
        let client = TcpClient {
            link: Link::accepted(stream, Bytes::new()),
            proxy_addresses,
            address,
            caller: caller.map(|caller| caller.service().into()),
            guarded_port,
        };
        Box::pin(tcp::serve(client, upstream, &worker)).await;
        return Ok(());
    }

    // Until its protocol is known, the connection has the time limits of HTTP/1. They apply as long
    // as this state is held, so the other protocols drop it.
    let mut state = worker.connections.add(ConnectionKind::Http1);
    let is_edge = outside.is_some();
    if is_edge {
        // The time for the first request head begins now, also for a client that sends nothing.
        state.expect_head();
    }
    let Some((protocol, mut io)) = detect_protocol(stream, &state).await? else {
        log_silent_client(&target, &state);
        return Ok(());
    };

    if protocol == ClientProtocol::Other
        && let Some(upstream) = target.tcp_fallback()
    {
        drop(state);
        target.admit_raw(is_other_host)?;
        let (stream, first_bytes) = io.into_stream(Bytes::new());
        let client = TcpClient {
            link: Link::accepted(stream, first_bytes),
            proxy_addresses,
            address,
            // A port with mutual TLS has no fallback, so this client has no certificate.
            caller: None,
            // Its first bytes are not HTTP.
            guarded_port: None,
        };
        Box::pin(tcp::serve(client, upstream, &worker)).await;
        return Ok(());
    }

    if protocol == ClientProtocol::Other
        && let Some(caller) = &caller
    {
        log_other_protocol(caller.service());
    }

    // Track an HTTP/2 connection anew, without the timeout for request heads: it also exchanges
    // frames that begin no request.
    if protocol == ClientProtocol::Http2 {
        state = worker.connections.add(ConnectionKind::Http2);
        io.report_to(Arc::clone(&state));
    }
    worker.capacity.closable.add(&state);
    if let Some(slot) = outside.as_ref().and_then(|outside| outside.slot.as_ref()) {
        slot.usage().closable.add(&state);
    }

    let client = Arc::new(Client {
        address,
        address_text: OnceLock::new(),
        caller,
        outside,
        guarded_port,
        worker,
        state: Arc::clone(&state),
    });

    let result = match protocol {
        ClientProtocol::Http1 | ClientProtocol::Other => serve_http1(io, &client, &target).await,
        ClientProtocol::Http2 => {
            let service = service_fn(|request| request::start(&client, &target, request));
            let io: Http2ClientIo = TokioIo::new(Http2Io::server(TokioIo::new(io)));
            let mut connection = Box::new(http2_server(is_edge).serve_connection(io, service));
            drive(&mut *connection, &state).await.map(drop)
        }
    };

    // The state outlasts the connection, and must not pass for an idle one.
    state.send(ShutdownSignal::Drop);
    if let Err(error) = &result {
        record_error(error, &client, &target);
    }
    result.map_err(io::Error::other)
}

/// A client that uses the address of this host has it as its source too.
fn is_from_afar(source: IpAddr, destination: IpAddr) -> bool {
    source != destination && !source.to_canonical().is_loopback()
}

fn log_other_protocol(caller: &str) {
    tracing::warn!(
        caller,
        hint = "for another protocol, set --protocol tcp, or Protocol in service-defaults",
        "a caller in the mesh does not speak HTTP"
    );
}

/// Serves HTTP/1 until the connection ends. While it is quiet, it rests: hyper's part of it, with
/// 16 KB of buffers, is dropped, and built anew for the next request.
async fn serve_http1(
    mut io: ClientIo,
    client: &Arc<Client>,
    target: &Arc<ListenerTarget>,
) -> Result<(), hyper::Error> {
    let is_edge = client.outside.is_some();
    loop {
        let service = service_fn(|request| request::start(client, target, request));
        let mut connection = Box::new(
            http1_server(is_edge)
                .serve_connection(io, service)
                .with_upgrades(),
        );
        if drive(&mut *connection, &client.state).await? == Driven::Ended {
            return Ok(());
        }

        // Only an upgrade takes the parts, and that ends the connection.
        let Some(parts) = connection.into_parts() else {
            return Ok(());
        };
        io = parts.io;
        io.put_back(parts.read_buf);
        if let Err(error) = rest(&mut io, &client.state).await {
            tracing::debug!(
                error = &error as &dyn std::error::Error,
                "idle client connection failed"
            );
            return Ok(());
        }
    }
}

/// Waits until the client sends or closes, or the connection gets a signal. hyper handles all three.
async fn rest(io: &mut ClientIo, state: &ConnectionState) -> io::Result<()> {
    poll_fn(|cx| match state.poll_signal(cx) {
        ShutdownSignal::Run => io.poll_bytes(cx).map_ok(drop),
        ShutdownSignal::Finish | ShutdownSignal::Drop => Poll::Ready(Ok(())),
    })
    .await
}

/// Counts and logs what hyper has refused by itself, without passing a request on.
fn record_error(error: &hyper::Error, client: &Arc<Client>, target: &ListenerTarget) {
    if let Some(limit) = limit_of(error) {
        client.worker.capacity.reached.record(limit);
    }
    if error.is_parse() {
        Report::malformed(client, target.only_upstream(), error);
    }
}

/// Waits for the first bytes of a client. Returns `None` if the client closes the connection first,
/// or if the shutdown signal ends the wait.
async fn detect_protocol(
    stream: ClientStream,
    state: &Arc<ConnectionState>,
) -> io::Result<Option<(ClientProtocol, ClientIo)>> {
    let mut detecting = pin!(ClientIo::detect(stream, Arc::clone(state)));
    let mut grace_timer = None;

    poll_fn(|cx| {
        state.register(cx.waker());
        if let Poll::Ready(detected) = detecting.as_mut().poll(cx) {
            return Poll::Ready(detected);
        }

        match state.signal() {
            ShutdownSignal::Run => Poll::Pending,
            ShutdownSignal::Drop => Poll::Ready(Ok(None)),
            // The client connected just before the listeners closed; its first request may be on
            // its way.
            ShutdownSignal::Finish => {
                let timer = grace_timer
                    .get_or_insert_with(|| Box::pin(tokio::time::sleep(FIRST_BYTES_MAX)));
                timer.as_mut().poll(cx).map(|()| Ok(None))
            }
        }
    })
    .await
}

/// Warns if the sidecar itself closes a connection that has sent nothing, on a port that accepts
/// raw TCP. It may be an unused connection in the pool of a database client.
fn log_silent_client(target: &ListenerTarget, state: &ConnectionState) {
    if let Some(upstream) = target.tcp_fallback()
        && state.signal() != ShutdownSignal::Run
    {
        tracing::warn!(
            service = upstream.shared.label,
            reason = "the client sent nothing",
            "closed a connection"
        );
    }
}

/// A hyper connection that can be shut down gracefully.
trait Drain: Future<Output = Result<(), hyper::Error>> {
    fn finish(self: Pin<&mut Self>);
}

impl<S> Drain for http1::UpgradeableConnection<ClientIo, S>
where
    S: hyper::service::HttpService<Incoming, ResBody = ResponseBody>,
    S::Error: Into<Box<dyn std::error::Error + Send + Sync>>,
{
    fn finish(self: Pin<&mut Self>) {
        self.graceful_shutdown();
    }
}

impl<S, E> Drain for http2::Connection<Http2ClientIo, S, E>
where
    S: hyper::service::HttpService<Incoming, ResBody = ResponseBody>,
    S::Error: Into<Box<dyn std::error::Error + Send + Sync>>,
    E: hyper::rt::bounds::Http2ServerConnExec<S::Future, ResponseBody>,
{
    fn finish(self: Pin<&mut Self>) {
        self.graceful_shutdown();
    }
}

/// Why a connection is no longer polled.
#[derive(PartialEq, Eq)]
enum Driven {
    Ended,
    /// An HTTP/1 connection has waited a while for its next request, and has nothing else to do.
    Quiet,
}

/// Polls a connection until it ends, its shutdown signal ends it, or it can rest.
async fn drive<C: Drain + Unpin>(
    connection: &mut C,
    state: &ConnectionState,
) -> Result<Driven, hyper::Error> {
    let mut connection = Pin::new(connection);
    let mut finishing = false;
    poll_fn(move |cx: &mut Context<'_>| {
        let signal = state.poll_signal(cx);
        if signal == ShutdownSignal::Drop {
            return Poll::Ready(Ok(Driven::Ended));
        }

        let was_idle = state.is_idle();
        let activity = state.activity();
        if connection.as_mut().poll(cx)?.is_ready() {
            return Poll::Ready(Ok(Driven::Ended));
        }

        if signal == ShutdownSignal::Finish && !finishing {
            // After the poll, so that a request that has already been received is served first.
            finishing = true;
            connection.as_mut().finish();
            let polled = connection.as_mut().poll(cx);

            // HTTP/2 would wait until the client confirms, which a sleeping phone never does.
            if state.is_evicted() && was_idle && state.activity() == activity {
                return Poll::Ready(Ok(Driven::Ended));
            }
            return polled.map_ok(|()| Driven::Ended);
        }

        if state.take_rest_request() && state.activity() == activity && state.is_between_requests()
        {
            return Poll::Ready(Ok(Driven::Quiet));
        }
        Poll::Pending
    })
    .await
}
