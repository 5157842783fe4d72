//! Sends requests to the registry: several servers, small connection pools, bounded responses.
//!
//! A request goes to the server that `server_ranking` puts first. On failure it goes to the next
//! one, if it is idempotent or no byte of it was sent. Blocking queries share one HTTP/2 connection
//! where the server supports it. Used by [`crate::Client`], `watch` and `registration`.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use http::{HeaderValue, Method, StatusCode};
use http_body_util::Full;
use tokio::time::Instant;
use tracing::debug;

use super::api_request::{
    ApiRequest, ApiResponse, Failure, Idempotency, RequestKind, is_blocking_query,
};
use super::connection_limits::{ConnectionLimits, Turn};
use super::http2_detection::{ServerProtocol, StreamSlot, detect_protocol};
use super::line_stream::{Followed, LineStream};
use super::login::Login;
use super::round_trip::{self, Requester, is_change_stream};
use super::servers::{Server, Servers};
use super::streamed_response::StreamedResponse;
use crate::error::{Error, chain};
use crate::net::{
    self, Address, Dialer, Ping, Pool, PoolSettings, Protocol, Resolver, Tasks, TokenFile,
};

/// The keep-alive pings by which blocking queries notice a server that has stopped responding.
const PING: Ping = Ping {
    interval: Duration::from_millis(2500),
    timeout: Duration::from_secs(2),
    while_idle: true,
};

/// How long each further server may take for a read to which one without a leader has responded.
const BETTER_RESPONSE_MAX: Duration = Duration::from_millis(500);

/// The time limit of a login or a logout.
const LOGIN_TIMEOUT: Duration = Duration::from_secs(5);
/// How often a pause looks for another token.
const TOKEN_POLL: Duration = Duration::from_secs(1);

/// Settings of a [`Transport`].
#[derive(Debug, Clone)]
pub struct TransportSettings {
    /// The servers, in the order in which they are tried until their latencies are known.
    pub servers: Vec<Address>,
    /// The ACL token.
    pub token: Option<HeaderValue>,
    /// The `Authorization` header, for a proxy in front of the servers.
    pub authorization: Option<HeaderValue>,
    /// The time allowed for opening a connection.
    pub connect_timeout: Duration,
    /// How connections are opened.
    pub dialer: Dialer,
    /// Whether blocking queries share a connection where the server supports HTTP/2.
    pub multiplex: bool,
    /// The DNS server that resolves the servers' names; the system's when unset.
    #[cfg(feature = "dns")]
    pub name_server: Option<std::net::SocketAddr>,
}

/// Sends requests to the registry's servers.
#[derive(Debug)]
pub struct Transport {
    servers: Servers,
    requester: Requester,
    connect_timeout: Duration,
    dialer: Dialer,
    multiplex: bool,
    pool: Pool<u32, Full<Bytes>>,
    // Blocking queries over HTTP/2, by server and number of the connection.
    shared: Pool<(u32, u32), Full<Bytes>>,
    limits: ConnectionLimits,
}

impl Transport {
    /// Builds a transport. Opens no connection yet.
    ///
    /// # Errors
    /// [`Error::Config`] when there is no server.
    pub fn new(settings: TransportSettings) -> Result<Self, Error> {
        if settings.servers.is_empty() {
            return Err(Error::Config {
                setting: "servers",
                reason: "at least one server is required".into(),
            });
        }
        #[cfg(feature = "dns")]
        let resolver = || {
            settings
                .name_server
                .map_or_else(Resolver::system, Resolver::at)
        };
        #[cfg(not(feature = "dns"))]
        let resolver = Resolver::system;
        let named = settings
            .servers
            .iter()
            .any(|server| server.socket().is_none() && !server.is_unix());
        let resolver = (named && settings.dialer.is_network()).then(resolver);
        let pool = PoolSettings {
            connect_timeout: settings.connect_timeout,
            idle_max: 8,
            dialer: settings.dialer.clone(),
            ..PoolSettings::default()
        };
        Ok(Self {
            servers: Servers::new(settings.servers, resolver),
            requester: Requester {
                token: settings.token,
                token_file: None,
                login: None,
                authorization: settings.authorization,
                tasks: Tasks::default(),
            },
            connect_timeout: settings.connect_timeout,
            dialer: settings.dialer,
            multiplex: settings.multiplex,
            shared: Pool::pinging(
                PoolSettings {
                    protocol: Protocol::Http2,
                    ..pool.clone()
                },
                PING,
            ),
            pool: Pool::new(pool),
            limits: ConnectionLimits::default(),
        })
    }

    pub(crate) fn with_tokens(
        mut self,
        file: Option<Arc<TokenFile>>,
        login: Option<Arc<Login>>,
    ) -> Self {
        self.requester.token_file = file;
        self.requester.login = login;
        self
    }

    /// Sets where connections are driven. Watches share them with requests, whose runtime may stop
    /// at any time.
    pub(crate) fn driven_by(mut self, tasks: Tasks) -> Self {
        self.requester.tasks = tasks;
        self
    }

    /// Returns the token of the next request.
    pub(crate) fn token(&self) -> Option<HeaderValue> {
        self.requester.token()
    }

    /// Pauses after a failure or a refusal. Another token ends the pause, because it may be
    /// accepted.
    pub(crate) async fn pause_until(&self, end: Instant) {
        let replaced = async {
            let token = self.token();
            while self.token() == token {
                tokio::time::sleep(TOKEN_POLL).await;
            }
        };
        if Instant::now() < end {
            _ = Box::pin(tokio::time::timeout_at(end, replaced)).await;
        }
    }

    /// Returns whether a request was refused whose token has been replaced since, as may happen
    /// while it waits.
    fn has_newer_token(&self, response: &ApiResponse, sent: Option<&HeaderValue>) -> bool {
        if let Some(login) = &self.requester.login {
            login.observe(response, sent);
        }
        response.status == StatusCode::FORBIDDEN && self.token().as_ref() != sent
    }

    /// Logs in if that is due. Fails only if the client is left without a token.
    async fn log_in(&self) -> Result<(), Error> {
        let Some(login) = &self.requester.login else {
            return Ok(());
        };
        Box::pin(login.renew(|target, token, body| self.post(target, token, body))).await
    }

    /// Deletes the token of a login.
    pub(crate) async fn log_out(&self) {
        if let Some(login) = &self.requester.login {
            login
                .end(|target, token, body| self.post(target, token, body))
                .await;
        }
    }

    async fn post(
        &self,
        target: &str,
        token: HeaderValue,
        body: Bytes,
    ) -> Result<ApiResponse, Error> {
        self.send_as(&token, &Method::POST, target, &body, LOGIN_TIMEOUT)
            .await
    }

    /// Returns the servers as configured.
    #[must_use]
    pub fn servers(&self) -> &[Address] {
        self.servers.addresses()
    }

    /// Closes idle connections.
    pub fn close(&self) {
        self.pool.clear();
        self.shared.clear();
    }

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
        self.send_with_own_token(ApiRequest::new(method, target, body, idempotency, timeout))
            .await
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
        let request = ApiRequest::new(method, target, body, Idempotency::Unsafe, timeout);
        self.send_to_any(ApiRequest {
            token: Some(token),
            ..request
        })
        .await
    }

    /// Sends a blocking query. All queries of a client share one connection to a server that
    /// supports HTTP/2; there are more only if the server limits the streams of one.
    ///
    /// # Errors
    /// As [`Self::send`].
    pub(crate) async fn wait(&self, target: &str, timeout: Duration) -> Result<ApiResponse, Error> {
        let method = &Method::GET;
        let body = &Bytes::new();
        let idempotency = Idempotency::Safe;
        let kind = RequestKind::BlockingQuery;
        self.send_with_own_token(ApiRequest {
            method,
            target,
            body,
            idempotency,
            timeout,
            kind,
            token: None,
        })
        .await
    }

    /// Sends a blocking query to which the server may respond with a change stream. None if there
    /// is no response, or the server does not support HTTP/2: each stream would need a
    /// connection of its own. The query is then sent by [`Self::wait`], to the other servers,
    /// too.
    pub(crate) async fn follow(&self, target: &str, timeout: Duration) -> Option<Followed> {
        self.log_in().await.ok()?;
        self.resolve(true).await;
        let server = self.preferred()?;
        let ServerProtocol::Http2 { streams } = self.protocol(&server).await else {
            return None;
        };
        let method = &Method::GET;
        let body = &Bytes::new();
        let idempotency = Idempotency::Safe;
        let request = ApiRequest {
            method,
            target,
            body,
            idempotency,
            timeout,
            kind: RequestKind::ChangeStream,
            token: None,
        };
        let slot = StreamSlot::take(&server.stream_slots, streams);
        let token = self.token();
        let opened = self.requester.begin(
            &self.shared,
            (server.id, slot.connection()),
            &server,
            request,
            false,
        );
        let error = match tokio::time::timeout(timeout, opened).await {
            Ok(Ok((connection, response))) if is_change_stream(response.headers()) => {
                self.responded(
                    &server,
                    request.finds_no_leader(response.status(), response.headers()),
                );
                let (head, body) = response.into_parts();
                return Some(Followed::Lines(LineStream {
                    body,
                    headers: head.headers,
                    server: Arc::clone(&server),
                    doing: request.doing(),
                    arrived: Vec::new(),
                    whole: 0,
                    _connection: connection,
                    _slot: slot,
                }));
            }
            Ok(Ok((connection, response))) => {
                match round_trip::whole(connection, response, &server, request).await {
                    Ok(response) if self.has_newer_token(&response, token.as_ref()) => return None,
                    Ok(response) if !response.status.is_server_error() => {
                        self.responded(
                            &server,
                            request.finds_no_leader(response.status, &response.headers),
                        );
                        return Some(Followed::Whole(response));
                    }
                    Ok(response) => response.status.to_string(),
                    Err(failure) => chain(&failure.error),
                }
            }
            Ok(Err(failure)) => chain(&failure.error),
            Err(_) => format!("no response for {timeout:?}"),
        };
        debug!(server = %server, error, "no change stream; sending a blocking query");
        self.failed(&server).await;
        None
    }

    /// Records that the server of a stream has no leader. Returns whether there is another one to
    /// follow.
    pub(crate) fn leave(&self, stream: &LineStream) -> bool {
        self.servers.leaderless(&stream.server)
    }

    /// Records a response whose duration says nothing about the server's latency.
    fn responded(&self, server: &Server, is_leaderless: bool) {
        if is_leaderless {
            self.servers.leaderless(server);
        } else {
            self.servers.record(server, |ranking, position, now| {
                ranking.recovered(position, now)
            });
        }
    }

    /// Waits until a blocking query may be sent. The turn is held until its response has arrived.
    pub(crate) async fn turn(&self) -> Turn<'_> {
        self.resolve(false).await;
        let Some(server) = self
            .preferred()
            .filter(|server| self.counts_connections(server))
        else {
            return Turn::SHARED;
        };
        match self.protocol(&server).await {
            ServerProtocol::Http2 { .. } => Turn::SHARED,
            ServerProtocol::Http1 => self.limits.turn().await,
        }
    }

    /// Returns whether a server may limit the connections from this address.
    fn counts_connections(&self, server: &Server) -> bool {
        self.dialer.is_network() && !server.address.is_unix()
    }

    /// Returns the server that is tried first.
    pub(super) fn preferred(&self) -> Option<Arc<Server>> {
        self.servers.order(false).into_iter().next()
    }

    /// Resolves the names of the servers if that is due; `idle` says that the caller can wait.
    pub(super) async fn resolve(&self, idle: bool) {
        if self.servers.refresh(idle).await {
            self.pool.retain(|id| self.servers.contains(*id));
            self.shared.retain(|(id, _)| self.servers.contains(*id));
        }
    }

    /// Sends a request, and again if its token has been replaced meanwhile.
    async fn send_with_own_token(&self, request: ApiRequest<'_>) -> Result<ApiResponse, Error> {
        loop {
            self.log_in().await?;
            let token = self.token();
            let response = self.send_to_any(request).await?;
            if !self.has_newer_token(&response, token.as_ref()) {
                return Ok(response);
            }
        }
    }

    async fn send_to_any(&self, request: ApiRequest<'_>) -> Result<ApiResponse, Error> {
        self.resolve(request.kind == RequestKind::BlockingQuery)
            .await;
        let order = self.servers.order(request.kind == RequestKind::Read);
        let mut rest = &order[..];
        let mut last = None;
        let mut leaderless = None;
        while let Some((first, others)) = rest.split_first() {
            // With a response in hand, a server that hangs must not hold up the read.
            let timeout = if leaderless.is_some() {
                request.timeout.min(BETTER_RESPONSE_MAX)
            } else {
                request.timeout
            };
            let request = ApiRequest { timeout, ..request };
            let (tried, result) = match (request.kind, others.first()) {
                // Boxed, because many of these futures exist at the same time, most of them
                // waiting.
                (RequestKind::Read, Some(second)) => {
                    Box::pin(self.send_hedged(first, second, request)).await
                }
                _ => (1, Box::pin(self.send_to(first, request)).await),
            };
            rest = &rest[tried.min(rest.len())..];
            let idempotent = request.idempotency == Idempotency::Safe;
            match result {
                Ok(response) if response.status.is_server_error() && idempotent => {
                    last = Some(Ok(response))
                }
                Ok(response)
                    if request.kind == RequestKind::Read
                        && request.finds_no_leader(response.status, &response.headers) =>
                {
                    leaderless.get_or_insert(response);
                }
                Ok(response) => return Ok(response),
                // A server's error says more than the silence of the next one.
                Err(failure) if failure.unsent || idempotent => {
                    last = last.filter(Result::is_ok).or(Some(Err(failure.error)));
                }
                Err(failure) => return Err(failure.error),
            }
        }
        // There is at least one server, so one of them is set.
        leaderless.map(Ok).or(last).unwrap_or(Err(Error::Closed))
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
        let original = self.send_to(first, request);
        tokio::pin!(original);
        if let Ok(result) = tokio::time::timeout(self.servers.hedge_after(), &mut original).await {
            return (1, result);
        }
        if !self.servers.may_hedge() {
            return (1, original.await);
        }
        let hedge = self.send_to(second, request);
        tokio::pin!(hedge);
        let is_good = |result: &Result<ApiResponse, Failure>| matches!(result, Ok(response) if !response.status.is_server_error());
        tokio::select! {
            result = &mut original => (2, if is_good(&result) { result } else { hedge.await.or(result) }),
            result = &mut hedge => {
                if is_good(&result) {
                    self.servers.record(first, |ranking, position, now| ranking.slower_than(position, begun.elapsed(), now));
                    return (2, result);
                }
                (2, original.await.or(result))
            }
        }
    }

    /// Sends a request to one server and records the result in the ranking.
    pub(super) async fn send_to(
        &self,
        server: &Server,
        request: ApiRequest<'_>,
    ) -> Result<ApiResponse, Failure> {
        let begun = Instant::now();
        let result =
            match tokio::time::timeout(request.timeout, self.send_untimed(server, request)).await {
                Ok(response) => response,
                Err(_) => Err(Failure {
                    // Unknown; some bytes may have been sent.
                    unsent: false,
                    error: Error::Timeout {
                        doing: request.doing(),
                        server: server.to_string(),
                        after: request.timeout,
                    },
                }),
            };
        match &result {
            Ok(response) if response.status.is_server_error() => self.servers.failed(server),
            Ok(response) if request.finds_no_leader(response.status, &response.headers) => {
                self.responded(server, true)
            }
            Ok(_) if request.kind == RequestKind::Read => {
                self.servers.record(server, |ranking, position, now| {
                    ranking.responded(position, begun.elapsed(), now)
                });
            }
            Ok(_) => self.responded(server, false),
            Err(_) => self.servers.failed(server),
        }
        if result.is_err() && request.kind == RequestKind::BlockingQuery {
            self.forget_protocol(server).await;
        }
        result
    }

    async fn failed(&self, server: &Server) {
        self.servers.failed(server);
        self.forget_protocol(server).await;
    }

    /// Another program may listen there now, so the protocol is detected again.
    async fn forget_protocol(&self, server: &Server) {
        *server.protocol.lock().await = None;
        *server.is_callboard.lock().await = None;
    }

    async fn send_untimed(
        &self,
        server: &Server,
        request: ApiRequest<'_>,
    ) -> Result<ApiResponse, Failure> {
        if request.kind == RequestKind::BlockingQuery
            && let ServerProtocol::Http2 { streams } = self.protocol(server).await
        {
            let slot = StreamSlot::take(&server.stream_slots, streams);
            return self
                .requester
                .round_trip(
                    &self.shared,
                    (server.id, slot.connection()),
                    server,
                    request,
                )
                .await;
        }
        // A blocking query has its turn already, or was sent directly by the application.
        let counts =
            request.kind != RequestKind::BlockingQuery && !is_blocking_query(request.target);
        let _connection = match counts && self.counts_connections(server) {
            true => self.limits.request().await,
            false => None,
        };
        self.requester
            .round_trip(&self.pool, server.id, server, request)
            .await
    }

    /// Returns the protocol of a server, which the first blocking query detects.
    async fn protocol(&self, server: &Server) -> ServerProtocol {
        if !self.multiplex {
            return ServerProtocol::Http1;
        }
        let mut protocol = server.protocol.lock().await;
        if let Some(known) = *protocol {
            return known;
        }
        match net::open(
            &self.dialer,
            server.address.authority(),
            server.socket,
            self.connect_timeout,
        )
        .await
        {
            Ok(stream) => *protocol.insert(detect_protocol(stream).await),
            // The request itself will report the failure.
            Err(_) => ServerProtocol::Http1,
        }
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
        let idempotency = Idempotency::Unsafe;
        let kind = RequestKind::Other;
        self.open_any(ApiRequest {
            method,
            target,
            body,
            idempotency,
            timeout,
            kind,
            token: None,
        })
        .await
    }

    /// Sends a PUT request with a streamed body to the first reachable server, once.
    pub(crate) async fn upload(
        &self,
        target: &str,
        streamed: impl net::RequestBody,
        timeout: Duration,
    ) -> Result<ApiResponse, Error> {
        let idempotency = Idempotency::Unsafe;
        let kind = RequestKind::Other;
        let request = ApiRequest {
            method: &Method::PUT,
            target,
            body: &Bytes::new(),
            idempotency,
            timeout,
            kind,
            token: None,
        };
        self.log_in().await?;
        self.servers.refresh(false).await;
        let pool = Pool::new(self.pool.settings().clone());
        let mut last = Error::Closed;
        for server in self.servers.order(false) {
            match pool
                .lease_fresh(
                    server.id,
                    server.address.authority(),
                    server.socket,
                    net::Bounds::NONE,
                )
                .await
            {
                Ok(connection) => {
                    let sent = self
                        .requester
                        .upload(connection, &server, request, streamed);
                    let late = |_| Error::Timeout {
                        doing: request.doing(),
                        server: server.to_string(),
                        after: timeout,
                    };
                    return tokio::time::timeout(timeout, sent)
                        .await
                        .map_err(late)?
                        .map_err(|failure| failure.error);
                }
                Err(error) => last = request.unreachable(&server, true, error.into()).error,
            }
        }
        Err(last)
    }

    /// Opens a presence and returns it with its ID; none if the server offers none.
    pub(crate) async fn open_presence(
        &self,
        timeout: Duration,
    ) -> Result<Option<(u64, StreamedResponse)>, Error> {
        let method = &Method::GET;
        let target = "/v1/agent/presence";
        let body = &Bytes::new();
        let idempotency = Idempotency::Safe;
        let kind = RequestKind::ChangeStream;
        let request = ApiRequest {
            method,
            target,
            body,
            idempotency,
            timeout,
            kind,
            token: None,
        };
        let response = self.open_any(request).await?;
        if response.status.is_server_error() {
            return response
                .whole()
                .await?
                .success(&request.doing())
                .map(|_| None);
        }
        let id = response
            .headers
            .get("x-callboard-presence")
            .and_then(|id| id.to_str().ok()?.parse().ok());
        Ok(id.map(|id| (id, response)))
    }

    async fn open_any(&self, request: ApiRequest<'_>) -> Result<StreamedResponse, Error> {
        let timeout = request.timeout;
        self.log_in().await?;
        self.servers.refresh(false).await;
        let mut last = Error::Closed;
        for server in self.servers.order(false) {
            match tokio::time::timeout(timeout, self.requester.open(&self.pool, &server, request))
                .await
            {
                Ok(Ok(response)) => return Ok(response),
                Ok(Err(Failure {
                    unsent: true,
                    error,
                })) => last = error,
                Ok(Err(failure)) => return Err(failure.error),
                Err(_) => {
                    let server = server.to_string();
                    return Err(Error::Timeout {
                        doing: request.doing(),
                        server,
                        after: timeout,
                    });
                }
            }
        }
        Err(last)
    }
}
