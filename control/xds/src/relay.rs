//! Relays xDS streams to a server, for a client agent that has no copy of the registry.
//!
//! When the server fails or does not respond, the stream ends; the client keeps its resources and
//! opens another stream, which goes to another server.

use http::{Request, Response};
use hyper::body::Incoming;
use tonic::Status;
use tonic::body::Body;

use crate::Xds;

/// Passes a request of a client on to a server, and its response back.
pub(crate) async fn relay(xds: &Xds, mut request: Request<Incoming>) -> Response<Body> {
    request.headers_mut().insert(
        crate::client::TRANSLATE_HEADER,
        u16::from(xds.others.translates_addresses).into(),
    );
    match xds.cluster.relay_stream(request).await {
        Ok(response) => response.map(Body::new),
        Err(error) => Status::unavailable(error.to_string()).into_http(),
    }
}
