//! Serves the connections of an axum server. axum's own loop has no settings for HTTP/2, and with
//! hyper's defaults one caller on a shared connection can stop or end the calls of all others.

use std::convert::Infallible;
use std::net::SocketAddr;
use std::pin::pin;

use axum::body::Body;
use axum::extract::{ConnectInfo, Request};
use axum::response::Response;
use axum::serve::Listener;
use callboard_proto::http2::{EARLY_RESETS_MAX, STREAM_ERRORS_MAX};
use hyper::body::Incoming;
use hyper_util::rt::{TokioExecutor, TokioIo};
use hyper_util::server::conn::auto::Builder;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;
use tower::ServiceExt as _;
use tower_service::Service;

use crate::net::{CONNECTION_WINDOW, Http2Io, REQUEST_WINDOW};

/// Serves until `stop` is cancelled and the last connection has ended. Each request has the result
/// of `peer_of` for its connection as its `ConnectInfo`.
pub(super) async fn serve<L, P, S>(
    mut listener: L,
    peer_of: fn(&L::Io, SocketAddr) -> P,
    service: S,
    stop: CancellationToken,
) where
    L: Listener<Addr = SocketAddr>,
    P: Clone + Send + Sync + 'static,
    S: Service<Request, Response = Response, Error = Infallible, Future: Send>
        + Clone
        + Send
        + 'static,
{
    let mut connections = JoinSet::new();
    loop {
        tokio::select! {
            // A connection in the queue of the listener would be reset, so the stop comes last.
            biased;
            Some(_ended) = connections.join_next() => {}
            (stream, address) = listener.accept() => {
                let peer = peer_of(&stream, address);
                connections.spawn(serve_connection(stream, peer, service.clone(), stop.clone()));
            }
            () = stop.cancelled() => break,
        }
    }

    drop(listener);
    while connections.join_next().await.is_some() {}
}

async fn serve_connection<P, S>(
    stream: impl AsyncRead + AsyncWrite + Unpin + Send + 'static,
    peer: P,
    service: S,
    stop: CancellationToken,
) where
    P: Clone + Send + Sync + 'static,
    S: Service<Request, Response = Response, Error = Infallible, Future: Send>
        + Clone
        + Send
        + 'static,
{
    let mut builder = Builder::new(TokioExecutor::new());
    builder
        .http2()
        .enable_connect_protocol()
        .initial_stream_window_size(REQUEST_WINDOW)
        .initial_connection_window_size(CONNECTION_WINDOW)
        .max_pending_accept_reset_streams(EARLY_RESETS_MAX)
        .max_local_error_reset_streams(STREAM_ERRORS_MAX);

    let service = hyper::service::service_fn(move |mut request: Request<Incoming>| {
        request.extensions_mut().insert(ConnectInfo(peer.clone()));
        service.clone().oneshot(request.map(Body::new))
    });
    let io = TokioIo::new(Http2Io::server(stream));
    let mut connection = pin!(builder.serve_connection_with_upgrades(io, service));

    // The connection is polled first, so that a request that has arrived is served.
    let served = tokio::select! {
        biased;
        served = &mut connection => served,
        () = stop.cancelled() => {
            connection.as_mut().graceful_shutdown();
            connection.await
        }
    };
    if let Err(error) = served {
        tracing::debug!(%error, "client connection failed");
    }
}
