//! Accepts and serves the client connections of one worker.
//!
//! HTTP/1.1 and HTTP/2 are distinguished by the first bytes, unless the upstream is raw TCP. A
//! drain has two steps: first every response asks its client to close the connection while the
//! listeners stay open; then the listeners close and the remaining requests finish. Run by
//! `server`.

use std::convert::Infallible;
use std::future::{Future, poll_fn};
use std::io;
use std::net::IpAddr;
use std::pin::{Pin, pin};
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, Weak};
use std::task::{Context, Poll};
use std::time::Duration;

use bytes::Bytes;
use futures_util::FutureExt;
use http::header::{CONNECTION, HeaderValue};
use http::{Request, Response, Version};
use hyper::body::Incoming;
use hyper::server::conn::{http1, http2};
use hyper::service::service_fn;
use hyper_util::rt::{TokioExecutor, TokioTimer};
use parking_lot::{Mutex, RwLock};
use tokio::sync::{mpsc, watch};
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use crate::clients::client_io::{ClientIo, ClientProtocol, ClientStream};
use crate::clients::connection::{
    ConnectionKind, ConnectionState, RequestGuard, SWEEP, ShutdownSignal,
};
use crate::clients::proxy_protocol;
use crate::clients::request_body::RequestBody;
use crate::forward::answer::AnswerForm;
use crate::forward::link::Link;
use crate::forward::report::Report;
use crate::forward::response_body::ResponseBody;
use crate::forward::{http as forward_http, tcp};
use crate::ports::socket::{BoundSocket, Listener, Socket};
use crate::routing::inbound::Inbound;
use crate::routing::outbound::{self, FindError, Outbound};
use crate::telemetry::record::Subject;
use crate::upstreams::upstream::WorkerUpstream;
use crate::worker::{Client, ShutdownPhase, Worker};

/// Sweeps between two searches for connections to removed instances.
const STALE_SWEEPS: u64 = 15;
/// Pause after a failed accept, for example without free file descriptors, so that the worker does
/// not spin.
const ACCEPT_PAUSE: Duration = Duration::from_millis(50);
/// How long a connection accepted during the shutdown may take to send its first bytes.
const FIRST_BYTES_MAX: Duration = Duration::from_millis(500);
/// Concurrent streams on one HTTP/2 connection.
const STREAMS_MAX: u32 = 1_024;
/// How much of a request body an HTTP/2 client may send before an instance reads it.
const STREAM_WINDOW: u32 = 256 * 1024;
/// How much of a response is buffered for an HTTP/2 client that does not read it.
const SEND_BUFFER: usize = 128 * 1024;
/// The maximum size of the headers of an HTTP/2 request, as RFC 9113 section 6.5.2 counts it.
const HEADERS_MAX: u32 = 64 * 1024;
/// The maximum number of headers of an HTTP/1 request.
const HEADER_COUNT_MAX: usize = 1_024;

/// A listener that a worker has to serve.
pub(crate) struct OpenListener {
    /// The bound address.
    pub(crate) bound: BoundSocket,
    /// Where its requests go.
    pub(crate) target: Arc<ListenerTarget>,
    /// Cancelled when the listener has to be closed before the others.
    pub(crate) closed: CancellationToken,
    /// Whether connections begin with a header of the PROXY protocol.
    pub(crate) expects_header: bool,
}

/// The destination of the connections of a listener.
pub(crate) enum ListenerTarget {
    /// A single service. It is replaced when its settings change.
    Upstream(Arc<RwLock<Arc<WorkerUpstream>>>),
    /// The shared outbound port.
    Outbound(Arc<Outbound>),
    /// The local application.
    Inbound(Inbound),
}

impl ListenerTarget {
    /// Returns the service of a port that has only one.
    fn service(&self) -> Option<Arc<WorkerUpstream>> {
        match self {
            ListenerTarget::Upstream(local) => Some(Arc::clone(&local.read())),
            ListenerTarget::Inbound(inbound) => Some(Arc::clone(inbound.application())),
            ListenerTarget::Outbound(_) => None,
        }
    }

    /// Prepares a new connection. Returns its service too, if that is raw TCP.
    async fn open(
        &self,
        socket: Socket,
        worker: &Worker,
    ) -> io::Result<(ClientStream, Option<Arc<WorkerUpstream>>)> {
        let local = self.service();
        if let ListenerTarget::Inbound(inbound) = self {
            return Ok((
                inbound.admit(socket, worker).await?,
                local.filter(|local| local.upstream.is_tcp()),
            ));
        }
        if let Some(local) = &local {
            // A client that speaks first shows its protocol itself.
            tokio::select! {
                biased;
                () = local.wait_for_protocol() => {}
                readable = socket.readable() => readable?,
            }
        }
        Ok((
            ClientStream::Plain(socket),
            local.filter(|local| local.is_tcp()),
        ))
    }

    /// Returns the service of a request.
    #[inline]
    fn find(&self, request: &Request<RequestBody>) -> Result<Arc<WorkerUpstream>, Box<FindError>> {
        match self {
            ListenerTarget::Upstream(local) => Ok(Arc::clone(&local.read())),
            ListenerTarget::Inbound(inbound) => Ok(Arc::clone(inbound.application())),
            ListenerTarget::Outbound(outbound) => outbound.find(request).map_err(Box::new),
        }
    }

    /// Returns where a connection goes whose client does not speak HTTP; none where HTTP is
    /// required.
    fn raw(&self) -> Option<Arc<WorkerUpstream>> {
        let local = match self {
            ListenerTarget::Upstream(local) => Arc::clone(&local.read()),
            ListenerTarget::Inbound(inbound) => inbound.without_mesh()?,
            ListenerTarget::Outbound(_) => return None,
        };
        local.upstream.detects_tcp().then_some(local)
    }
}

/// An open listener.
struct Port {
    listener: Listener,
    is_shared: bool,
    target: Arc<ListenerTarget>,
    expects_header: bool,
}

/// The targets of the open listeners, each with the token that is cancelled when it closes.
type SharedTargets = Arc<Mutex<Vec<(Weak<ListenerTarget>, CancellationToken)>>>;

impl Worker {
    /// Serves the listeners that it receives until the shutdown is complete. Call it on the
    /// worker's own runtime.
    ///
    /// # Errors
    /// When a listener cannot be registered with the runtime.
    pub(crate) async fn run(
        self: Arc<Worker>,
        mut listeners: mpsc::UnboundedReceiver<OpenListener>,
        mut phase: watch::Receiver<ShutdownPhase>,
    ) -> io::Result<()> {
        let accepting = TaskTracker::new();
        let targets = SharedTargets::default();
        let sweeping = tokio::spawn(Arc::clone(&self).sweep(Arc::clone(&targets)));
        // A closed channel means that the server was dropped; then every phase counts as reached.
        let mut closing = phase.clone();
        let mut closing = pin!(closing.wait_for(|phase| *phase >= ShutdownPhase::Closing));
        let _ = phase
            .wait_for(|phase| *phase >= ShutdownPhase::Serving)
            .await;
        loop {
            let open = tokio::select! {
                biased;
                _ = &mut closing => break,
                Some(listener) = listeners.recv() => listener,
            };
            let port = Port {
                is_shared: open.bound.is_shared,
                listener: Listener::open(open.bound)?,
                target: open.target,
                expects_header: open.expects_header,
            };
            targets
                .lock()
                .push((Arc::downgrade(&port.target), open.closed.clone()));
            accepting.spawn(Arc::clone(&self).accept(port, open.closed, phase.clone()));
        }
        accepting.close();
        accepting.wait().await;
        match self.replaced.load(Relaxed) {
            true => self.connections.finish_when_used(),
            false => self.connections.send(ShutdownSignal::Finish),
        }
        self.tasks.close();
        tokio::select! {
            () = self.tasks.wait() => {}
            _ = phase.wait_for(|phase| *phase >= ShutdownPhase::Aborting) => {
                self.connections.send(ShutdownSignal::Drop);
                self.tasks.wait().await;
            }
        }
        sweeping.abort();
        Ok(())
    }

    async fn sweep(self: Arc<Worker>, targets: SharedTargets) {
        let mut interval = tokio::time::interval(SWEEP);
        interval.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
        loop {
            interval.tick().await;
            let tick = self.ticks.fetch_add(1, Relaxed) + 1;
            self.connections.sweep();
            self.tunnels.sweep();
            if tick.is_multiple_of(STALE_SWEEPS) {
                targets.lock().retain(|(target, closed)| {
                    let Some(target) = target.upgrade().filter(|_| !closed.is_cancelled()) else {
                        return false;
                    };
                    match &*target {
                        ListenerTarget::Upstream(local) => local.read().close_stale_connections(),
                        ListenerTarget::Outbound(outbound) => outbound.close_stale_connections(),
                        ListenerTarget::Inbound(_) => {}
                    }
                    true
                });
            }
        }
    }

    async fn accept(
        self: Arc<Worker>,
        port: Port,
        closed: CancellationToken,
        mut phase: watch::Receiver<ShutdownPhase>,
    ) {
        let closing = async move {
            tokio::select! {
                _ = phase.wait_for(|phase| *phase >= ShutdownPhase::Closing) => {}
                () = closed.cancelled() => {}
            }
        };
        let mut closing = pin!(closing);
        loop {
            let permit = tokio::select! {
                biased;
                () = &mut closing => break,
                permit = Arc::clone(&self.permits).acquire_owned() => permit,
            };
            // The semaphore is never closed.
            let Ok(permit) = permit else { break };
            let accepted = tokio::select! {
                biased;
                () = &mut closing => break,
                accepted = port.listener.accept() => accepted,
            };
            match accepted {
                Ok((socket, address)) => self.admit(socket, address, &port, permit),
                Err(error) => {
                    self.counters.accept_errors.fetch_add(1, Relaxed);
                    tracing::warn!(
                        error = &error as &dyn std::error::Error,
                        "could not accept a client connection; retrying"
                    );
                    tokio::time::sleep(ACCEPT_PAUSE).await;
                }
            }
        }
        if port.is_shared || self.replaced.load(Relaxed) {
            // The queue remains, and another process accepts what is in it.
            return;
        }
        // The kernel has already completed the handshake of the queued connections. They would be
        // reset when the listener closes, so they are still served.
        while let Some(Ok((socket, address))) = port.listener.accept().now_or_never() {
            let Ok(permit) = Arc::clone(&self.permits).try_acquire_owned() else {
                break;
            };
            self.admit(socket, address, &port, permit);
        }
    }

    fn admit(
        self: &Arc<Worker>,
        socket: Socket,
        address: IpAddr,
        port: &Port,
        permit: tokio::sync::OwnedSemaphorePermit,
    ) {
        self.counters.accepted.fetch_add(1, Relaxed);
        self.counters.open.fetch_add(1, Relaxed);
        let worker = Arc::clone(self);
        let target = Arc::clone(&port.target);
        let expects_header = port.expects_header;
        self.tasks.spawn(async move {
            let counted = Counted(Arc::clone(&worker), permit);
            if let Err(error) = worker.serve(socket, address, target, expects_header).await {
                tracing::debug!(
                    error = &error as &dyn std::error::Error,
                    client = %address,
                    "client connection failed"
                );
            }
            drop(counted);
        });
    }

    async fn serve(
        self: Arc<Worker>,
        mut socket: Socket,
        address: IpAddr,
        target: Arc<ListenerTarget>,
        expects_header: bool,
    ) -> io::Result<()> {
        // Most connections are idle HTTP/1 connections, so the other cases are boxed to keep this
        // future small.
        let ends = if expects_header {
            Box::pin(proxy_protocol::read(&mut socket)).await?
        } else {
            None
        };
        let address = ends.map_or(address, |ends| ends.source.ip());
        let (socket, raw) = Box::pin(target.open(socket, &self)).await?;
        let caller = socket.caller().cloned();
        if let Some(local) = raw {
            let link = Link::accepted(socket, Bytes::new());
            let caller = caller.map(|caller| caller.service().into());
            Box::pin(tcp::serve(
                tcp::Client {
                    link,
                    ends,
                    address,
                    caller,
                },
                local,
                &self,
            ))
            .await;
            return Ok(());
        }
        let state = self.connections.add(ConnectionKind::Http1);
        let detected = {
            let mut detecting = pin!(ClientIo::detect(socket, Arc::clone(&state)));
            let mut first_bytes = None;
            poll_fn(|cx| {
                state.register(cx.waker());
                if let Poll::Ready(detected) = detecting.as_mut().poll(cx) {
                    return Poll::Ready(detected);
                }
                match state.signal() {
                    ShutdownSignal::Run => Poll::Pending,
                    ShutdownSignal::Drop => Poll::Ready(Ok(None)),
                    // The client connected just before the listeners closed; its first request may
                    // be on its way.
                    ShutdownSignal::Finish => {
                        let first_bytes = first_bytes
                            .get_or_insert_with(|| Box::pin(tokio::time::sleep(FIRST_BYTES_MAX)));
                        first_bytes.as_mut().poll(cx).map(|()| Ok(None))
                    }
                }
            })
            .await?
        };
        let Some((protocol, io)) = detected else {
            // This may be an unused connection in the pool of a database client.
            if let Some(local) = target
                .raw()
                .filter(|_| state.signal() != ShutdownSignal::Run)
            {
                tracing::warn!(
                    service = local.upstream.label,
                    reason = "the client sent nothing",
                    "closed a connection"
                );
            }
            return Ok(());
        };
        if protocol == ClientProtocol::Other
            && let Some(local) = target.raw()
        {
            let (stream, ahead) = io.into_stream(Bytes::new());
            Box::pin(tcp::serve(
                tcp::Client {
                    link: Link::accepted(stream, ahead),
                    ends,
                    address,
                    caller: None,
                },
                local,
                &self,
            ))
            .await;
            return Ok(());
        }
        // An HTTP/2 connection exchanges frames without any request, so only its idle time counts.
        let state = match protocol {
            ClientProtocol::Http1 | ClientProtocol::Other => state,
            ClientProtocol::Http2 => self.connections.add(ConnectionKind::Other),
        };
        let client = Arc::new(Client {
            address,
            caller,
            worker: self,
            state: Arc::clone(&state),
        });
        // In a box, because hyper keeps room for the future as long as the connection is open.
        let service = service_fn(|request: Request<Incoming>| {
            let request = RequestBody::of(request, Some(&client.state));
            let busy = RequestGuard::new(&client.state);
            let client = Arc::clone(&client);
            let target = Arc::clone(&target);
            let request = Box::new(request);
            // Outside of the future, which is never polled if the client has closed already.
            let service = target.find(&request);
            let report = Report::begin(&client, service.as_ref().ok().cloned(), || {
                Subject::Request {
                    method: request.method().clone(),
                    target: request.uri().path_and_query().cloned(),
                }
            });
            // Allocating first lets the compiler build the future in place; `Box::pin` would copy
            // its kilobytes.
            Box::into_pin(Box::write(
                Box::new_uninit(),
                answer(client, target, service, request, busy, report),
            ))
        });
        let ended = match protocol {
            // hyper rejects any other protocol as a malformed request.
            ClientProtocol::Http1 | ClientProtocol::Other => {
                let mut builder = http1::Builder::new();
                // `ConnectionTracker` enforces the time limits, instead of a timer for each
                // connection. hyper adds a date only where the instance has set
                // none (RFC 9110 section 6.6.1).
                builder
                    .header_read_timeout(None)
                    .max_headers(HEADER_COUNT_MAX);
                // `ClientIo` finds out whether a client that sends no more has left.
                builder.half_close(true);
                drive(
                    pin!(builder.serve_connection(io, service).with_upgrades()),
                    &state,
                )
                .await
            }
            ClientProtocol::Http2 => {
                let mut builder = http2::Builder::new(TokioExecutor::new());
                builder
                    .timer(TokioTimer::new())
                    .max_concurrent_streams(STREAMS_MAX)
                    .max_header_list_size(HEADERS_MAX)
                    .max_send_buf_size(SEND_BUFFER)
                    .initial_stream_window_size(STREAM_WINDOW)
                    // Uploads that an instance does not read cannot stop the others.
                    .initial_connection_window_size(STREAM_WINDOW * STREAMS_MAX);
                drive(
                    Box::pin(builder.serve_connection(io, service)).as_mut(),
                    &state,
                )
                .await
            }
        };
        if let Some(error) = ended.as_ref().err().filter(|error| error.is_parse()) {
            Report::malformed(&client, target.service(), error);
        }
        ended.map_err(io::Error::other)
    }
}

/// Counts a connection as open until it is dropped.
struct Counted(
    Arc<Worker>,
    #[expect(dead_code, reason = "held for its drop")] tokio::sync::OwnedSemaphorePermit,
);

impl Drop for Counted {
    fn drop(&mut self) {
        self.0.counters.open.fetch_sub(1, Relaxed);
    }
}

/// Handles one request. Its future should stay below 7 KB: from there on it shares the allocator's
/// pages with the read buffers of hyper, and an idle connection holds 2 KB more.
async fn answer(
    client: Arc<Client>,
    target: Arc<ListenerTarget>,
    service: Result<Arc<WorkerUpstream>, Box<FindError>>,
    mut request: Box<Request<RequestBody>>,
    busy: RequestGuard,
    mut report: Box<Report>,
) -> Result<Response<ResponseBody>, Infallible> {
    let is_http1 = request.version() <= Version::HTTP_11;
    report.join_trace(request.headers_mut(), client.worker.trace_sample);
    let mut response = match (&*target, service) {
        (_, Err(error)) => error.answer(&client, AnswerForm::of(request.headers())),
        (ListenerTarget::Upstream(_), Ok(local)) => {
            local.wait_for_protocol().await;
            forward_http::forward(&local, &client, request, &report).await
        }
        (ListenerTarget::Outbound(_), Ok(local)) => {
            outbound::call(&local, &client, request, &report).await
        }
        (ListenerTarget::Inbound(inbound), Ok(_)) => match &client.caller {
            Some(caller) => {
                Box::pin(inbound.call_from(caller, &client, request, &mut report)).await
            }
            None => inbound.call(&client, request, &mut report).await,
        },
    };
    if is_http1
        && client.worker.draining.load(Relaxed)
        && !response.headers().contains_key(CONNECTION)
    {
        // hyper closes the connection after this header, and the client does not reuse it.
        response
            .headers_mut()
            .insert(CONNECTION, HeaderValue::from_static("close"));
    }
    ResponseBody::attach(&mut response, report);
    response.body_mut().keep(busy, is_http1);
    if is_http1 {
        response.body_mut().read_ahead().await;
        client.state.begin_response();
    }
    Ok(response)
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

impl<S, E> Drain for http2::Connection<ClientIo, S, E>
where
    S: hyper::service::HttpService<Incoming, ResBody = ResponseBody>,
    S::Error: Into<Box<dyn std::error::Error + Send + Sync>>,
    E: hyper::rt::bounds::Http2ServerConnExec<S::Future, ResponseBody>,
{
    fn finish(self: Pin<&mut Self>) {
        self.graceful_shutdown();
    }
}

/// Polls a connection until it ends or its shutdown signal ends it.
async fn drive<C: Drain>(
    mut connection: Pin<&mut C>,
    state: &ConnectionState,
) -> Result<(), hyper::Error> {
    let mut finishing = false;
    poll_fn(move |cx: &mut Context<'_>| {
        let signal = state.poll_signal(cx);
        if signal == ShutdownSignal::Drop {
            return Poll::Ready(Ok(()));
        }
        let polled = connection.as_mut().poll(cx);
        if polled.is_pending() && signal == ShutdownSignal::Finish && !finishing {
            // After the poll, so that a request that has already been received is served first.
            finishing = true;
            connection.as_mut().finish();
            return connection.as_mut().poll(cx);
        }
        polled
    })
    .await
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the size of the future that a function returns.
    fn future_size<A, F>(_: impl FnOnce(A) -> F) -> usize {
        size_of::<F>()
    }

    #[test]
    fn the_future_of_a_request_is_small() {
        let size = future_size(|(client, target, service, request, busy, report)| {
            answer(client, target, service, request, busy, report)
        });
        assert!(size <= 7 * 1024, "{size} bytes");
    }
}
