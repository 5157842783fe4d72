//! What carries the attempts of an HTTP call: the SDK's connection pool, or the client of another library.

use std::io;

use bytes::Bytes;
use http::Response;
use http_body::Body;
use hyper::body::Incoming;

use super::fault::Fault;
use super::normalize_request::BoxedRequest;
use crate::catalog::Member;
use crate::endpoint::EndpointKey;
use crate::error::Cause;
use crate::net::{Bounds, ConnectError, Pool, PooledConnection, Protocol, RequestBody, Upload, hyper_error};

/// Sends requests with bodies of type `B` to the endpoints of one service. It never retries.
pub(crate) trait Transport<B>: Sync {
    type Connection: Connection;

    /// Returns the form that requests must have.
    fn protocol(&self) -> Protocol;

    /// Returns a connection for one request; a new one if `fresh`.
    fn connect(
        &self,
        member: &Member,
        bounds: Bounds,
        fresh: bool,
    ) -> impl Future<Output = Result<Self::Connection, ConnectError>> + Send;

    /// Sends a request, and returns the response when its headers have arrived. `upload` observes a streamed body.
    fn send(
        &self,
        connection: &mut Self::Connection,
        request: BoxedRequest<B>,
        upload: Option<&Upload<B>>,
    ) -> impl Future<Output = Result<Response<<Self::Connection as Connection>::Body>, SendFailure<B>>> + Send;
}

/// A connection that is held until the response has ended.
pub(crate) trait Connection: Send + Unpin + 'static {
    type Body: Body<Data = Bytes> + Send + Unpin + 'static;

    /// Returns whether the server may have closed the connection while it was idle.
    fn is_reused(&self) -> bool;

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

impl<B: RequestBody> Transport<B> for Pool<EndpointKey, B> {
    type Connection = PooledConnection<EndpointKey, B>;

    fn protocol(&self) -> Protocol {
        self.settings().protocol
    }

    async fn connect(&self, member: &Member, bounds: Bounds, fresh: bool) -> Result<Self::Connection, ConnectError> {
        let (key, endpoint) = (member.stats().key(), member.endpoint());
        match fresh {
            false => self.lease(key, endpoint.authority(), endpoint.socket(), bounds).await,
            true => self.lease_fresh(key, endpoint.authority(), endpoint.socket(), bounds).await,
        }
    }

    async fn send(
        &self,
        connection: &mut Self::Connection,
        request: BoxedRequest<B>,
        upload: Option<&Upload<B>>,
    ) -> Result<Response<Incoming>, SendFailure<B>> {
        connection.send(*request).await.map_err(|error| {
            let fault = Fault::of(&error.cause, upload);
            if matches!(fault, Fault::Refused | Fault::Connection) {
                connection.retire();
            }
            SendFailure { fault, cause: error.cause.into(), request: error.request }
        })
    }
}

impl<B: RequestBody> Connection for PooledConnection<EndpointKey, B> {
    type Body = Incoming;

    fn is_reused(&self) -> bool {
        self.is_reused()
    }

    fn give_back(self) {
        self.give_back();
    }

    fn body_error(error: io::Error) -> hyper::Error {
        hyper_error(error)
    }
}
