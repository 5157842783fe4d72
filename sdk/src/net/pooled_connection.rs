//! A connection of the [`super::Pool`], held for one request.

use std::fmt;
use std::hash::Hash;
use std::sync::Arc;

use http::{Request, Response};
use hyper::body::Incoming;
use hyper::client::conn::http2;

use super::http1_connection::Http1Connection;
use super::idle_connections::IdleConnections;
use super::pool_settings::Protocol;
use super::received_body::ReceivedBody;
use super::relay::Relay;
use super::replay_body::ReplayBody;
use super::request_body::RequestBody;
use super::shared_connections::Stream;
use super::short_message::encode_request;

pub(super) enum Sender<K, B> {
    Http1 { sender: Http1Connection<B>, key: K, pool: Arc<IdleConnections<K, B>> },
    Http2 { sender: http2::SendRequest<ReplayBody<B>>, stream: Stream },
}

/// A connection held for one request.
pub struct PooledConnection<K, B> {
    pub(super) sender: Sender<K, B>,
    pub(super) reused: bool,
}

impl<K, B> fmt::Debug for PooledConnection<K, B> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("PooledConnection").field("reused", &self.reused).finish_non_exhaustive()
    }
}

/// Why no response arrived.
#[derive(Debug)]
pub struct SendError<B> {
    /// The request, if no byte of it was sent, so that it may be sent to any other endpoint.
    pub request: Option<Box<Request<ReplayBody<B>>>>,
    /// The cause.
    pub cause: hyper::Error,
}

impl<K: Copy + Eq + Hash + Send + 'static, B: RequestBody> PooledConnection<K, B> {
    /// Returns whether an earlier request used the connection, so that the server may have closed it since.
    #[must_use]
    pub fn is_reused(&self) -> bool {
        self.reused
    }

    /// Returns the protocol of the connection.
    #[must_use]
    pub fn protocol(&self) -> Protocol {
        match self.sender {
            Sender::Http1 { .. } => Protocol::Http1,
            Sender::Http2 { .. } => Protocol::Http2,
        }
    }

    /// Sends a request and returns the response once its headers have arrived. For HTTP/1.1 the request needs a `Host`
    /// header and an origin-form target, for HTTP/2 an absolute target.
    ///
    /// # Errors
    /// [`SendError`] when the connection closed or broke before the response headers were complete.
    pub async fn send(&mut self, request: Request<ReplayBody<B>>) -> Result<Response<Incoming>, SendError<B>> {
        let sent = match &mut self.sender {
            Sender::Http1 { sender, .. } => match sender.driven().await {
                Ok(sender) => sender.try_send_request(request).await,
                Err(cause) => return Err(SendError { request: None, cause }),
            },
            Sender::Http2 { sender, .. } => sender.try_send_request(request).await,
        };
        sent.map_err(|mut error| SendError { request: error.take_message().map(Box::new), cause: error.into_error() })
    }

    /// Encodes a request for [`Self::send_short`]; none if it needs [`Self::send`].
    pub(crate) fn encode_short(&self, request: &Request<ReplayBody<B>>, relay: &Relay<'_>) -> Option<Vec<u8>> {
        match &self.sender {
            Sender::Http1 { sender, .. } if sender.is_direct() => {
                encode_request(request, request.body().whole()?, relay)
            }
            _ => None,
        }
    }

    /// As [`Self::send`], for an encoded request and its extensions.
    pub(crate) async fn send_short(
        &mut self,
        message: &[u8],
        extensions: &http::Extensions,
        relay: &Relay<'_>,
    ) -> Result<Response<ReceivedBody>, SendError<B>> {
        let Sender::Http1 { sender, .. } = &mut self.sender else { unreachable!("only HTTP/1.1 has short requests") };
        sender.send_short(message, extensions, relay).await.map_err(|cause| SendError { request: None, cause })
    }

    /// Ends the use of an HTTP/2 connection for further requests, because its server refuses them or it broke. Its other
    /// streams continue.
    pub(crate) fn retire(&self) {
        if let Sender::Http2 { stream, .. } = &self.sender {
            stream.retire_connection();
        }
    }

    /// Returns the connection to the pool. Call it when the response has been read to its end.
    pub fn give_back(self) {
        if let Sender::Http1 { sender, key, pool } = self.sender {
            pool.put(key, sender);
        }
    }
}
