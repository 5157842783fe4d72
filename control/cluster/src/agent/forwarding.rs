//! Requests that a client agent sends to servers: those of its own clients, and the query for the
//! access control settings.

use std::net::SocketAddr;
use std::time::Duration;

use bytes::Bytes;
use http::{Request, Response};

use crate::acl::{AccessRules, Secret, TokenUse};
use crate::error::Error;
use crate::handle::Cluster;
use crate::rpc::{LOG_INDEX, Lane, RpcError, decode, encode};
use crate::write::leader_forwarding::LostResponse;

/// How long the leader may take for a request. A request for a certificate may wait for a newer
/// one.
const RESPONSE_MAX: Duration = Duration::from_secs(900);
/// How long the leader may take to tell its settings.
const RULES_MAX: Duration = Duration::from_secs(2);

impl Cluster {
    /// Has a certain server respond to an HTTP read about its own state.
    ///
    /// # Errors
    /// If it does not respond in time.
    pub async fn ask_peer_over_http(
        &self,
        server: SocketAddr,
        request: Request<Bytes>,
        timeout: Duration,
    ) -> Result<Response<Bytes>, Error> {
        let response = self
            .forwarder
            .client
            .request(server, Lane::General, request, timeout)
            .await;
        response.map_err(|error| Error::Forwarded(error.to_string().into()))
    }

    /// The token for a write of this node itself; none on servers, which are trusted.
    pub(crate) fn own_token(&self) -> Option<Secret> {
        (!self.is_server()).then(|| self.shared.tokens.effective(TokenUse::Agent))
    }

    /// The leader's access control settings.
    ///
    /// # Errors
    /// [`Error::NoLeader`] when no other node leads, or [`Error::Forwarded`] when it does not
    /// respond.
    pub async fn leader_access_rules(&self) -> Result<AccessRules, Error> {
        let to = self.forwarder.remote_leader().ok_or(Error::NoLeader)?;
        let path = "/internal/access";
        let client = &self.forwarder.client;
        let response = client.call(to.address, Lane::General, path, encode(&()), RULES_MAX);
        let body = response
            .await
            .map_err(|error| Error::Forwarded(error.to_string().into()))?;
        decode(&body).map_err(|reason| Error::Forwarded(reason.into()))
    }

    /// Has the leader respond to an HTTP request. When this returns, this node shows the effect.
    ///
    /// # Errors
    /// [`Error::NoLeader`] if the request was not sent; for other errors it may have taken effect.
    pub async fn ask_leader_over_http(
        &self,
        request: Request<Bytes>,
    ) -> Result<Response<Bytes>, Error> {
        let deadline = self.forwarder.deadline();
        loop {
            if let Some(leader) = self.forwarder.remote_leader() {
                let client = &self.forwarder.client;
                let call =
                    client.request(leader.address, Lane::General, request.clone(), RESPONSE_MAX);
                let loss = LostResponse::harmless_if(request.method().is_safe());
                match self.forwarder.while_leading(leader, loss, call).await {
                    Ok(mut response) => {
                        // Without the index, the other node was not ready to respond, and nothing
                        // happened.
                        let index = response.headers_mut().remove(LOG_INDEX);
                        if let Some(index) =
                            index.and_then(|index| index.to_str().ok()?.parse().ok())
                        {
                            self.forwarder.wait_applied(index).await?;
                            return Ok(response);
                        }
                    }
                    // Only a request that was not sent, or one that changes nothing, is repeated.
                    Err(RpcError::NotSent { .. }) => {}
                    Err(RpcError::NoResponse { .. }) if request.method().is_safe() => {}
                    Err(error) => return Err(Error::Forwarded(error.to_string().into())),
                }
            }

            self.forwarder.pause(deadline).await?;
        }
    }
}
