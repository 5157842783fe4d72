//! Relays xDS streams to a server, for a client agent that has no copy of the registry.
//!
//! When the server fails or does not respond, the stream ends; the client keeps its resources and opens another stream, which
//! goes to another server.

use std::time::Duration;

use http::{Request, Response};
use hyper::body::Incoming;
use hyper::client::conn::http2;
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use tonic::Status;
use tonic::body::Body;
use tracing::debug;

use crate::Xds;

/// The idle time before a keep-alive ping, and the timeout of that ping.
const PING: Duration = Duration::from_secs(5);

/// Passes a request of a client on to a server, and its response back.
pub(crate) async fn relay(xds: &Xds, request: Request<Incoming>) -> Response<Body> {
    match try_relay(xds, request).await {
        Ok(response) => response,
        Err(reason) => Status::unavailable(reason).into_http(),
    }
}

async fn try_relay(xds: &Xds, mut request: Request<Incoming>) -> Result<Response<Body>, String> {
    let (server, stream) = xds.cluster.connect_to_server().await.map_err(|error| error.to_string())?;
    let path = request.uri().path();
    let uri = http::Uri::builder().scheme("http").authority(server.to_string()).path_and_query(path).build();
    *request.uri_mut() = uri.map_err(|error| error.to_string())?;
    let agent = http::HeaderValue::from_str(xds.identity.node_name.as_str()).map_err(|error| error.to_string())?;
    request.headers_mut().insert(crate::client::AGENT_HEADER, agent);
    request.headers_mut().insert(crate::client::TRANSLATE_HEADER, u16::from(xds.others.translates_addresses).into());
    let mut settings = http2::Builder::new(TokioExecutor::new());
    settings.timer(TokioTimer::new()).keep_alive_interval(PING).keep_alive_timeout(PING).keep_alive_while_idle(true);
    let handshake = settings.handshake(TokioIo::new(stream)).await;
    let (mut sender, connection) = handshake.map_err(|error| error.to_string())?;
    tokio::spawn(async move {
        if let Err(error) = connection.await {
            debug!(error = &error as &dyn std::error::Error, %server, "the connection of an xDS stream closed");
        }
    });
    let response = sender.send_request(request).await.map_err(|error| format!("no response from {server}: {error}"))?;
    Ok(response.map(Body::new))
}
