//! A tonic server that registers and drains. Only the protocol is handled here; the rest is
//! [`crate::axum`].

use std::convert::Infallible;

use axum::extract::ConnectInfo;
use axum::serve::Listener;
use bytes::Bytes;
use callboard_proto::http2::{EARLY_RESETS_MAX, STREAM_ERRORS_MAX};
use futures_util::{FutureExt, Stream, TryFutureExt, stream};
use http::{Request, Response};
use tokio::net::TcpListener;
use tonic::body::Body;
use tonic::service::Routes;
use tonic::transport::Server;
use tonic::transport::server::{Connected, TcpConnectInfo};
use tower_layer::Layer;
use tower_service::Service;

use crate::axum::{Acceptor, Serve};
use crate::error::Cause;
use crate::net::{CONNECTION_WINDOW, Http2Io, REQUEST_WINDOW};

/// Describes a gRPC server that registers, reports its load and drains as one of
/// [`crate::axum::serve`] does.
///
/// `Request::remote_addr` works in handlers, and their calls inherit the deadline and the trace
/// context of the request.
///
/// ```no_run
/// use callboard::{Client, Service, signal};
/// use tonic::service::Routes;
///
/// # async fn example() -> Result<(), Box<dyn std::error::Error>> {
/// # let (_, users) = tonic_health::server::health_reporter();
/// let listener = tokio::net::TcpListener::bind("0.0.0.0:0").await?;
/// let drained = callboard::tonic::serve(listener, Routes::new(users))
///     .register(&Client::from_env()?, Service::new("users"))
///     .run_until_drained(signal::shutdown())
///     .await?;
/// # Ok(())
/// # }
/// ```
pub fn serve(listener: TcpListener, routes: Routes) -> Serve {
    let server = Server::builder()
        .initial_stream_window_size(REQUEST_WINDOW)
        .initial_connection_window_size(CONNECTION_WINDOW)
        .http2_max_pending_accept_reset_streams(Some(EARLY_RESETS_MAX))
        .http2_max_local_error_reset_streams(Some(STREAM_ERRORS_MAX));
    serve_with(listener, routes, server)
}

/// Describes a server as [`serve`] does, with the settings and layers of tonic's builder. As always
/// with a listener of the application, tonic ignores its TCP options; `TCP_NODELAY` is set.
/// [`Serve::probes`] over HTTP/1.1 need `accept_http1`. In the mesh, the builder's layers see a
/// request before the intentions decide about it.
///
/// A sidecar sends the calls of many clients on one connection. So that an unread upload of one does
/// not stop the others, raise the builder's `initial_connection_window_size` as [`serve`] does: to
/// `i32::MAX`.
pub fn serve_with<L, S, B>(listener: TcpListener, routes: Routes, server: Server<L>) -> Serve
where
    L: Layer<Routes, Service = S> + Send + Sync + 'static,
    S: Service<Request<Body>, Response = Response<B>, Future: Send, Error: Into<Cause> + Send>
        + Clone
        + Send
        + 'static,
    B: http_body::Body<Data = Bytes, Error: Into<Cause>> + Send + 'static,
{
    // `Serve` wraps an axum router, so the routes become one and are converted back.
    let router = routes.into_axum_router();

    Serve::new(listener, router, |acceptor, router, stop| {
        let routes = Routes::from(router).prepare();
        let stop = stop.cancelled_owned();
        match acceptor {
            Acceptor::Plain(listener) => server
                .serve_with_incoming_shutdown(routes, incoming(listener), stop)
                .boxed(),
            #[cfg(feature = "tls")]
            Acceptor::Mesh(listener) => {
                let routes = super::mesh::enforced(routes);
                server
                    .serve_with_incoming_shutdown(routes, incoming(listener), stop)
                    .boxed()
            }
        }
        .err_into()
    })
    .adapting(add_connect_info)
    .declaring("grpc")
}

fn incoming<L: Listener>(listener: L) -> impl Stream<Item = Result<Http2Io<L::Io>, Infallible>> {
    stream::unfold(listener, |mut listener| async move {
        let (stream, _address) = listener.accept().await;
        Some((Ok(Http2Io::server(stream)), listener))
    })
}

impl<S: Connected> Connected for Http2Io<S> {
    type ConnectInfo = S::ConnectInfo;

    fn connect_info(&self) -> Self::ConnectInfo {
        self.get_ref().connect_info()
    }
}

/// Gives the caller's address to axum handlers among the routes.
fn add_connect_info(request: &mut axum::extract::Request) {
    if let Some(address) = request
        .extensions()
        .get()
        .and_then(TcpConnectInfo::remote_addr)
    {
        request.extensions_mut().insert(ConnectInfo(address));
    }
}
