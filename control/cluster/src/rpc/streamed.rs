//! HTTP requests of an agent's clients whose bodies are too large for memory. Each has a connection of its own.

use std::net::SocketAddr;

use bytes::Bytes;
use http::header::HOST;
use http::{HeaderValue, Request, Response};
use http_body_util::combinators::UnsyncBoxBody;
use hyper::body::Incoming;
use hyper::client::conn::http1;
use hyper_util::rt::TokioIo;
use tracing::debug;

use super::client::Lane;
use super::wire::{AGENT, LOG_INDEX};
use crate::error::Error;
use crate::handle::Cluster;
use crate::sockets::Stream;

impl Cluster {
    /// Has a server respond to an HTTP request, with both bodies streamed. When this returns, this node shows the effect.
    ///
    /// # Errors
    /// [`Error::NoLeader`] if the request was not sent; for other errors it may have taken effect.
    pub async fn stream_over_http(
        &self,
        mut request: Request<UnsyncBoxBody<Bytes, std::io::Error>>,
    ) -> Result<Response<Incoming>, Error> {
        let (server, stream) = self.connect_preferring_leader().await?;
        let failed = |error: hyper::Error| Error::Forwarded(format!("no response from {server}: {error}").into());
        let (mut sender, connection) = http1::handshake(TokioIo::new(stream)).await.map_err(failed)?;
        // It ends when the response is dropped. Its errors also reach the request or the body.
        tokio::spawn(connection);
        let writes = !request.method().is_safe();
        let headers = request.headers_mut();
        headers.extend(HeaderValue::try_from(server.to_string()).ok().map(|host| (HOST, host)));
        if let Some(agent) = &self.forwarder.client.agent {
            headers.insert(AGENT, agent.clone());
        }
        let mut response = sender.send_request(request).await.map_err(failed)?;
        let index = response.headers_mut().remove(LOG_INDEX).and_then(|index| index.to_str().ok()?.parse().ok());
        if let Some(index) = index.filter(|_| writes && response.status().is_success()) {
            self.forwarder.wait_applied(index).await?;
        }
        Ok(response)
    }

    /// Any server can respond: it waits for a leader itself, and serves a stale read without one.
    async fn connect_preferring_leader(&self) -> Result<(SocketAddr, Box<dyn Stream>), Error> {
        let deadline = self.forwarder.deadline();
        loop {
            if let Some(leader) = self.forwarder.remote_leader() {
                match self.forwarder.client.stream(leader.address, Lane::General, deadline).await {
                    Ok(stream) => return Ok((leader.address, stream)),
                    Err(error) => debug!(error = &error as &dyn std::error::Error, "the leader cannot be reached"),
                }
            }
            if let Ok(connected) = self.connect_to_server().await {
                return Ok(connected);
            }
            self.forwarder.pause(deadline).await?;
        }
    }
}
