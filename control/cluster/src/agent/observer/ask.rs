//! The requests that a client agent without a copy of the registry sends to servers.

use std::net::SocketAddr;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use bytes::Bytes;
use callboard_proto::acl::rows::MANAGEMENT;
use http::{HeaderValue, Request, Response};
use tracing::{debug, warn};

use super::feed::run;
use crate::acl::Secret;
use crate::error::Error;
use crate::handle::Cluster;
use crate::rpc::{LOG_INDEX, TOKEN, encode};

/// How long a server may take to look up a name.
const LOOKUP_MAX: Duration = Duration::from_secs(2);

impl Cluster {
    /// Whether the cluster has access control, as far as this node knows.
    #[must_use]
    pub fn is_guarded(&self) -> bool {
        let known = self
            .forwarder
            .feed
            .as_ref()
            .is_some_and(|feed| feed.guarded.load(Ordering::Acquire));
        known || self.registry().acl_policy(MANAGEMENT).is_some()
    }

    /// Starts to fetch this node's excerpt from the servers, if the node has no copy of the
    /// registry. Until then, [`Self::registry`] is the copy from the time when it kept one,
    /// which is deleted here.
    pub fn follow_servers(&self) {
        let Some(feed) = &self.forwarder.feed else {
            return;
        };
        if let Err(error) = self.forwarder.raft.delete_log() {
            let error = &error as &dyn std::error::Error;
            warn!(
                error,
                "could not delete this client agent's former copy of the registry; it contains \
                 secrets"
            );
        }
        let follow = run(self.clone(), feed.clone(), self.shared.stop.clone());
        self.tasks().duty("excerpt of the registry", follow);
    }

    /// The addresses of the servers that are up, or of all known ones before gossip has found any.
    /// Without the leader, which has other work, if there are others to choose from.
    pub(crate) fn servers_up(&self) -> Vec<SocketAddr> {
        let up = self.other_servers_up().into_iter();
        let mut up: Vec<SocketAddr> = up.map(|server| server.rpc).collect();
        if up.len() > 2 {
            let leader = self.forwarder.remote_leader().map(|leader| leader.address);
            up.retain(|address| Some(*address) != leader);
        }
        if !up.is_empty() {
            return up;
        }
        self.status
            .borrow()
            .voters
            .iter()
            .filter_map(|voter| self.forwarder.client.addresses.of(voter))
            .collect()
    }

    /// Includes a token in this node's excerpt of the registry, if it exists. Without a leader,
    /// this does not return.
    pub async fn learn_token(&self, token: &Secret) {
        if let Some(feed) = &self.forwarder.feed {
            feed.learn(self, token).await;
        }
    }

    /// Has a server respond to an HTTP request that changes nothing. The response is not older than
    /// earlier ones.
    ///
    /// # Errors
    /// [`Error::NoLeader`] if the server cannot be reached or is not ready. The next attempt asks
    /// another one.
    pub async fn ask_server_over_http(
        &self,
        request: Request<Bytes>,
        timeout: Duration,
    ) -> Result<Response<Bytes>, Error> {
        let (server, mut response) = self.ask_in_order(request, timeout).await?;
        if response.headers_mut().remove(LOG_INDEX).is_none() {
            return Err(self.give_up_on(server, "it is not ready, or lags"));
        }
        Ok(response)
    }

    /// Has a server look up a DNS name, with the permissions of a token. The response is not older
    /// than earlier ones.
    ///
    /// # Errors
    /// [`Error::NoLeader`] if the server cannot be reached. The next attempt asks another one.
    pub async fn look_up(&self, token: &Secret, question: &[u8]) -> Result<Bytes, Error> {
        let request = Request::post("/internal/lookup").header(TOKEN, token.reveal().as_bytes());
        let request = request
            .body(encode(&question).into())
            .map_err(|error| Error::Forwarded(error.to_string().into()))?;
        let (server, response) = self.ask_in_order(request, LOOKUP_MAX).await?;
        if !response.status().is_success() {
            return Err(self.give_up_on(server, &String::from_utf8_lossy(response.body())));
        }
        Ok(response.into_body())
    }

    /// Sends a request to a server, whose response must not be older than what this agent has
    /// already shown to its clients. The request names the log index of that state, and a server
    /// that is behind refuses it. The index in the response is kept for later requests.
    async fn ask_in_order(
        &self,
        mut request: Request<Bytes>,
        timeout: Duration,
    ) -> Result<(SocketAddr, Response<Bytes>), Error> {
        // Only a client agent has a chosen server. A read replica asks the leader instead.
        let leader = || {
            Some(
                self.forwarder
                    .remote_leader()
                    .filter(|_| !self.is_client_agent())?
                    .address,
            )
        };
        let server = self.server().or_else(leader).ok_or(Error::NoLeader)?;

        let shown = &self.forwarder.shown;
        request
            .headers_mut()
            .insert(LOG_INDEX, HeaderValue::from(shown.load(Ordering::Relaxed)));
        let response = self
            .forwarder
            .client
            .ask_over_http(server, request, timeout)
            .await;
        let response = response.map_err(|error| self.give_up_on(server, &error.to_string()))?;

        if let Some(index) = response
            .headers()
            .get(LOG_INDEX)
            .and_then(|index| index.to_str().ok()?.parse().ok())
        {
            shown.fetch_max(index, Ordering::Relaxed);
        }
        Ok((server, response))
    }

    /// The server that this agent asks at present.
    pub(crate) fn server(&self) -> Option<SocketAddr> {
        self.forwarder
            .feed
            .as_ref()?
            .servers
            .choose(&self.servers_up(), Instant::now())
    }

    /// Makes the next attempt ask another server, and returns the error of this one.
    fn give_up_on(&self, server: SocketAddr, reason: &str) -> Error {
        debug!(%server, reason, "a server did not respond; asking another one");
        if let Some(feed) = &self.forwarder.feed {
            feed.servers.failed(server, Instant::now());
        }
        Error::NoLeader
    }
}
