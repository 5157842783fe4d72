//! Accepts the connections of the admin port, and passes their requests to a function.
//!
//! The accept loop of the other ports does not fit: this port must still respond while those are at
//! their limit of connections, or have closed for a shutdown.

use std::convert::Infallible;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use http::{Request, Response, StatusCode};
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::{TokioIo, TokioTimer};
use tokio::sync::Semaphore;

use super::response::{Body, text};
use crate::clients::browsers::{BrowserGuard, explain};
use crate::clients::proxy_protocol;
use crate::clients::request_body::RequestBody;
use crate::ports::socket::{Listener, Socket};

/// Connections served at once; further ones wait.
const CONNECTIONS_MAX: usize = 64;
/// The time limit for a request head, and for an idle connection.
const HEADER_TIMEOUT: Duration = Duration::from_secs(30);
/// Pause after a failed accept, so that the loop does not spin.
const ACCEPT_PAUSE: Duration = Duration::from_millis(50);
/// What other hosts may ask for: metrics, and the probes and hooks of a kubelet.
const PUBLIC_PATHS: [&str; 4] = ["/metrics", "/ready", "/live", "/drained"];

/// Makes the response to a request. It is boxed, so that hyper is compiled once for all that respond.
type Respond = dyn Fn(Request<RequestBody>) -> BoxFuture<'static, Response<Body>> + Send + Sync;

/// Serves until it is dropped. `respond` gets each request that its client may send.
pub(super) async fn serve<F>(
    listener: &Listener,
    browsers: BrowserGuard,
    respond: impl Fn(Request<RequestBody>) -> F + Send + Sync + 'static,
) -> Infallible
where
    F: Future<Output = Response<Body>> + Send + 'static,
{
    accept(
        listener,
        browsers,
        Arc::new(move |request| Box::pin(respond(request))),
    )
    .await
}

async fn accept(listener: &Listener, browsers: BrowserGuard, respond: Arc<Respond>) -> Infallible {
    let permits = Arc::new(Semaphore::new(CONNECTIONS_MAX));
    let browsers = Arc::new(browsers);
    loop {
        // Taken before the accept, so that further connections wait in the listen queue.
        let permit = Arc::clone(&permits)
            .acquire_owned()
            .await
            .expect("the semaphore is never closed");
        let (socket, is_local) = match listener.accept().await {
            Ok((socket, peer)) => (socket, peer.to_canonical().is_loopback()),
            Err(error) => {
                tracing::warn!(
                    error = &error as &dyn std::error::Error,
                    "could not accept a connection on the admin port; retrying"
                );
                tokio::time::sleep(ACCEPT_PAUSE).await;
                continue;
            }
        };

        let respond = Arc::clone(&respond);
        let browsers = Arc::clone(&browsers);
        tokio::spawn(async move {
            // A client that disconnects or stays silent is not an error.
            let _ = serve_connection(socket, is_local, &browsers, &*respond).await;
            drop(permit);
        });
    }
}

async fn serve_connection(
    mut socket: Socket,
    is_local: bool,
    browsers: &BrowserGuard,
    respond: &Respond,
) -> io::Result<()> {
    // A load balancer sends its header with health checks too. Its clients are never local.
    let is_relayed =
        tokio::time::timeout(HEADER_TIMEOUT, proxy_protocol::skip(&mut socket)).await??;
    let is_local = is_local && !is_relayed;

    let service = service_fn(move |request| {
        // No path reads a body. This wrapper discards it, so that the response is not lost.
        let request = RequestBody::of(request, None);
        let admitted = admit(&request, is_local, browsers).map(|()| respond(request));
        async move {
            Ok::<_, Infallible>(match admitted {
                Ok(response) => response.await,
                Err(reason) => text(StatusCode::FORBIDDEN, reason + "\n"),
            })
        }
    });
    let connection = http1::Builder::new()
        .timer(TokioTimer::new())
        .header_read_timeout(HEADER_TIMEOUT)
        .serve_connection(TokioIo::new(socket), service);
    connection.await.map_err(io::Error::other)
}

/// Returns why a request is refused, if it is. The port has no authentication.
fn admit<B>(request: &Request<B>, is_local: bool, browsers: &BrowserGuard) -> Result<(), String> {
    if !is_local && !PUBLIC_PATHS.contains(&request.uri().path()) {
        return Err(format!(
            "this path is only for callers on a loopback address; others may use {}",
            PUBLIC_PATHS.join(", ")
        ));
    }
    browsers
        .check_admin(request)
        .map_err(|refusal| explain(&refusal))
}
