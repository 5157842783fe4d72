//! Sends one request to one server, with the client's credentials. `transport` selects the server.

use std::hash::Hash;
use std::pin::pin;
use std::sync::Arc;

use bytes::Bytes;
use callboard_proto::api::meta;
use http::header::{ACCEPT, AUTHORIZATION, CONTENT_TYPE, HOST};
use http::{HeaderMap, HeaderValue, Request, Response};
use http_body::Body as _;
use http_body_util::{BodyExt, Full, Limited};
use hyper::body::Incoming;

use super::api_request::{ApiRequest, ApiResponse, Failure, Idempotency, RequestKind};
use super::login::Login;
use super::servers::Server;
use super::streamed_response::StreamedResponse;
use crate::net::{
    Address, Bounds, Peer, Pool, PooledConnection, Protocol, ReplayBody, RequestBody, Tasks,
    TokenFile,
};

/// Maximum size of a response in bytes: a hundred thousand instances with their checks.
const RESPONSE_MAX: usize = 256 << 20;

/// Sends requests with the credentials that identify the client to servers.
#[derive(Debug)]
pub(super) struct Requester {
    pub(super) token: Option<HeaderValue>,
    pub(super) token_file: Option<Arc<TokenFile>>,
    pub(super) login: Option<Arc<Login>>,
    pub(super) authorization: Option<HeaderValue>,
    /// Drives the connections.
    pub(super) tasks: Tasks,
}

impl Requester {
    pub(super) fn token(&self) -> Option<HeaderValue> {
        if let Some(login) = &self.login {
            return login.token();
        }
        self.token_file
            .as_ref()
            .and_then(|file| file.header())
            .or_else(|| self.token.clone())
    }

    /// Sends a request over a new connection and returns once the response headers have arrived.
    pub(super) async fn open(
        &self,
        pool: &Pool<u32, Full<Bytes>>,
        server: &Server,
        request: ApiRequest<'_>,
    ) -> Result<StreamedResponse, Failure> {
        let (connection, response) = self.begin(pool, server.id, server, request, true).await?;
        let (head, body) = response.into_parts();
        Ok(StreamedResponse {
            status: head.status,
            headers: head.headers,
            server: server.to_string(),
            doing: request.doing(),
            body,
            _connection: connection,
        })
    }

    /// Sends a request and returns once the response headers have arrived. `fresh`: not over a
    /// connection that was used before.
    pub(super) async fn begin<K>(
        &self,
        pool: &Pool<K, Full<Bytes>>,
        key: K,
        server: &Server,
        request: ApiRequest<'_>,
        fresh: bool,
    ) -> Result<(PooledConnection<K, Full<Bytes>>, Response<Incoming>), Failure>
    where
        K: Copy + Eq + Hash + Send + 'static,
    {
        let (mut connection, sent) = self.prepare(pool, key, server, request, fresh).await?;
        let response = connection.send(sent).await;
        let response = response.map_err(|error| {
            request.unreachable(server, error.request.is_some(), error.cause.into())
        })?;
        Ok((connection, response))
    }

    /// Returns a connection and the request to send over it.
    async fn prepare<K>(
        &self,
        pool: &Pool<K, Full<Bytes>>,
        key: K,
        server: &Server,
        request: ApiRequest<'_>,
        fresh: bool,
    ) -> Result<
        (
            PooledConnection<K, Full<Bytes>>,
            Request<ReplayBody<Full<Bytes>>>,
        ),
        Failure,
    >
    where
        K: Copy + Eq + Hash + Send + 'static,
    {
        let authority = server.address.authority();
        let sent = self.http_request(&server.address, pool.settings().protocol, request);
        let sent = sent.map_err(|error| request.unusable(error.into()))?;
        let peer = Peer {
            authority,
            socket: server.socket,
            bounds: Bounds::NONE,
            mesh: None,
        };
        let connection = self
            .tasks
            .adopt(pin!(pool.lease_to(key, &peer, fresh)))
            .await;
        Ok((
            connection.map_err(|error| request.unreachable(server, true, error.into()))?,
            sent,
        ))
    }

    /// Sends a request and reads the complete response. If the server had closed a reused
    /// connection, the request is sent again over a new one, provided that it is idempotent or
    /// was not sent.
    pub(super) async fn round_trip<K>(
        &self,
        pool: &Pool<K, Full<Bytes>>,
        key: K,
        server: &Server,
        request: ApiRequest<'_>,
    ) -> Result<ApiResponse, Failure>
    where
        K: Copy + Eq + Hash + Send + 'static,
    {
        let mut fresh = false;
        loop {
            let (mut connection, sent) = self.prepare(pool, key, server, request, fresh).await?;
            let response = match connection.send(sent).await {
                Ok(response) => response,
                Err(error) => {
                    let unsent = error.request.is_some();
                    // The server closed an idle connection, which says nothing about its health.
                    if connection.is_reused()
                        && !fresh
                        && (unsent || request.idempotency == Idempotency::Safe)
                    {
                        fresh = true;
                        continue;
                    }
                    return Err(request.unreachable(server, unsent, error.cause.into()));
                }
            };
            return whole(connection, response, server, request).await;
        }
    }

    /// Sends a request with a streamed body in place of its own, and reads the complete response.
    pub(super) async fn upload<B: RequestBody>(
        &self,
        mut connection: PooledConnection<u32, B>,
        server: &Server,
        request: ApiRequest<'_>,
        body: B,
    ) -> Result<ApiResponse, Failure> {
        let head = self.http_request(&server.address, connection.protocol(), request);
        let sent = head
            .map_err(|error| request.unusable(error.into()))?
            .map(|_| ReplayBody::new(body));
        let response = connection.send(sent).await;
        let response =
            response.map_err(|error| request.unreachable(server, false, error.cause.into()))?;
        whole(connection, response, server, request).await
    }

    fn http_request(
        &self,
        address: &Address,
        protocol: Protocol,
        request: ApiRequest<'_>,
    ) -> Result<Request<ReplayBody<Full<Bytes>>>, http::Error> {
        let accepted = match request.kind {
            RequestKind::ChangeStream => "application/x-ndjson, application/json",
            _ => "application/json",
        };
        let builder = Request::builder().method(request.method.clone());
        // The path of a Unix socket is not a valid host.
        let authority = if address.is_unix() {
            "localhost"
        } else {
            address.authority()
        };
        let path = address.path();
        let mut builder = match protocol {
            Protocol::Http1 if path.is_empty() => {
                builder.uri(request.target).header(HOST, authority)
            }
            Protocol::Http1 => builder
                .uri(format!("{path}{}", request.target))
                .header(HOST, authority),
            // The authority is part of the target (RFC 9113, section 8.3.1).
            Protocol::Http2 => builder.uri(format!("http://{authority}{path}{}", request.target)),
        }
        .header(ACCEPT, HeaderValue::from_static(accepted));
        if let Some(token) = request.token.cloned().or_else(|| self.token()) {
            builder = builder.header(meta::TOKEN, token);
        }
        if let Some(authorization) = &self.authorization {
            builder = builder.header(AUTHORIZATION, authorization.clone());
        }
        let body = request.body;
        builder.body(if body.is_empty() {
            ReplayBody::empty()
        } else {
            ReplayBody::new(Full::new(body.clone()))
        })
    }
}

/// Returns whether a response is a change stream, and not the response of a server that has none.
pub(super) fn is_change_stream(headers: &HeaderMap) -> bool {
    headers
        .get(CONTENT_TYPE)
        .is_some_and(|kind| kind == "application/x-ndjson")
}

/// Reads the rest of a response.
pub(super) async fn whole<K, B: RequestBody>(
    connection: PooledConnection<K, B>,
    response: Response<Incoming>,
    server: &Server,
    request: ApiRequest<'_>,
) -> Result<ApiResponse, Failure>
where
    K: Copy + Eq + Hash + Send + 'static,
{
    let (head, incoming) = response.into_parts();
    if incoming.size_hint().lower() > RESPONSE_MAX as u64 {
        return Err(request.unusable(format!("longer than {RESPONSE_MAX} bytes").into()));
    }
    let body = match Limited::new(incoming, RESPONSE_MAX).collect().await {
        Ok(collected) => collected.to_bytes(),
        Err(error) => return Err(request.unreachable(server, false, error)),
    };
    let fresh = !connection.is_reused();
    connection.give_back();
    Ok(ApiResponse {
        status: head.status,
        headers: head.headers,
        body,
        server: server.to_string(),
        fresh,
    })
}
