//! Requests with a streamed response or body: change streams, presences, downloads and uploads.
//!
//! Unlike those of `failover`, such a request goes to another server only if no byte of it was
//! sent.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use http::{HeaderMap, Method, StatusCode};
use tracing::debug;

use super::api_request::{ApiRequest, ApiResponse, Idempotency, RequestKind};
use super::http2_detection::{ServerProtocol, StreamSlot};
use super::line_stream::{LineStream, QueryResponse};
use super::round_trip::{self, is_change_stream};
use super::servers::{Refresh, Server};
use super::streamed_response::StreamedResponse;
use super::transport::Transport;
use crate::error::{Error, chain};
use crate::net::{Bounds, Pool, RequestBody};

impl Transport {
    /// Asks the best ranked server for a change stream: an endless response with a line for each
    /// change. A server without that feature treats the request as an ordinary blocking query, and
    /// its complete response is returned.
    ///
    /// Returns `None` if there is no usable response. Errors are not returned, because the caller
    /// then sends the query by [`Self::wait`], which tries the other servers too and reports them.
    pub(crate) async fn follow(&self, target: &str, timeout: Duration) -> Option<QueryResponse> {
        self.log_in().await.ok()?;
        self.resolve(Refresh::Periodic).await;
        let server = self.preferred()?;

        // Streams are used only over HTTP/2. Over HTTP/1.1, each would need a connection of its
        // own.
        let ServerProtocol::Http2 { streams } = self.protocol(&server).await else {
            return None;
        };

        let request = ApiRequest::get(target, RequestKind::ChangeStream, timeout);
        // A connection carries at most `streams` streams. The slot reserves one, and names its
        // connection.
        let slot = StreamSlot::take(&server.stream_slots, streams);
        let token = self.token();
        let key = (server.id, slot.connection());
        let fresh = false;
        let opening = self
            .requester
            .begin(&self.http2_pool, key, &server, request, fresh);
        let (connection, response) = match tokio::time::timeout(timeout, opening).await {
            Ok(Ok(opened)) => opened,
            Ok(Err(failure)) => return self.give_up_stream(&server, chain(&failure.error)).await,
            Err(_elapsed) => {
                let error = format!("no response for {timeout:?}");
                return self.give_up_stream(&server, error).await;
            }
        };

        if is_change_stream(response.headers()) {
            self.record_response(&server, &request, response.status(), response.headers());
            let stream = LineStream::new(response, Arc::clone(&server), &request, connection, slot);
            return Some(QueryResponse::Stream(stream));
        }

        // A server without change streams responds as to any blocking query.
        let response = match round_trip::read_whole(connection, response, &server, request).await {
            Ok(response) => response,
            Err(failure) => return self.give_up_stream(&server, chain(&failure.error)).await,
        };

        // If the ACL token was refused and is being replaced, give up without blaming the server.
        // The caller's next query carries the new token.
        self.forget_rejected_login(&response, token.as_ref());
        if self.is_refused_for_old_token(&response, token.as_ref()) {
            return None;
        }

        if response.status.is_server_error() {
            let error = response.status.to_string();
            return self.give_up_stream(&server, error).await;
        }
        self.record_response(&server, &request, response.status, &response.headers);
        Some(QueryResponse::Complete(response))
    }

    /// Records that a server failed to open a change stream. Returns none, as the result of
    /// [`Self::follow`].
    async fn give_up_stream(&self, server: &Server, error: String) -> Option<QueryResponse> {
        debug!(server = %server, error, "no change stream; sending a blocking query");
        self.servers.failed(server);
        server.forget_detected().await;
        None
    }

    /// Records a response whose duration says nothing about the server's latency.
    fn record_response(
        &self,
        server: &Server,
        request: &ApiRequest<'_>,
        status: StatusCode,
        headers: &HeaderMap,
    ) {
        if request.finds_no_leader(status, headers) {
            self.servers.leaderless(server);
        } else {
            self.servers.recovered(server);
        }
    }

    /// Records that the server of a stream has no leader. Returns whether there is another server
    /// to follow.
    pub(crate) fn record_leaderless(&self, stream: &LineStream) -> bool {
        self.servers.leaderless(&stream.server)
    }

    /// Sends a request to the first reachable server, once. The body of the response is read chunk
    /// by chunk.
    ///
    /// # Errors
    /// [`Error::Unreachable`] for the last server tried, [`Error::Timeout`] when the response
    /// headers do not arrive in time, [`Error::Answer`] when the target cannot be sent.
    pub(crate) async fn open(
        &self,
        method: &Method,
        target: &str,
        body: &Bytes,
        timeout: Duration,
    ) -> Result<StreamedResponse, Error> {
        let request = ApiRequest {
            method,
            target,
            body,
            idempotency: Idempotency::Unsafe,
            timeout,
            kind: RequestKind::Other,
            joins_watches: false,
            token: None,
        };
        self.open_any(request).await
    }

    /// Sends a PUT request with a streamed body to the first reachable server, once.
    pub(crate) async fn upload(
        &self,
        target: &str,
        body: impl RequestBody,
        timeout: Duration,
    ) -> Result<ApiResponse, Error> {
        let no_body = Bytes::new();
        let request = ApiRequest::new(&Method::PUT, target, &no_body, Idempotency::Unsafe, timeout);

        self.log_in().await?;
        self.servers.refresh(Refresh::IfNeeded).await;

        // A pool sends one type of body, so the transport's own pool cannot send this one.
        let pool = Pool::new(self.http1_pool.settings().clone());
        let mut last_error = Error::Closed;
        for server in self.servers.order() {
            let authority = server.address.authority();
            let connecting = pool.lease_fresh(server.id, authority, server.socket, Bounds::NONE);
            let connection = match connecting.await {
                Ok(connection) => connection,
                Err(error) => {
                    last_error = request.not_connected(&server, error.into()).error;
                    continue;
                }
            };

            // The body can be read only once, so the first server with a connection decides.
            let sending = self.requester.upload(connection, &server, request, body);
            return match tokio::time::timeout(timeout, sending).await {
                Ok(result) => result.map_err(|failure| failure.error),
                Err(_elapsed) => Err(request.timed_out(&server)),
            };
        }
        Err(last_error)
    }

    /// Opens a presence and returns it with its ID; none if the server offers none.
    pub(crate) async fn open_presence(
        &self,
        timeout: Duration,
    ) -> Result<Option<(u64, StreamedResponse)>, Error> {
        let request = ApiRequest::get("/v1/agent/presence", RequestKind::ChangeStream, timeout);
        let response = self.open_any(request).await?;

        // A 5xx becomes an error, because the caller retries an error sooner than a refusal.
        if response.status.is_server_error() {
            let response = response.whole().await?;
            return response.success(&request.doing()).map(|_| None);
        }

        let id = response
            .headers
            .get("x-callboard-presence")
            .and_then(|id| id.to_str().ok()?.parse().ok());
        Ok(id.map(|id| (id, response)))
    }

    /// Sends a request to the first reachable server, and returns once the response headers have
    /// arrived.
    async fn open_any(&self, request: ApiRequest<'_>) -> Result<StreamedResponse, Error> {
        self.log_in().await?;
        self.servers.refresh(Refresh::IfNeeded).await;

        let mut last_error = Error::Closed;
        for server in self.servers.order() {
            let opening = self.requester.open(&self.http1_pool, &server, request);
            match tokio::time::timeout(request.timeout, opening).await {
                Ok(Ok(response)) => return Ok(response),
                Ok(Err(failure)) if failure.unsent => last_error = failure.error,
                // The server may have received the request, so no other server is tried.
                Ok(Err(failure)) => return Err(failure.error),
                Err(_elapsed) => return Err(request.timed_out(&server)),
            }
        }
        Err(last_error)
    }
}
