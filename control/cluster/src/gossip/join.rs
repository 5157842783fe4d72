//! Joining: resolving the address of another node and exchanging member lists with it.

use std::net::{IpAddr, SocketAddr};

use tokio::sync::oneshot;

use super::error::JoinError;
use super::handle::Gossip;
use super::name_clash::NameClash;
use super::push_pull::{ClusterState, DUPLICATE_IDENTITY, Request, Response};
use super::task::TaskRequest;

impl Gossip {
    /// Joins the cluster of the node at an address, `host` or `host:port`. Each has the other's
    /// member list when this returns.
    ///
    /// # Errors
    /// See [`JoinError`].
    pub async fn join(&self, address: &str) -> Result<(), JoinError> {
        let mut last = None;
        // A name for all servers includes this node, which would always respond.
        let own = self.cluster_state().await?.sender.gossip;
        let mut resolved = resolve(address, self.port).await?;
        // A resolver prefers near addresses, so two new nodes would always find only each other.
        fastrand::shuffle(&mut resolved);
        resolved.sort_by_key(|address| *address == own);
        for address in resolved {
            match self.exchange_members(address).await {
                Ok(()) => return Ok(()),
                Err(error) => last = Some(error),
            }
        }
        let unresolved = || JoinError::Address {
            address: address.to_owned(),
            reason: "the name has no address".to_owned(),
        };
        Err(last.unwrap_or_else(unresolved))
    }

    /// Exchanges member lists with the node at an address.
    pub(super) async fn exchange_members(&self, address: SocketAddr) -> Result<(), JoinError> {
        // A node that the other one lists as down learns this from the exchange and takes a new
        // incarnation, which the second exchange delivers.
        for _ in 0..2 {
            let ours = self.cluster_state().await?;
            let incarnation = ours.sender.incarnation;
            let response = self.ask(address, &Request::PushPull(Box::new(ours))).await;
            let theirs = match response.map_err(|source| JoinError::Exchange { address, source })? {
                Response::State(theirs) => theirs,
                Response::Refused(reason) if reason.starts_with(DUPLICATE_IDENTITY) => {
                    return Err(JoinError::Duplicate { address, reason });
                }
                Response::Refused(reason) => {
                    if let Some(holder) = NameClash::holder_in(&reason) {
                        self.request(TaskRequest::NameTaken(holder)).await?;
                    }
                    return Err(JoinError::Refused { address, reason });
                }
                Response::Keys(_) | Response::Received => {
                    return Err(JoinError::Refused {
                        address,
                        reason: "unexpected type of response".to_owned(),
                    });
                }
            };

            // The gossip task owns the member list. It returns this node's state after the merge.
            let (answer, merged) = oneshot::channel();
            self.request(TaskRequest::MergeState(theirs, answer))
                .await?;
            let merged = merged.await.map_err(|_closed| JoinError::Stopping)?;
            let merged = merged.map_err(|refusal| JoinError::Refused {
                address,
                reason: refusal.reason,
            })?;
            if merged.sender.incarnation == incarnation {
                break;
            }
        }
        Ok(())
    }

    /// This node's view of the cluster.
    pub(super) async fn cluster_state(&self) -> Result<ClusterState, JoinError> {
        let (answer, state) = oneshot::channel();
        self.request(TaskRequest::GetState(answer)).await?;
        state.await.map_err(|_closed| JoinError::Stopping)
    }
}

/// Resolves `host`, `host:port` or an IP address; `port` is the default port.
pub(crate) async fn resolve(text: &str, port: u16) -> Result<Vec<SocketAddr>, JoinError> {
    let text = text.trim();
    if let Ok(address) = text.parse::<SocketAddr>() {
        return Ok(vec![address]);
    }
    if let Ok(address) = text
        .trim_start_matches('[')
        .trim_end_matches(']')
        .parse::<IpAddr>()
    {
        return Ok(vec![SocketAddr::new(address, port)]);
    }

    let invalid = |reason: String| JoinError::Address {
        address: text.to_owned(),
        reason,
    };
    let (host, port) = match text.rsplit_once(':') {
        None => (text, port),
        Some((host, digits)) => (
            host,
            digits.parse().map_err(|_not_a_port| {
                invalid("the port must be a number up to 65535".to_owned())
            })?,
        ),
    };
    Ok(tokio::net::lookup_host((host, port))
        .await
        .map_err(|error| invalid(error.to_string()))?
        .collect())
}
