//! The connections of a client agent to servers: one HTTP/2 connection per server for all its
//! requests, so that blocked reads need none of their own.

use std::collections::HashMap;
use std::net::SocketAddr;
use std::time::Duration;

use bytes::Bytes;
use http::{Request, Response};
use tokio::time::Instant;

use super::client::{Lane, RESPONSE_MAX, RpcClient, RpcError, message, successful};
use crate::http2::{Sender, Settings, whole_body};
use crate::tls::describe;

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
        mut request: Request<Bytes>,
        timeout: Duration,
    ) -> Result<Response<Bytes>, RpcError> {
        let deadline = Instant::now() + timeout;
        let no_response = |reason: String| RpcError::NoResponse { to, reason };
        self.name_agent(&mut request);
        let exchange = async {
            let sender = self.connection(to, deadline).await?;
            sender
                .fetch(request.map(whole_body), RESPONSE_MAX)
                .await
                // Only the causes tell that the server has refused the certificate.
                .map_err(|error| no_response(describe(&*error)))
        };
        tokio::time::timeout_at(deadline, exchange)
            .await
            .unwrap_or_else(|_| Err(no_response("timed out".to_owned())))
    }

    /// Closes the connection to a server that does not respond. Its requests fail, so that another
    /// server can be asked.
    pub(crate) fn disconnect(&self, from: SocketAddr) {
        if let Some(connection) = self.multiplexed.lock().remove(&from) {
            connection.abort();
        }
    }

    /// Opens a connection that no other request shares.
    pub(crate) async fn open_http2(
        &self,
        to: SocketAddr,
        ping: Option<Duration>,
        deadline: Instant,
    ) -> Result<Sender, RpcError> {
        let stream = self.stream(to, Lane::General, deadline).await?;
        let settings = Settings {
            stream_window: 1 << 20,
            connection_window: 8 << 20,
            ping,
        };
        Sender::open(stream, to, &settings)
            .await
            .map_err(|error| RpcError::NotSent {
                to,
                reason: error.to_string(),
            })
    }

    async fn connection(&self, to: SocketAddr, deadline: Instant) -> Result<Sender, RpcError> {
        let open = |connections: &HashMap<SocketAddr, Sender>| {
            connections
                .get(&to)
                .filter(|connection| !connection.closed.is_cancelled())
                .cloned()
        };
        self.follow_key_rotation();
        if let Some(connection) = open(&self.multiplexed.lock()) {
            return Ok(connection);
        }
        let connection = self.open_http2(to, None, deadline).await?;
        let mut connections = self.multiplexed.lock();
        // Requests that started together open a connection each; the first one is kept.
        if let Some(connection) = open(&connections) {
            return Ok(connection);
        }
        connections.retain(|_, connection| !connection.closed.is_cancelled());
        connections.insert(to, connection.clone());
        Ok(connection)
    }
}
