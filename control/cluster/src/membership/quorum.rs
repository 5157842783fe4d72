//! Finds the [`Quorum`]: on the leader and on a voter without one from their own Raft messages, and
//! on any other node by asking those.

use std::net::SocketAddr;
use std::time::Duration;

use callboard_common::responses::quorum::{ForeignServer, Quorum, Voter};
use callboard_consensus::Peer;
use futures_util::future::join_all;
use tokio::time::Instant;
use tracing::debug;

use super::autopilot::replaced_voters;
use crate::handle::Cluster;
use crate::rpc::{Lane, RpcError, encode};

/// The path of the request. Its body says whether the receiver may ask its leader. The response is
/// JSON, to which later releases can add.
pub(crate) const PATH: &str = "/internal/quorum";

/// For how many leases a response counts: longer than a leader without a quorum is silent, and than
/// a voter waits between two elections.
const LATELY_LEASES: u32 = 6;
/// How long a server may take to respond, without and with a question to its leader.
const OWN_VIEW_MAX: Duration = Duration::from_secs(1);
const RESPONSE_MAX: Duration = Duration::from_secs(2);

impl Cluster {
    /// Which voters respond. `None` if no server can tell: none responds to this node, or the
    /// leader is too old.
    pub async fn quorum(&self) -> Option<Quorum> {
        if self.is_leader() {
            return Some(self.own_quorum());
        }
        match self.quorum_of_leader().await {
            Ok(Some(quorum)) => return Some(quorum),
            // This node has a leader, so its own view would miss the voters that respond to that.
            Err(RpcError::UnknownPath { .. }) => return None,
            Ok(None) | Err(_) => {}
        }

        // The other servers may have a leader that this node does not reach.
        let servers = self.other_servers_up();
        let asked = servers.iter().map(|it| self.ask_for_quorum(it.rpc, true));
        let views = join_all(asked).await.into_iter().flatten();
        let own = self.is_voter(self.node_id()).then(|| self.own_quorum());
        views
            .chain(own)
            .max_by_key(|view| (view.is_led(), view.responding()))
    }

    /// The view of this node. Only a leader, and a voter without one, know whom they reach.
    pub(crate) fn own_quorum(&self) -> Quorum {
        self.quorum_of(&self.status().voters, self.lately())
    }

    /// The earliest time from which a response still counts.
    pub(crate) fn lately(&self) -> Option<Instant> {
        Instant::now().checked_sub(self.forwarder.raft.lease() * LATELY_LEASES)
    }

    /// The cluster if it had these voters, by their responses to messages from `since` on.
    pub(crate) fn quorum_of(&self, voters: &[Peer], since: Option<Instant>) -> Quorum {
        let members = self.members();
        let status = self.status();
        let names = self.shared.voter_names.lock();
        let replaced = replaced_voters(&status, &members, &names);

        let voter = |peer: &Peer| {
            let server = self.server_info(peer, true, &status, &members);
            let responds = self.has_responded(peer.id, since);
            let known_name = Some(server.name).filter(|name| !name.is_empty());
            let node = known_name.or_else(|| names.get(&peer.id).cloned());
            Voter {
                id: server.id,
                node: node.unwrap_or_default(),
                address: server.address,
                responds,
                lost_data: !responds && replaced.contains(&peer.id),
            }
        };
        Quorum {
            cluster: self.id(),
            leader: self.leader_address(),
            voters: voters.iter().map(voter).collect(),
            leader_is_unreached: self.is_unreached(),
            foreign_servers: self.foreign_servers(),
        }
    }

    /// Whether a member of the log has responded lately, as in [`Self::own_quorum`].
    pub(crate) fn responds(&self, raft_id: u64) -> bool {
        self.has_responded(raft_id, self.lately())
    }

    fn has_responded(&self, raft_id: u64, since: Option<Instant>) -> bool {
        let last = self.forwarder.raft.last_response(raft_id);
        raft_id == self.node_id() || (last.is_some() && last >= since)
    }

    /// Whether a node has a vote, by the log of this one.
    #[must_use]
    pub fn is_voter(&self, raft_id: u64) -> bool {
        let status = self.status.borrow();
        status.voters.iter().any(|voter| voter.id == raft_id)
    }

    /// The servers of other clusters that the servers of this one keep meeting.
    fn foreign_servers(&self) -> Vec<ForeignServer> {
        let others = self.other_servers_up().into_iter().map(|it| it.raft_id);
        let mut foreign: Vec<ForeignServer> = others
            .chain([self.node_id()])
            .filter_map(|server| self.gossip.statement(server)?.foreign_server)
            .chain(self.gossip.displacement().by())
            .collect();
        foreign.sort();
        foreign.dedup();
        foreign
    }

    /// `None` if this node is not in contact with a leader.
    async fn quorum_of_leader(&self) -> Result<Option<Quorum>, RpcError> {
        let (is_in_contact, _) = self.forwarder.last_contact();
        let Some(leader) = self.forwarder.remote_leader().filter(|_| is_in_contact) else {
            return Ok(None);
        };

        // The server that responds in place of the leader has to ask it.
        let is_detour = self.forwarder.client.detour.to(leader.address).is_some();
        let quorum = self.ask_for_quorum(leader.address, is_detour).await?;
        Ok(Some(quorum).filter(Quorum::is_led))
    }

    async fn ask_for_quorum(
        &self,
        to: SocketAddr,
        may_ask_leader: bool,
    ) -> Result<Quorum, RpcError> {
        let timeout = if may_ask_leader {
            RESPONSE_MAX
        } else {
            OWN_VIEW_MAX
        };
        let client = &self.forwarder.client;
        let call = client.call(to, Lane::General, PATH, encode(&may_ask_leader), timeout);
        let body = call.await.inspect_err(|error| {
            debug!(
                error = error as &dyn std::error::Error,
                "a server did not tell which voters respond"
            );
        })?;
        serde_json::from_slice(&body).map_err(|error| RpcError::NoResponse {
            to,
            reason: error.to_string(),
        })
    }
}

/// Responds to another node.
pub(crate) async fn answer(cluster: &Cluster, may_ask_leader: bool) -> Vec<u8> {
    // A server that needs a detour itself asks no further, so that two cannot ask each other.
    let leader = cluster.forwarder.remote_leader();
    let is_direct =
        leader.is_some_and(|it| cluster.forwarder.client.detour.to(it.address).is_none());
    let of_leader = if may_ask_leader && is_direct {
        cluster.quorum_of_leader().await.ok().flatten()
    } else {
        None
    };

    let quorum = of_leader.unwrap_or_else(|| cluster.own_quorum());
    serde_json::to_vec(&quorum).expect("a quorum is plain data and always encodes")
}
