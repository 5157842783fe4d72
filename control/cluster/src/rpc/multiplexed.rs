//! The connections of a client agent to servers: one HTTP/2 connection per server for all its requests, so that blocked
//! reads need none of their own.

use std::collections::HashMap;
use std::net::SocketAddr;
use std::time::Duration;

use bytes::Bytes;
use http::header::HOST;
use http::{Request, Response, Uri, Version};
use http_body_util::{BodyExt as _, Full, Limited};
use hyper::client::conn::http2;
use hyper_util::rt::{TokioExecutor, TokioIo};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use tracing::debug;

use super::client::{Lane, RESPONSE_MAX, RpcClient, RpcError, message, successful};
use super::connections::Connection;
use super::wire::AGENT;

/// HTTP/2 flow control windows, in bytes: per request, and per connection.
const STREAM_WINDOW: u32 = 1 << 20;
const CONNECTION_WINDOW: u32 = 8 << 20;

impl RpcClient {
    /// Sends a message to a server and returns the body of a successful response.
    pub(crate) async fn ask(
        &self,
        to: SocketAddr,
        path: &str,
        body: Vec<u8>,
        timeout: Duration,
    ) -> Result<Bytes, RpcError> {
        let request = message(to, path, Bytes::from(body))?;
        successful(to, self.ask_over_http(to, request, timeout).await?)
    }

    /// Sends a request to a server and returns the response, whatever its status.
    pub(crate) async fn ask_over_http(
        &self,
        to: SocketAddr,
        request: Request<Bytes>,
        timeout: Duration,
    ) -> Result<Response<Bytes>, RpcError> {
        let deadline = Instant::now() + timeout;
        let no_response = |reason: String| RpcError::NoResponse { to, reason };
        let not_sent = |reason: String| RpcError::NotSent { to, reason };
        let (mut head, body) = request.into_parts();
        head.version = Version::HTTP_2;
        head.headers.remove(HOST);
        if let Some(agent) = &self.agent {
            head.headers.insert(AGENT, agent.clone());
        }
        let path = head.uri.path_and_query().map_or("/", http::uri::PathAndQuery::as_str);
        let uri = Uri::builder().scheme("http").authority(to.to_string()).path_and_query(path).build();
        head.uri = uri.map_err(|error| not_sent(error.to_string()))?;
        let exchange = async {
            let Connection { mut sender, given_up } = self.connection(to, deadline).await?;
            let response = async {
                let sent = sender.send_request(Request::from_parts(head, Full::new(body))).await;
                let (head, body) = sent.map_err(|error| no_response(error.to_string()))?.into_parts();
                let body = Limited::new(body, RESPONSE_MAX).collect().await;
                Ok(Response::from_parts(head, body.map_err(|error| no_response(error.to_string()))?.to_bytes()))
            };
            let given_up = given_up.run_until_cancelled(response).await;
            given_up.unwrap_or_else(|| Err(no_response("the server does not respond".to_owned())))
        };
        tokio::time::timeout_at(deadline, exchange).await.unwrap_or_else(|_| Err(no_response("timed out".to_owned())))
    }

    /// Closes the connection to a server that does not respond. Its requests fail, so that another server can be asked.
    pub(crate) fn disconnect(&self, from: SocketAddr) {
        if let Some(connection) = self.multiplexed.0.lock().remove(&from) {
            connection.given_up.cancel();
        }
    }

    async fn connection(&self, to: SocketAddr, deadline: Instant) -> Result<Connection, RpcError> {
        let open = |connections: &HashMap<SocketAddr, Connection>| {
            connections.get(&to).filter(|connection| !connection.sender.is_closed()).cloned()
        };
        if let Some(connection) = open(&self.multiplexed.0.lock()) {
            return Ok(connection);
        }
        let stream = self.stream(to, Lane::General, deadline).await?;
        let mut builder = http2::Builder::new(TokioExecutor::new());
        builder.initial_stream_window_size(STREAM_WINDOW).initial_connection_window_size(CONNECTION_WINDOW);
        let handshake = builder.handshake(TokioIo::new(stream)).await;
        let (sender, driver) = handshake.map_err(|error| RpcError::NotSent { to, reason: error.to_string() })?;
        tokio::spawn(async move {
            if let Err(error) = driver.await {
                debug!(error = &error as &dyn std::error::Error, %to, "connection to a server closed");
            }
        });
        let mut connections = self.multiplexed.0.lock();
        // Requests that started together open a connection each; the first one is kept.
        if let Some(connection) = open(&connections) {
            return Ok(connection);
        }
        connections.retain(|_, connection| !connection.sender.is_closed());
        let connection = Connection { sender, given_up: CancellationToken::new() };
        connections.insert(to, connection.clone());
        Ok(connection)
    }
}
