//! The HTTP sockets: accepts connections, limits them, and drains them when the node stops.
//!
//! A connection that begins with the HTTP/2 preface (RFC 9113, section 3.4) uses HTTP/2, so that
//! all blocking queries of a client can share one connection. Others use HTTP/1.1. With TLS, ALPN
//! decides (RFC 7301).

use std::convert::Infallible;
use std::io;
use std::net::{IpAddr, Ipv4Addr};
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use callboard_cluster::client_connections::{ClientConnections, ConnectionPermit, CountedApart};
use callboard_cluster::descriptors::{Descriptor, Purpose};
use callboard_cluster::sockets::Stream;
use callboard_cluster::tls::Tls;
use callboard_proto::http2::{EARLY_RESETS_MAX, STREAM_ERRORS_MAX};
use futures_util::FutureExt as _;
use futures_util::future::BoxFuture;
use http::{Request, StatusCode};
use hyper::body::Incoming;
use hyper::server::conn::{http1, http2};
use hyper::service::service_fn;
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use socket2::{SockRef, TcpKeepalive};
use tokio::io::{AsyncRead, AsyncWrite, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpStream, UnixListener, UnixStream};
use tokio_rustls::TlsAcceptor;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;
use tracing::{debug, warn};

use crate::api::Api;
use crate::guard::limits::Rejection;
use crate::response::reply::Response;
use crate::serve::dispatch::{Peer, handle};
use crate::serve::header_timer::{HeaderTimer, Requests};

#[cfg(test)]
mod tests;

/// How long a client may take to send the headers of a request once they have begun.
const HEADER_MAX: Duration = Duration::from_secs(120);
/// TCP keepalive finds the clients that vanished without closing the connection: the idle time
/// before a probe, and between two probes.
const PROBE_AFTER: Duration = Duration::from_secs(60);
const PROBE_INTERVAL: Duration = Duration::from_secs(15);
/// How long a TLS handshake may take.
const HANDSHAKE_MAX: Duration = Duration::from_secs(10);
/// How long open requests may take when the node stops.
const DRAIN_MAX: Duration = Duration::from_secs(5);
/// The time between two clearings of the caches of encoded responses.
const CACHE_LIFE: Duration = Duration::from_secs(10);
/// The first bytes of an HTTP/2 connection; no HTTP/1 method begins with them.
const PREFACE_START: &[u8; 4] = b"PRI ";
/// The pause before a connection with fewer bytes is checked again.
const PREFACE_PAUSE: Duration = Duration::from_millis(5);
/// The maximum number of concurrent requests on an HTTP/2 connection, blocking queries included.
const STREAMS_MAX: u32 = 1024;
/// The largest header list of an HTTP/2 request, in bytes.
const HEADER_LIST_MAX: u32 = 16 * 1024;
/// HTTP/2 flow control windows, in bytes: per stream, and per connection.
const STREAM_WINDOW: u32 = 64 * 1024;
const CONNECTION_WINDOW: u32 = 1024 * 1024;
/// The maximum number of response bytes buffered for a slow HTTP/2 stream.
const SEND_BUFFER_MAX: usize = 64 * 1024;
/// HTTP/2 keepalive: the idle time before a ping, and the time for its response.
const PING_INTERVAL: Duration = Duration::from_secs(60);
const PING_TIMEOUT: Duration = Duration::from_secs(20);
/// All connections over Unix sockets count as this client address.
const LOCAL: IpAddr = IpAddr::V4(Ipv4Addr::UNSPECIFIED);

/// A socket that accepts HTTP connections.
#[derive(Debug)]
pub enum HttpListener {
    /// A TCP port.
    Tcp(TcpListener),
    /// A TCP port with TLS.
    Tls(TcpListener, Arc<Tls>),
    /// A Unix socket; HTTP/1.1 only.
    Unix(UnixListener),
}

/// The encryption of a connection.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Security {
    None,
    Tls,
}

impl Security {
    /// Adds a header for browsers, which must not guess the content type.
    fn mark(self, response: &mut Response) {
        if self == Security::Tls {
            let name = http::header::X_CONTENT_TYPE_OPTIONS;
            response
                .headers_mut()
                .insert(name, http::HeaderValue::from_static("nosniff"));
        }
    }
}

/// An accepted connection.
enum AcceptedStream {
    Tcp(TcpStream),
    Tls(TcpStream, TlsAcceptor),
    Unix(UnixStream),
}

impl HttpListener {
    async fn accept(&self) -> io::Result<(AcceptedStream, IpAddr)> {
        match self {
            HttpListener::Tcp(listener) => listener
                .accept()
                .await
                .map(|(stream, peer)| (AcceptedStream::Tcp(stream), peer.ip())),
            HttpListener::Tls(listener, tls) => {
                let (stream, peer) = listener.accept().await?;
                // Read for each connection, because certificates can be reloaded.
                Ok((
                    AcceptedStream::Tls(stream, TlsAcceptor::from(tls.server_config())),
                    peer.ip(),
                ))
            }
            HttpListener::Unix(listener) => listener
                .accept()
                .await
                .map(|(stream, _)| (AcceptedStream::Unix(stream), LOCAL)),
        }
    }
}

/// Serves requests until `stop` is cancelled, then gives open ones `DRAIN_MAX` to finish.
pub fn serve(
    api: Arc<Api>,
    listeners: Vec<HttpListener>,
    stop: CancellationToken,
) -> BoxFuture<'static, ()> {
    Box::pin(async move {
        let clients = ClientConnections::default();
        let connections = TaskTracker::new();
        let loops = listeners
            .iter()
            .map(|listener| accept(&api, listener, &clients, &connections, &stop));
        tokio::select! {
            _ = futures_util::future::join_all(loops) => {}
            () = clear_caches(&api) => {}
        }
        // Accept no new connections while open ones finish.
        drop(listeners);
        connections.close();
        if tokio::time::timeout(DRAIN_MAX, connections.wait())
            .await
            .is_err()
        {
            warn!(
                left = connections.len(),
                "stopped before all open requests completed"
            );
        }
    })
}

/// Clears the caches periodically, so that an idle node frees their memory. Readers of an unchanged
/// response pay one more encoding.
async fn clear_caches(api: &Api) {
    loop {
        tokio::time::sleep(CACHE_LIFE).await;
        api.answers.free_unchanged();
        api.feeds.whole_lines.free_unchanged();
        api.zipped.clear();
    }
}

/// Accepts the connections of one socket until `stop` is cancelled, and gives each a task.
async fn accept(
    api: &Arc<Api>,
    listener: &HttpListener,
    clients: &ClientConnections,
    connections: &TaskTracker,
    stop: &CancellationToken,
) {
    loop {
        let accepted = tokio::select! {
            accepted = listener.accept() => accepted,
            () = stop.cancelled() => return,
        };
        let (arrived, peer) = match accepted {
            Ok(accepted) => accepted,
            Err(error) => {
                // Usually file descriptors have run out: wait for some to be closed.
                warn!(
                    error = &error as &dyn std::error::Error,
                    "could not accept an HTTP connection; retrying"
                );
                tokio::time::sleep(Duration::from_millis(50)).await;
                continue;
            }
        };

        let (permit, descriptor) = match admit(api, clients, peer) {
            Ok(admitted) => admitted,
            Err(rejection) => {
                spawn_refusal(connections, arrived, rejection);
                continue;
            }
        };

        // Each poll of a cancellation token takes its lock, so every connection gets its own.
        let api = api.clone();
        let stop = stop.child_token();
        // The descriptor counts against the limit of the process until the task ends.
        let free_descriptor = |()| drop(descriptor);
        match arrived {
            AcceptedStream::Tcp(stream) => {
                connections.spawn(over_tcp(api, stream, permit, stop).map(free_descriptor))
            }
            AcceptedStream::Tls(stream, tls) => {
                connections.spawn(over_tls(api, tls, stream, permit, stop).map(free_descriptor))
            }
            AcceptedStream::Unix(stream) => {
                connections.spawn(over_unix(api, stream, permit, stop).map(free_descriptor))
            }
        };
    }
}

/// Tells a client why its connection is rejected. Without a descriptor for that, it is only closed.
fn spawn_refusal(connections: &TaskTracker, arrived: AcceptedStream, rejection: Rejection) {
    let Ok(descriptor) = Descriptor::take(Purpose::Refusal) else {
        return;
    };

    let release = |()| drop(descriptor);
    match arrived {
        AcceptedStream::Tcp(stream) => {
            connections.spawn(refuse(stream, rejection).map(release));
        }
        AcceptedStream::Unix(stream) => {
            connections.spawn(refuse(stream, rejection).map(release));
        }
        // A client that expects TLS could not read a plain text response.
        AcceptedStream::Tls(..) => {}
    }
}

/// Counts a connection against the limit of its address and that of the process.
fn admit(
    api: &Api,
    clients: &ClientConnections,
    peer: IpAddr,
) -> Result<(ConnectionPermit, Descriptor), Rejection> {
    let max = api.limits.load().connections_per_client;
    let Some(permit) = clients.enter(peer, max) else {
        let text = format!(
            "Your IP is issuing too many concurrent connections, please rate limit your calls \
             (limits.http_max_conns_per_client = {max})\n"
        );
        return Err((StatusCode::TOO_MANY_REQUESTS, text));
    };
    let descriptor = Descriptor::take(Purpose::Client);
    Ok((
        permit,
        descriptor.map_err(|error| (StatusCode::SERVICE_UNAVAILABLE, format!("{error}\n")))?,
    ))
}

/// Serves a connection without TLS, in the version of HTTP that its first bytes show.
async fn over_tcp(
    api: Arc<Api>,
    stream: TcpStream,
    permit: ConnectionPermit,
    stop: CancellationToken,
) {
    configure(&stream);
    let _open = api.telemetry.connection();

    let is_http2 = tokio::select! {
        is_http2 = begins_with_preface(&stream) => is_http2,
        () = stop.cancelled() => return,
    };

    let stream = Box::new(stream);
    let peer = Some(permit.address);
    let result = match is_http2 {
        // Boxed, so that a blocked HTTP/1 connection does not carry the larger state of an HTTP/2
        // one.
        Ok(true) => Box::pin(serve_http2(&api, stream, Security::None, peer, stop)).await,
        Ok(false) => serve_http1(&api, stream, Security::None, peer, &permit, stop).await,
        Err(error) => Err(error),
    };
    log_close(result);
    drop(permit);
}

/// Serves a connection with TLS, in the version of HTTP that ALPN selects.
async fn over_tls(
    api: Arc<Api>,
    acceptor: TlsAcceptor,
    stream: TcpStream,
    permit: ConnectionPermit,
    stop: CancellationToken,
) {
    configure(&stream);
    let _open = api.telemetry.connection();

    let handshake = tokio::select! {
        handshake = tokio::time::timeout(HANDSHAKE_MAX, acceptor.accept(stream)) => handshake,
        () = stop.cancelled() => return,
    };

    let peer = Some(permit.address);
    let result = match handshake {
        Err(_elapsed) => {
            debug!("TLS handshake timed out");
            return;
        }
        Ok(Err(error)) => {
            debug!(
                error = &error as &dyn std::error::Error,
                "TLS handshake failed"
            );
            return;
        }
        Ok(Ok(stream)) if stream.get_ref().1.alpn_protocol() == Some(b"h2") => {
            Box::pin(serve_http2(
                &api,
                Box::new(stream),
                Security::Tls,
                peer,
                stop,
            ))
            .await
        }
        Ok(Ok(stream)) => {
            Box::pin(serve_http1(
                &api,
                Box::new(stream),
                Security::Tls,
                peer,
                &permit,
                stop,
            ))
            .await
        }
    };
    log_close(result);
    drop(permit);
}

async fn over_unix(
    api: Arc<Api>,
    stream: UnixStream,
    permit: ConnectionPermit,
    stop: CancellationToken,
) {
    let _open = api.telemetry.connection();
    log_close(serve_http1(&api, Box::new(stream), Security::None, None, &permit, stop).await);
    drop(permit);
}

fn log_close(result: io::Result<()>) {
    if let Err(error) = result {
        debug!(
            error = &error as &dyn std::error::Error,
            "HTTP connection closed with an error"
        );
    }
}

/// Sets the options of a socket. Requests are served even if this fails.
fn configure(stream: &TcpStream) {
    let probes = TcpKeepalive::new()
        .with_time(PROBE_AFTER)
        .with_interval(PROBE_INTERVAL);
    let set = stream
        .set_nodelay(true)
        .and_then(|()| SockRef::from(stream).set_tcp_keepalive(&probes));
    if let Err(error) = set {
        debug!(
            error = &error as &dyn std::error::Error,
            "setting options of an HTTP connection failed"
        );
    }
}

/// Peeks at the first bytes of a connection, for which the client may take its time.
async fn begins_with_preface(stream: &TcpStream) -> io::Result<bool> {
    let mut start = [0; PREFACE_START.len()];
    stream.peek(&mut start).await?;

    let over = tokio::time::Instant::now() + HEADER_MAX;
    loop {
        let length = stream.peek(&mut start).await?;
        let begins = PREFACE_START.starts_with(&start[..length]);
        if length == PREFACE_START.len() || !begins || length == 0 {
            return Ok(begins && length > 0);
        }
        if tokio::time::Instant::now() >= over {
            return Err(io::ErrorKind::TimedOut.into());
        }
        // Peeked bytes keep the socket readable, so waiting for readiness would spin.
        tokio::time::sleep(PREFACE_PAUSE).await;
    }
}

/// Serves HTTP/1.1. The stream is boxed, so that hyper is compiled once for all kinds of sockets.
async fn serve_http1(
    api: &Api,
    stream: Box<dyn Stream>,
    security: Security,
    peer: Option<IpAddr>,
    permit: &ConnectionPermit,
    stop: CancellationToken,
) -> io::Result<()> {
    let peer = Peer {
        address: peer,
        tls: security == Security::Tls,
    };
    let answer = |request| async move {
        let mut response = handle(api, request, peer).await;
        security.mark(&mut response);
        if response.extensions().get::<CountedApart>().is_some() {
            permit.count_apart(api.limits.load().connections_per_client);
        }
        response
    };
    one_by_one(stream, api.limits.load().header_bytes_max, answer, stop).await
}

/// Responds to the requests of an HTTP/1.1 connection one after the other, for as long as the
/// client keeps it open.
async fn one_by_one<S, A>(
    stream: S,
    header_bytes_max: usize,
    answer: impl Fn(Request<Incoming>) -> A,
    stop: CancellationToken,
) -> io::Result<()>
where
    S: AsyncRead + AsyncWrite + Send + Unpin + 'static,
    A: Future<Output = Response>,
{
    let requests = Requests::default();
    let stream = TokioIo::new(HeaderTimer::new(stream, requests.clone(), HEADER_MAX));
    let service = service_fn(|request| {
        // Before the first poll: the connection is read again in between, which would start the
        // timer for headers.
        requests.step();
        answer(request)
            .inspect(|_| requests.step())
            .map(Ok::<_, Infallible>)
    });

    let mut connection = pin!(
        http1::Builder::new()
            .max_buf_size(header_bytes_max)
            .serve_connection(stream, service)
    );

    let served = tokio::select! {
        // A request that has arrived must be read before the shutdown.
        biased;
        result = connection.as_mut() => result,
        () = stop.cancelled() => {
            connection.as_mut().graceful_shutdown();
            connection.await
        }
    };
    served.map_err(io::Error::other)
}

/// Serves HTTP/2: concurrent requests, each in its own task.
async fn serve_http2(
    api: &Arc<Api>,
    stream: Box<dyn Stream>,
    security: Security,
    peer: Option<IpAddr>,
    stop: CancellationToken,
) -> io::Result<()> {
    let peer = Peer {
        address: peer,
        tls: security == Security::Tls,
    };
    let service = service_fn(|request: Request<Incoming>| {
        let api = api.clone();
        async move {
            let mut response = handle(&api, request, peer).await;
            security.mark(&mut response);
            Ok::<_, Infallible>(response)
        }
    });

    let connection = http2::Builder::new(TokioExecutor::new())
        .timer(TokioTimer::new())
        .max_concurrent_streams(STREAMS_MAX)
        .max_pending_accept_reset_streams(EARLY_RESETS_MAX)
        .max_local_error_reset_streams(STREAM_ERRORS_MAX)
        .max_header_list_size(HEADER_LIST_MAX)
        .initial_stream_window_size(STREAM_WINDOW)
        .initial_connection_window_size(CONNECTION_WINDOW)
        .max_send_buf_size(SEND_BUFFER_MAX)
        .keep_alive_interval(PING_INTERVAL)
        .keep_alive_timeout(PING_TIMEOUT)
        .serve_connection(TokioIo::new(stream), service);

    // At a stop, the open streams may still finish.
    let mut connection = pin!(connection);
    let served = tokio::select! {
        result = connection.as_mut() => result,
        () = stop.cancelled() => {
            connection.as_mut().graceful_shutdown();
            connection.await
        }
    };
    served.map_err(io::Error::other)
}

/// Writes an HTTP/1.1 response without reading a request, and closes the connection.
async fn refuse<S: AsyncRead + AsyncWrite + Unpin>(mut stream: S, (status, text): Rejection) {
    let answer = format!(
        "HTTP/1.1 {status}\r\nContent-Type: text/plain; charset=utf-8\r\nContent-Length: \
         {}\r\nConnection: close\r\n\r\n{text}",
        text.len()
    );
    let result: io::Result<()> = async {
        stream.write_all(answer.as_bytes()).await?;
        stream.shutdown().await
    }
    .await;
    if let Err(error) = result {
        debug!(
            error = &error as &dyn std::error::Error,
            "could not send the rejection of a connection"
        );
        return;
    }
    crate::request::body::refused(stream).await;
}
