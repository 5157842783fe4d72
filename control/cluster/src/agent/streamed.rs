//! Requests of an agent's clients whose bodies are endless or too large for memory. Each has a
//! connection of its own.

use std::net::SocketAddr;
use std::time::Duration;

use http::{Request, Response};
use http_body_util::BodyExt as _;
use hyper::body::Incoming;
use tracing::debug;

use crate::error::Error;
use crate::handle::Cluster;
use crate::http2::{Body, Sender};
use crate::rpc::LOG_INDEX;

/// Ends a relayed stream whose server hangs.
const PING: Duration = Duration::from_secs(5);

impl Cluster {
    /// Has a server respond to an HTTP request, with both bodies streamed. When this returns, this
    /// node shows the effect.
    ///
    /// # Errors
    /// [`Error::NoLeader`] if the request was not sent; for other errors it may have taken effect.
    pub async fn stream_over_http(
        &self,
        request: Request<Body>,
    ) -> Result<Response<Incoming>, Error> {
        let deadline = self.forwarder.deadline();
        // Any server can respond: it waits for a leader itself, and serves a stale read without
        // one.
        let sender = loop {
            let leader = self.forwarder.remote_leader().map(|leader| leader.address);
            match self.connect_to_server(leader, None).await {
                Some(sender) => break sender,
                None => self.forwarder.pause(deadline).await?,
            }
        };
        let writes = !request.method().is_safe();
        let mut response = self.send_stream(&sender, request).await?;
        let index = response
            .headers_mut()
            .remove(LOG_INDEX)
            .and_then(|index| index.to_str().ok()?.parse().ok());
        if let Some(index) = index.filter(|_| writes && response.status().is_success()) {
            self.forwarder.wait_applied(index).await?;
        }
        Ok(response)
    }

    /// Passes a stream to any server.
    ///
    /// # Errors
    /// [`Error::NoLeader`] if no server can be reached.
    pub async fn relay_stream(
        &self,
        request: Request<Incoming>,
    ) -> Result<Response<Incoming>, Error> {
        let sender = self
            .connect_to_server(None, Some(PING))
            .await
            .ok_or(Error::NoLeader)?;
        self.send_stream(
            &sender,
            request.map(|body| body.map_err(std::io::Error::other).boxed_unsync()),
        )
        .await
    }

    async fn send_stream(
        &self,
        sender: &Sender,
        mut request: Request<Body>,
    ) -> Result<Response<Incoming>, Error> {
        self.forwarder.client.name_agent(&mut request);
        let failed = |error| {
            Error::Forwarded(format!("no response from {}: {error}", sender.address).into())
        };
        sender.send(request).await.map_err(failed)
    }

    async fn connect_to_server(
        &self,
        first: Option<SocketAddr>,
        ping: Option<Duration>,
    ) -> Option<Sender> {
        let mut servers = self.servers_up();
        fastrand::shuffle(&mut servers);
        // The agent notices when its own server hangs or is cut off, and knows less about the
        // others.
        let own = self.server();
        servers.sort_by_key(|server| Some(*server) != own);

        for server in first.into_iter().chain(servers) {
            match self
                .forwarder
                .client
                .open_http2(server, ping, self.forwarder.deadline())
                .await
            {
                Ok(sender) => return Some(sender),
                Err(error) => {
                    debug!(
                        error = &error as &dyn std::error::Error,
                        %server,
                        "a server cannot be reached"
                    );
                }
            }
        }
        None
    }
}
