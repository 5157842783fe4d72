//! What carries the attempts of an HTTP call: the SDK's connection pool, or the client of another
//! library.

use std::io;
use std::sync::Arc;

use bytes::Bytes;
use http::Response;
use http_body::Body;
use hyper::body::Incoming;

use super::fault::Fault;
use super::normalize_request::BoxedRequest;
use crate::endpoint::EndpointKey;
use crate::error::Cause;
use crate::net::{
    Bounds, ConnectError, PooledConnection, Protocol, RequestBody, Upload, hyper_error,
};
use crate::snapshot::Member;

/// Sends requests with bodies of type `B` to endpoints. It never retries.
pub(crate) trait Transport<B>: Sync {
    type Connection: Connection;

    /// Returns the form that requests must have.
    fn protocol(&self) -> Protocol;

    /// Returns the host of a request to `authority`, if the transport sends it by HTTPS.
    fn https_host(&self, _authority: &str) -> Option<String> {
        None
    }

    /// Returns whether the transport can connect to a given address of a host name.
    fn takes_addresses(&self) -> bool {
        false
    }

    /// Returns a connection for one request; a new one if `fresh`. `other_service` is that of the
    /// endpoint, if it is not the called one. `address` is one of its host name, or else the endpoint
    /// itself.
    fn connect(
        &self,
        other_service: Option<&Arc<str>>,
        member: &Member,
        address: &Member,
        bounds: Bounds,
        fresh: bool,
    ) -> impl Future<Output = Result<Self::Connection, ConnectError>> + Send;

    /// Sends a request, and returns the response when its headers have arrived. `upload` observes a
    /// streamed body.
    fn send(
        &self,
        connection: &mut Self::Connection,
        request: BoxedRequest<B>,
        upload: Option<&Upload<B>>,
    ) -> impl Future<
        Output = Result<Response<<Self::Connection as Connection>::Body>, SendFailure<B>>,
    > + Send;
}

/// A connection that is held until the response has ended.
pub(crate) trait Connection: Send + Unpin + 'static {
    type Body: Body<Data = Bytes> + Send + Unpin + 'static;

    /// Returns whether the server may have closed the connection while it was idle.
    fn is_reused(&self) -> bool;

    /// Returns whether the server has ended the connection because of its pings.
    fn has_ping_complaint(&self) -> bool {
        false
    }

    /// Offers the connection to the next request.
    fn give_back(self);

    /// Converts an error into one of the body.
    fn body_error(error: io::Error) -> <Self::Body as Body>::Error;
}

/// Why no response arrived.
pub(crate) struct SendFailure<B> {
    pub(crate) fault: Fault,
    pub(crate) cause: Cause,
    /// The request, if the transport did not touch it.
    pub(crate) request: Option<BoxedRequest<B>>,
}

impl<B: RequestBody> Connection for PooledConnection<EndpointKey, B> {
    type Body = Incoming;

    fn is_reused(&self) -> bool {
        self.is_reused()
    }

    fn has_ping_complaint(&self) -> bool {
        self.has_ping_complaint()
    }

    fn give_back(self) {
        self.give_back();
    }

    fn body_error(error: io::Error) -> hyper::Error {
        hyper_error(error)
    }
}
