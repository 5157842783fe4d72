//! The gRPC ports: accepts connections and serves xDS streams on them.

use std::convert::Infallible;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use callboard_cluster::StreamHandler;
use callboard_cluster::descriptors::{Descriptor, Purpose};
use callboard_cluster::sockets::Stream;
use callboard_cluster::tls::Tls;
use callboard_proto::http2::{EARLY_RESETS_MAX, STREAM_ERRORS_MAX};
use futures_util::future::BoxFuture;
use http::{Request, Response};
use hyper::body::Incoming;
use hyper::server::conn::http2;
use hyper::service::service_fn;
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::Semaphore;
use tokio_rustls::TlsAcceptor;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;
use tonic::body::Body;
use tonic::codec::{BufferSettings, Codec};
use tonic::server::{Grpc, StreamingService};
use tonic::{Status, Streaming};
use tonic_prost::{ProstDecoder, ProstEncoder};
use tracing::{debug, warn};

use crate::Xds;
use crate::message::{DiscoveryRequest, DiscoveryResponse};
use crate::stream::{self, Responses};

/// The path of the aggregated stream.
const STREAM: &str =
    "/envoy.service.discovery.v3.AggregatedDiscoveryService/StreamAggregatedResources";
/// The maximum number of connections; further ones wait.
const CONNECTIONS_MAX: usize = 16_384;
/// The maximum number of streams of all connections. gRPC opens one for each called service, and
/// they may share a connection.
const STREAMS_MAX: u32 = 131_072;
/// How long a TLS handshake may take, and the first request after it. Connections without a request
/// would use up the connection limit.
const HANDSHAKE_MAX: Duration = Duration::from_secs(10);
/// The idle time before a keep-alive ping, and the timeout of that ping.
const PING_INTERVAL: Duration = Duration::from_secs(30);
const PING_TIMEOUT: Duration = Duration::from_secs(20);
/// How long the streams of a server that is cut off get to send their status before the connection
/// closes.
const LAST_STATUS: Duration = Duration::from_millis(100);
/// The flow control window, in bytes. Requests are short.
const WINDOW: u32 = 64 * 1024;
/// The maximum number of bytes of responses that wait for a slow client.
const SEND_BUFFER_MAX: usize = 64 * 1024;
/// The first size of the buffers of a stream, in bytes.
const BUFFER_MIN: usize = 512;

/// A socket that accepts gRPC connections.
#[derive(Debug)]
pub enum GrpcListener {
    /// Without encryption.
    Plain(TcpListener),
    /// With TLS.
    Tls(TcpListener, Arc<Tls>),
}

impl GrpcListener {
    fn socket(&self) -> &TcpListener {
        match self {
            GrpcListener::Plain(listener) | GrpcListener::Tls(listener, _) => listener,
        }
    }
}

/// Serves until `stop` is cancelled.
pub fn serve(
    xds: Arc<Xds>,
    listeners: Vec<GrpcListener>,
    stop: CancellationToken,
) -> BoxFuture<'static, ()> {
    Box::pin(async move {
        let permits = Arc::new(Semaphore::new(CONNECTIONS_MAX));
        let connections = TaskTracker::new();
        let loops = listeners
            .iter()
            .map(|listener| accept(&xds, listener, &permits, &connections, &stop));
        futures_util::future::join_all(loops).await;
        connections.close();
        connections.wait().await;
    })
}

/// Accepts the connections of one port, each into a task of its own.
async fn accept(
    xds: &Arc<Xds>,
    listener: &GrpcListener,
    permits: &Arc<Semaphore>,
    connections: &TaskTracker,
    stop: &CancellationToken,
) {
    loop {
        let Ok(permit) = permits.clone().acquire_owned().await else {
            return;
        };
        let accepted = tokio::select! {
            accepted = listener.socket().accept() => accepted,
            () = stop.cancelled() => return,
        };
        let (stream, from) = match accepted {
            Ok(accepted) => accepted,
            Err(error) => {
                // Usually file descriptors have run out: wait for some to be closed.
                warn!(
                    error = &error as &dyn std::error::Error,
                    "could not accept a gRPC connection; retrying"
                );
                tokio::time::sleep(Duration::from_millis(50)).await;
                continue;
            }
        };

        // A node that has long had no leader drops the connection, so that the client tries its
        // next address. After a mere failed stream the client would stay with this node.
        if xds.cluster.is_cut_off() {
            continue;
        }
        // The connection is dropped too if the remaining file descriptors are reserved for more
        // important purposes.
        let Ok(descriptor) = Descriptor::take(Purpose::Client) else {
            continue;
        };
        if let Err(error) = stream.set_nodelay(true) {
            debug!(
                error = &error as &dyn std::error::Error,
                "setting TCP_NODELAY failed"
            );
        }

        // Read for each connection, because certificates can be reloaded.
        let acceptor = match listener {
            GrpcListener::Plain(_) => None,
            GrpcListener::Tls(_, tls) => Some(TlsAcceptor::from(tls.server_config())),
        };
        let xds = xds.clone();
        let stop = stop.clone();
        connections.spawn(async move {
            tokio::select! {
                () = connection(xds, stream, from, acceptor) => {}
                () = stop.cancelled() => {}
            }
            drop((permit, descriptor));
        });
    }
}

async fn connection(
    xds: Arc<Xds>,
    stream: TcpStream,
    from: SocketAddr,
    acceptor: Option<TlsAcceptor>,
) {
    let Some(acceptor) = acceptor else {
        return requests(xds, Box::new(stream), from).await;
    };
    match tokio::time::timeout(HANDSHAKE_MAX, acceptor.accept(stream)).await {
        Ok(Ok(stream)) => requests(xds, Box::new(stream), from).await,
        Ok(Err(error)) => {
            debug!(error = &error as &dyn std::error::Error, %from, "TLS handshake failed");
        }
        Err(_) => debug!(%from, "TLS handshake timed out"),
    }
}

/// Serves the HTTP/2 requests of a gRPC connection, until the client closes it, sends no first
/// request in time, or this node has been without a leader for too long.
async fn requests(xds: Arc<Xds>, stream: Box<dyn Stream>, from: SocketAddr) {
    let begun = CancellationToken::new();
    let begins = begun.clone();
    let cluster = xds.cluster.clone();
    let service = service_fn(move |request| {
        begins.cancel();
        let xds = xds.clone();
        async move {
            let response = if xds.cluster.is_client_agent() {
                crate::relay::relay(&xds, request).await
            } else {
                answer(xds, request).await
            };
            Ok::<_, Infallible>(response)
        }
    });

    let serving = http2::Builder::new(TokioExecutor::new())
        .timer(TokioTimer::new())
        .max_concurrent_streams(STREAMS_MAX)
        .max_pending_accept_reset_streams(EARLY_RESETS_MAX)
        .max_local_error_reset_streams(STREAM_ERRORS_MAX)
        .initial_stream_window_size(WINDOW)
        .initial_connection_window_size(WINDOW)
        .max_send_buf_size(SEND_BUFFER_MAX)
        .keep_alive_interval(PING_INTERVAL)
        .keep_alive_timeout(PING_TIMEOUT)
        .serve_connection(TokioIo::new(stream), service);

    // `is_unused` completes only if no request arrives in time.
    let is_unused = async {
        if tokio::time::timeout(HANDSHAKE_MAX, begun.cancelled())
            .await
            .is_ok()
        {
            std::future::pending::<()>().await;
        }
    };
    // The pause lets the streams send their final status before the connection closes.
    let is_cut_off = async {
        cluster.until_cut_off().await;
        tokio::time::sleep(LAST_STATUS).await;
    };

    tokio::select! {
        () = is_cut_off => debug!(
            %from,
            "closed a gRPC connection because this node has no leader"
        ),
        served = serving => if let Err(error) = served {
            debug!(
                error = &error as &dyn std::error::Error,
                %from,
                "gRPC connection closed with an error"
            );
        },
        () = is_unused => debug!(%from, "closed a gRPC connection without a request"),
    }
}

/// Serves the streams that client agents pass on.
pub fn answer_agents(xds: Arc<Xds>) -> StreamHandler {
    Box::new(move |request| Box::pin(answer(xds.clone(), request)))
}

/// Serves one request of a client.
async fn answer(xds: Arc<Xds>, request: Request<Incoming>) -> Response<Body> {
    if request.uri().path() != STREAM {
        let path = request.uri().path();
        return Status::unimplemented(format!("{path} is not served; {STREAM} is")).into_http();
    }
    if xds.telemetry.xds().streams.get() >= i64::from(STREAMS_MAX) {
        return Status::resource_exhausted(format!(
            "this node serves at most {STREAMS_MAX} xDS streams"
        ))
        .into_http();
    }
    Grpc::new(SmallBuffers)
        .streaming(Aggregated(xds), request)
        .await
}

/// Protocol buffers without the 16 KB that tonic reserves for each stream. Its buffers grow with
/// the messages.
struct SmallBuffers;

impl Codec for SmallBuffers {
    type Encode = DiscoveryResponse;
    type Decode = DiscoveryRequest;
    type Encoder = ProstEncoder<DiscoveryResponse>;
    type Decoder = ProstDecoder<DiscoveryRequest>;

    fn encoder(&mut self) -> Self::Encoder {
        ProstEncoder::new(BufferSettings::new(BUFFER_MIN, SEND_BUFFER_MAX))
    }

    fn decoder(&mut self) -> Self::Decoder {
        ProstDecoder::new(BufferSettings::new(BUFFER_MIN, SEND_BUFFER_MAX))
    }
}

/// The aggregated discovery service.
struct Aggregated(Arc<Xds>);

impl StreamingService<DiscoveryRequest> for Aggregated {
    type Response = DiscoveryResponse;
    type ResponseStream = Responses;
    type Future = std::future::Ready<Result<tonic::Response<Responses>, Status>>;

    fn call(&mut self, request: tonic::Request<Streaming<DiscoveryRequest>>) -> Self::Future {
        let (headers, _, requests) = request.into_parts();
        std::future::ready(Ok(tonic::Response::new(stream::open(
            self.0.clone(),
            headers,
            requests,
        ))))
    }
}
