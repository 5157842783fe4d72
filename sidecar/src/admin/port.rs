//! Accepts the connections of the admin port, and passes their requests to a function.
//!
//! The accept loop of the other ports does not fit: this port must still respond while those are at
//! their limit of connections, or have closed for a shutdown.

use std::convert::Infallible;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use http::{Request, Response};
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::{TokioIo, TokioTimer};
use tokio::sync::Semaphore;

use super::response::Body;
use crate::clients::proxy_protocol;
use crate::clients::request_body::RequestBody;
use crate::ports::socket::{Listener, Socket};

/// Connections served at once; further ones wait.
const CONNECTIONS_MAX: usize = 64;
/// The time limit for a request head, and for an idle connection.
const HEADER_TIMEOUT: Duration = Duration::from_secs(30);
/// Pause after a failed accept, so that the loop does not spin.
const ACCEPT_PAUSE: Duration = Duration::from_millis(50);

/// Serves until it is dropped. `respond` gets each request, and whether its client has a loopback
/// address.
pub(super) async fn serve<F>(
    listener: &Listener,
    respond: impl Fn(Request<RequestBody>, bool) -> F + Clone + Send + 'static,
) -> Infallible
where
    F: Future<Output = Response<Body>> + Send + 'static,
{
    let permits = Arc::new(Semaphore::new(CONNECTIONS_MAX));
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

        let respond = respond.clone();
        tokio::spawn(async move {
            // A client that disconnects or stays silent is not an error.
            let _ = serve_connection(socket, is_local, respond).await;
            drop(permit);
        });
    }
}

async fn serve_connection<F>(
    mut socket: Socket,
    is_local: bool,
    respond: impl Fn(Request<RequestBody>, bool) -> F,
) -> io::Result<()>
where
    F: Future<Output = Response<Body>>,
{
    // A load balancer sends its header with health checks too. Its clients are never local.
    let is_relayed =
        tokio::time::timeout(HEADER_TIMEOUT, proxy_protocol::skip(&mut socket)).await??;
    let is_local = is_local && !is_relayed;

    let service = service_fn(move |request| {
        // No path reads a body. This wrapper discards it, so that the response is not lost.
        let response = respond(RequestBody::of(request, None), is_local);
        async move { Ok::<_, Infallible>(response.await) }
    });
    let connection = http1::Builder::new()
        .timer(TokioTimer::new())
        .header_read_timeout(HEADER_TIMEOUT)
        .serve_connection(TokioIo::new(socket), service);
    connection.await.map_err(io::Error::other)
}
