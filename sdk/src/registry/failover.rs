//! Sends a request to one server after another, until there is a usable response.
//!
//! A request goes to the server that `server_ranking` puts first. On failure it goes to the next
//! one, if it is idempotent or no byte of it was sent. A slow read is hedged. Every result is
//! recorded in the ranking.

use std::pin::pin;
use std::time::Duration;

use bytes::Bytes;
use http::{HeaderValue, Method};
use tokio::time::Instant;

use super::api_request::{
    ApiRequest, ApiResponse, Failure, Idempotency, RequestKind, is_blocking_query,
};
use super::http2_detection::{ServerProtocol, StreamSlot};
use super::servers::{Refresh, Server};
use super::transport::Transport;
use crate::error::Error;

/// How long each further server may take for a read, once a server without a leader has responded.
const BETTER_RESPONSE_MAX: Duration = Duration::from_millis(500);

impl Transport {
    /// Sends a request to the fastest server, and to the others while it fails. `target` is a path
    /// with its query. A read that does not block may be sent to a second server when the first
    /// is slow. Returns the first complete response that is not a 5xx, otherwise the last one.
    /// Such a read prefers the response of a server with a leader.
    ///
    /// # Errors
    /// [`Error::Unreachable`] and [`Error::Timeout`] for the last server tried, [`Error::Answer`]
    /// when the response is too large or the target cannot be sent.
    pub(crate) async fn send(
        &self,
        method: &Method,
        target: &str,
        body: &Bytes,
        idempotency: Idempotency,
        timeout: Duration,
    ) -> Result<ApiResponse, Error> {
        let request = ApiRequest::new(method, target, body, idempotency, timeout);
        self.send_with_client_token(request).await
    }

    /// Sends an idempotent request as [`Self::send`], over the HTTP/2 connection of the watches if
    /// the server supports that. A process starts many watches at once, and their first reads would
    /// each open a connection.
    pub(crate) async fn send_with_watches(
        &self,
        method: &Method,
        target: &str,
        body: &Bytes,
        timeout: Duration,
    ) -> Result<ApiResponse, Error> {
        let request = ApiRequest {
            joins_watches: true,
            ..ApiRequest::new(method, target, body, Idempotency::Safe, timeout)
        };
        self.send_with_client_token(request).await
    }

    /// Sends a request as [`Self::send`], with another token than the client's.
    pub(crate) async fn send_as(
        &self,
        token: &HeaderValue,
        method: &Method,
        target: &str,
        body: &Bytes,
        timeout: Duration,
    ) -> Result<ApiResponse, Error> {
        let request = ApiRequest {
            token: Some(token),
            ..ApiRequest::new(method, target, body, Idempotency::Unsafe, timeout)
        };
        self.send_to_any(request).await
    }

    /// Sends a blocking query. All queries of a client share one connection to a server that
    /// supports HTTP/2; there are more only if the server limits the streams of one.
    ///
    /// # Errors
    /// As [`Self::send`].
    pub(crate) async fn wait(&self, target: &str, timeout: Duration) -> Result<ApiResponse, Error> {
        let request = ApiRequest::get(target, RequestKind::BlockingQuery, timeout);
        self.send_with_client_token(request).await
    }

    /// Prefers another server to the present one, if that other has a leader. Returns whether there
    /// is one.
    ///
    /// An instance belongs to the node of its server. So it moves only when that helps, and stays
    /// through an outage of the whole cluster.
    pub(crate) async fn move_to_server_with_leader(&self) -> bool {
        let order = self.servers.order();
        let Some((present, others)) = order.split_first() else {
            return false;
        };

        let request = ApiRequest::get("/v1/status/leader", RequestKind::Other, BETTER_RESPONSE_MAX);
        for server in others {
            // A server that fails has been ranked last.
            let Ok(response) = self.send_to(server, request).await else {
                continue;
            };
            if names_leader(&response) {
                self.servers.leaderless(present);
                return true;
            }
            self.servers.leaderless(server);
        }
        false
    }

    /// Sends a request, and again if it was refused and the token has been replaced meanwhile.
    async fn send_with_client_token(&self, request: ApiRequest<'_>) -> Result<ApiResponse, Error> {
        loop {
            self.log_in().await?;
            let token = self.token();
            let response = self.send_to_any(request).await?;

            self.forget_rejected_login(&response, token.as_ref());
            if !self.is_refused_for_old_token(&response, token.as_ref()) {
                return Ok(response);
            }
        }
    }

    /// Sends a request to the registry with failover: tries the servers from the best ranked on,
    /// and returns the first good response. A request that is not idempotent goes to the next
    /// server only if nothing was sent.
    ///
    /// Without a good response, the result is the first response of a server without a leader, or
    /// else the last 5xx, or else the last error.
    async fn send_to_any(&self, request: ApiRequest<'_>) -> Result<ApiResponse, Error> {
        // A blocking query waits anyway, so it can afford the periodic DNS lookup.
        let refresh = if request.kind == RequestKind::BlockingQuery {
            Refresh::Periodic
        } else {
            Refresh::IfNeeded
        };
        self.resolve(refresh).await;

        let is_read = request.kind == RequestKind::Read;
        let is_idempotent = request.idempotency == Idempotency::Safe;
        // A read may go to another server to measure it, unless that one has another answer: it does
        // not know the instances of this node.
        let order = if is_read && !request.is_served_by_agent() {
            self.servers.order_for_read()
        } else {
            self.servers.order()
        };

        let mut untried = &order[..];
        let mut last_failure = None;
        let mut leaderless = None;
        while let Some((first, others)) = untried.split_first() {
            // A server without a leader has already given a usable, possibly stale response. Wait
            // only briefly for a better one.
            let mut request = request;
            if leaderless.is_some() {
                request.timeout = request.timeout.min(BETTER_RESPONSE_MAX);
            }

            // A slow read is hedged to the next server, so one round may use up two servers. The
            // futures are boxed to keep this one small, because many exist at the same time.
            let (servers_tried, result) = match others.first() {
                Some(second) if is_read => Box::pin(self.send_hedged(first, second, request)).await,
                _ => (1, Box::pin(self.send_to(first, request)).await),
            };
            untried = &untried[servers_tried.min(untried.len())..];

            match result {
                Ok(response) if response.status.is_server_error() && is_idempotent => {
                    last_failure = Some(Ok(response));
                }
                Ok(response)
                    if is_read && request.finds_no_leader(response.status, &response.headers) =>
                {
                    leaderless.get_or_insert(response);
                }
                Ok(response) => return Ok(response),
                Err(failure) if failure.unsent || is_idempotent => {
                    // Keep an earlier 5xx, which tells the caller more than this failure to get a
                    // response.
                    if !matches!(last_failure, Some(Ok(_))) {
                        last_failure = Some(Err(failure.error));
                    }
                }
                // The write may have taken effect, so no other server may receive it.
                Err(failure) => return Err(failure.error),
            }
        }

        if let Some(response) = leaderless {
            return Ok(response);
        }
        // There is at least one server, so a failure is set.
        last_failure.unwrap_or(Err(Error::Closed))
    }

    /// Sends a read to one server, and to a second one when the first is slow and the hedging
    /// budget allows it. Returns the number of servers tried and the better result.
    async fn send_hedged(
        &self,
        first: &Server,
        second: &Server,
        request: ApiRequest<'_>,
    ) -> (usize, Result<ApiResponse, Failure>) {
        let begun = Instant::now();
        let mut original = pin!(self.send_to(first, request));
        if let Ok(result) = tokio::time::timeout(self.servers.hedge_after(), &mut original).await {
            return (1, result);
        }
        if !self.servers.may_hedge() {
            return (1, original.await);
        }

        // The first good response wins. After a bad result, the other server gets its full time.
        let mut hedge = pin!(self.send_to(second, request));
        let result = tokio::select! {
            result = &mut original => {
                if is_good(&result) { result } else { hedge.await.or(result) }
            }
            result = &mut hedge => {
                if is_good(&result) {
                    // The original request is cancelled, so it cannot record its own latency.
                    self.servers.record(first, |ranking, position, now| {
                        ranking.slower_than(position, begun.elapsed(), now);
                    });
                    result
                } else {
                    original.await.or(result)
                }
            }
        };
        (2, result)
    }

    /// Sends a request to one server of the registry, within the request's timeout. Records the
    /// result in the ranking of servers, which decides where later requests go first.
    pub(super) async fn send_to(
        &self,
        server: &Server,
        request: ApiRequest<'_>,
    ) -> Result<ApiResponse, Failure> {
        let begun = Instant::now();
        let result =
            match tokio::time::timeout(request.timeout, self.send_untimed(server, request)).await {
                Ok(result) => result,
                Err(_elapsed) => Err(Failure {
                    // Some bytes may have been sent, so assume that they were.
                    unsent: false,
                    error: request.timed_out(server),
                }),
            };

        match &result {
            Ok(response) if response.status.is_server_error() => self.servers.failed(server),
            Ok(response) if request.finds_no_leader(response.status, &response.headers) => {
                self.servers.leaderless(server);
            }
            // Only the duration of a read that does not block measures the server's latency.
            Ok(_) if request.kind == RequestKind::Read => {
                self.servers.record(server, |ranking, position, now| {
                    ranking.responded(position, begun.elapsed(), now);
                });
            }
            Ok(_) => self.servers.recovered(server),
            Err(_) => self.servers.failed(server),
        }

        // Another program may listen at this address after the failure, so detect its protocol and
        // whether it is Callboard again.
        let is_of_watch = request.kind == RequestKind::BlockingQuery || request.joins_watches;
        if result.is_err() && is_of_watch {
            server.forget_detected().await;
        }
        result
    }

    /// Sends the request of a watch over a shared HTTP/2 connection if the server supports that,
    /// and any other request over HTTP/1.1 within the limit on connections.
    async fn send_untimed(
        &self,
        server: &Server,
        request: ApiRequest<'_>,
    ) -> Result<ApiResponse, Failure> {
        // An HTTP/2 connection stays open, so none is opened to a server that the watches do not
        // follow, as for a hedged read.
        let may_share = request.kind == RequestKind::BlockingQuery
            || (request.joins_watches && self.is_preferred(server));
        if may_share && let ServerProtocol::Http2 { streams } = self.protocol(server).await {
            let slot = StreamSlot::take(&server.stream_slots, streams);
            let key = (server.id, slot.connection());
            return self
                .requester
                .round_trip(&self.http2_pool, key, server, request)
                .await;
        }

        // A blocking query needs no permit: it has its turn already, or was sent directly by the
        // application.
        let blocks =
            request.kind == RequestKind::BlockingQuery || is_blocking_query(request.target);
        let _permit = if !blocks && self.counts_connections(server) {
            self.limits.request().await
        } else {
            None
        };

        self.requester
            .round_trip(&self.http1_pool, server.id, server, request)
            .await
    }
}

/// Returns whether a response of `/v1/status/leader` has an address.
fn names_leader(response: &ApiResponse) -> bool {
    serde_json::from_slice::<String>(&response.body).is_ok_and(|leader| !leader.is_empty())
}

/// Returns whether there is a response, and it is not a 5xx.
fn is_good(result: &Result<ApiResponse, Failure>) -> bool {
    matches!(result, Ok(response) if !response.status.is_server_error())
}
