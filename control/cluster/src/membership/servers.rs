//! Listing the servers of the Raft cluster, removing one, and transferring leadership.

use std::net::SocketAddr;

use callboard_consensus::{Peer, Status};

use crate::error::Error;
use crate::gossip::{MemberInfo, MemberList};
use crate::handle::Cluster;
use crate::identity::node_uuid;
use crate::rpc::server_info::ServerInfo;
use crate::rpc::{LeaderRequest, LeaderResult};

impl Cluster {
    /// The servers of the Raft cluster, without learners that never become voters.
    #[must_use]
    pub fn servers(&self) -> Vec<ServerInfo> {
        let members = self.members();
        let status = self.status.borrow();

        // A read replica is a learner too, but never becomes a voter.
        let is_server = |id| {
            members
                .by_raft_id(id)
                .is_some_and(|member| member.info.is_server())
        };
        let voters = status
            .voters
            .iter()
            .map(|peer| self.server_info(peer, true, &status, &members));
        let learners = status
            .learners
            .iter()
            .filter(|peer| is_server(peer.id))
            .map(|peer| self.server_info(peer, false, &status, &members));
        voters.chain(learners).collect()
    }

    pub(super) fn server_info(
        &self,
        peer: &Peer,
        voter: bool,
        status: &Status,
        members: &MemberList,
    ) -> ServerInfo {
        // The log may name a server that gossip does not list. It is shown without a name.
        let info = members.by_raft_id(peer.id).map(|member| &member.info);
        let last_index = if peer.id == status.node_id {
            status.last_log
        } else {
            status.matched.get(&peer.id).copied().unwrap_or(0)
        };

        ServerInfo {
            raft_id: peer.id,
            id: info.map_or_else(|| node_uuid(peer.id), |info| info.node_id.clone()),
            name: info.map(|info| info.name.clone()).unwrap_or_default(),
            address: self.address_of(peer),
            leader: status
                .leader
                .as_ref()
                .is_some_and(|leader| leader.id == peer.id),
            voter,
            last_index,
        }
    }

    /// The other servers that gossip finds up, without those of another cluster.
    pub(crate) fn other_servers_up(&self) -> Vec<MemberInfo> {
        let members = self.members();
        let up = members.iter().filter(|member| member.is_up());
        up.map(|member| &member.info)
            .filter(|info| info.is_server() && info.raft_id != self.node_id())
            .filter(|info| !self.gossip.is_foreign(info.raft_id))
            .cloned()
            .collect()
    }

    /// Whether a server has stated that it is [cut off](Self::is_cut_off).
    #[must_use]
    pub fn lacks_leader(&self, raft_id: u64) -> bool {
        let stated = self.gossip.statement(raft_id);
        stated.is_some_and(|stated| stated.lacks_leader)
    }

    /// The addresses of the other servers that are up and not cut off, in a random order. The leader
    /// comes last, because a node needs these when it cannot reach the leader.
    #[must_use]
    pub fn servers_with_leader(&self) -> Vec<SocketAddr> {
        let mut servers = self.other_servers_up();
        servers.retain(|server| !self.lacks_leader(server.raft_id));
        fastrand::shuffle(&mut servers);

        let leader = self.forwarder.leader_id();
        servers.sort_by_key(|server| Some(server.raft_id) == leader);
        servers.iter().map(|server| server.rpc).collect()
    }

    /// Removes a server from the Raft cluster.
    ///
    /// # Errors
    /// [`Error::Forwarded`] with the reason, if the other voters need this one. See [`Error`] for
    /// whether the removal took effect.
    pub async fn remove_server(&self, raft_id: u64) -> Result<(), Error> {
        self.ask_leader(LeaderRequest::RemoveMember {
            raft_id,
            node: None,
        })
        .await
        .map(|_| ())
    }

    /// Transfers leadership to a voter: the given one, or else the one with the most log entries.
    /// Returns whether there is such a voter.
    ///
    /// # Errors
    /// See [`Error`] for whether the transfer took effect.
    pub async fn transfer_leader(&self, to: Option<u64>) -> Result<bool, Error> {
        let leader = || self.forwarder.leader_id();
        let before = leader();
        match self
            .ask_leader(LeaderRequest::TransferLeadership { to })
            .await
        {
            Ok(result) => Ok(result == LeaderResult::Confirmed(true)),
            // This node may learn of the new leader before the old one responds.
            Err(_)
                if leader()
                    .is_some_and(|now| before != Some(now) && to.is_none_or(|to| to == now)) =>
            {
                Ok(true)
            }
            Err(error) => Err(error),
        }
    }
}
