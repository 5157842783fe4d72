//! Sends one request to one server, with the client's credentials. `failover` or `streaming`
//! selects the server.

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
use super::own_clock;
use super::servers::Server;
use super::streamed_response::StreamedResponse;
use crate::net::{
    Address, Bounds, Peer, Pool, PooledConnection, Protocol, ReplayBody, RequestBody, Tasks,
    TokenFile,
};

/// Maximum size of a response in bytes: a hundred thousand instances with their checks.
const RESPONSE_MAX: usize = 256 << 20;

/// A request as a connection sends it.
type HttpRequest = Request<ReplayBody<Full<Bytes>>>;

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
    /// Returns the token of the login if there is a login, else that of the file, else the fixed
    /// one.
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
        let fresh = true;
        let (connection, response) = self.begin(pool, server.id, server, request, fresh).await?;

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
        let (mut connection, message) = self.prepare(pool, key, server, request, fresh).await?;
        let response = connection.send(message).await.map_err(|error| {
            let unsent = error.request.is_some();
            request.unreachable(server, unsent, error.cause.into())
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
    ) -> Result<(PooledConnection<K, Full<Bytes>>, HttpRequest), Failure>
    where
        K: Copy + Eq + Hash + Send + 'static,
    {
        let message = self
            .http_request(&server.address, pool.settings().protocol, request)
            .map_err(|error| request.unusable(error.into()))?;

        let peer = Peer {
            authority: server.address.authority(),
            socket: server.socket,
            bounds: Bounds::NONE,
            room_wait: None,
            mesh: None,
        };
        // Watches use the connection later, so it must not stop with the runtime of this request.
        let connection = self
            .tasks
            .adopt(pin!(pool.lease_to(key, &peer, fresh)))
            .await
            .map_err(|error| request.not_connected(server, error.into()))?;

        Ok((connection, message))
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
            let (mut connection, message) = self.prepare(pool, key, server, request, fresh).await?;
            let error = match connection.send(message).await {
                Ok(response) => return read_whole(connection, response, server, request).await,
                Err(error) => error,
            };

            // A server may close an idle connection, which says nothing about its health.
            let may_have_been_idle = connection.is_reused() && !fresh;
            let unsent = error.request.is_some();
            let may_repeat = unsent || request.idempotency == Idempotency::Safe;
            if !may_have_been_idle || !may_repeat {
                return Err(request.unreachable(server, unsent, error.cause.into()));
            }
            fresh = true;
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
        let message = self
            .http_request(&server.address, connection.protocol(), request)
            .map_err(|error| request.unusable(error.into()))?
            .map(|_empty_body| ReplayBody::new(body));

        let response = connection
            .send(message)
            .await
            .map_err(|error| request.broken(server, error.cause.into()))?;
        read_whole(connection, response, server, request).await
    }

    /// Converts a request to the registry's API into an HTTP request for the server at `address`,
    /// with the client's credentials.
    fn http_request(
        &self,
        address: &Address,
        protocol: Protocol,
        request: ApiRequest<'_>,
    ) -> Result<HttpRequest, http::Error> {
        // The path of a Unix socket is not a valid host.
        let authority = if address.is_unix() {
            "localhost"
        } else {
            address.authority()
        };
        let prefix = address.path();
        let target = request.target;

        let mut builder = Request::builder().method(request.method.clone());
        builder = match protocol {
            Protocol::Http1 if prefix.is_empty() => builder.uri(target).header(HOST, authority),
            Protocol::Http1 => builder
                .uri(format!("{prefix}{target}"))
                .header(HOST, authority),
            // The authority is part of the target (RFC 9113, section 8.3.1).
            Protocol::Http2 => builder.uri(format!("http://{authority}{prefix}{target}")),
        };

        // Accepting NDJSON asks the server to stream changes. A server that cannot, such as Consul,
        // responds with plain JSON.
        let accepted = match request.kind {
            RequestKind::ChangeStream => "application/x-ndjson, application/json",
            _ => "application/json",
        };
        builder = builder.header(ACCEPT, HeaderValue::from_static(accepted));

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

/// Reads the body of a response, up to [`RESPONSE_MAX`], and returns the connection to its pool.
pub(super) async fn read_whole<K, B: RequestBody>(
    connection: PooledConnection<K, B>,
    response: Response<Incoming>,
    server: &Server,
    request: ApiRequest<'_>,
) -> Result<ApiResponse, Failure>
where
    K: Copy + Eq + Hash + Send + 'static,
{
    let (head, incoming) = response.into_parts();
    own_clock::compare(&head.headers);

    // A body that is announced as too long is not read at all.
    if incoming.size_hint().lower() > RESPONSE_MAX as u64 {
        return Err(request.unusable(format!("longer than {RESPONSE_MAX} bytes").into()));
    }
    let body = match Limited::new(incoming, RESPONSE_MAX).collect().await {
        Ok(collected) => collected.to_bytes(),
        Err(error) => return Err(request.broken(server, error)),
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
