//! Starting a new cluster: together with other servers (`bootstrap_expect`), or alone (`bootstrap`)
//! after asking the servers to join whether they have one.
//!
//! Several servers first find each other by gossip. The one with the lowest identity then asks each
//! of them to promise that it starts a cluster with this list of servers and no other, and starts
//! the cluster when all have promised. Two different lists therefore never start two clusters, even
//! if the servers see different members.

use std::net::SocketAddr;
use std::time::Duration;

use callboard_consensus::Peer;
use futures_util::future::join_all;
use tokio_util::sync::CancellationToken;
use tracing::{debug, info, warn};

use super::join::join_any;
use crate::gossip::{MemberInfo, MemberRole, MemberStatus};
use crate::handle::Cluster;
use crate::handle::voter_change::VoterChange;
use crate::rpc::{InitialVoter, Lane, RequestError, decode, encode};

/// How often the member list is checked for the expected servers.
const CHECK_INTERVAL: Duration = Duration::from_millis(500);
/// How long another server may take to respond.
const RESPONSE_MAX: Duration = Duration::from_secs(2);
/// How long a server with `bootstrap` waits for the servers to join.
const ASK_MAX: Duration = Duration::from_secs(6);

impl Cluster {
    /// Promises to start a cluster with these servers and no others, for a limited time.
    pub(crate) fn promise_bootstrap(&self, voters: Vec<InitialVoter>) -> Result<(), RequestError> {
        if !self.status.borrow().voters.is_empty() {
            return Err(RequestError::Failed(
                "this node is already in a cluster".to_owned(),
            ));
        }
        if voters.iter().all(|voter| voter.id != self.node_id()) {
            return Err(RequestError::Failed(
                "this node is not in the list of servers".to_owned(),
            ));
        }
        self.shared.bootstrap_promise.give(voters)
    }

    /// Chooses the voters of a new cluster (`bootstrap_expect`): the `expect` live servers with the
    /// lowest Raft ids, and after them all that expect no number. Returns `None` until `expect` are up,
    /// or if a server expects another number.
    fn expected_servers(&self, expect: u32) -> Option<Vec<(InitialVoter, SocketAddr)>> {
        let members = self.members();
        let own_role = MemberRole::Server {
            bootstrap: false,
            expect,
        };
        let mut servers: Vec<_> = members
            .iter()
            .filter(|member| member.status == MemberStatus::Alive && member.info.is_server())
            .map(|member| &member.info)
            .collect();

        // The same order on every server, so that all of them choose the same list.
        servers.sort_by_key(|server| server.raft_id);

        // These may be members of a running cluster. All are asked, so that they can refuse.
        let joining_role = MemberRole::Server {
            bootstrap: false,
            expect: 0,
        };
        let joining: Vec<_> = servers
            .extract_if(.., |server| server.role == joining_role)
            .collect();

        // Servers that expect different numbers could start two clusters.
        if let Some(other) = servers.iter().find(|server| server.role != own_role) {
            warn!(
                server = other.name,
                expect,
                "not starting a cluster: a server has another bootstrap_expect; checking again"
            );
            return None;
        }

        let expect = usize::try_from(expect).unwrap_or(usize::MAX);
        if servers.len() + joining.len() < expect {
            return None;
        }

        let voter = |server: &MemberInfo| {
            (
                InitialVoter {
                    id: server.raft_id,
                    address: server.rpc.to_string(),
                },
                server.rpc,
            )
        };
        Some(
            servers
                .into_iter()
                .take(expect)
                .chain(joining)
                .map(voter)
                .collect(),
        )
    }

    /// Has every server promise to start a cluster with this list of voters and no other, then
    /// starts it.
    async fn start_with(&self, voters: Vec<(InitialVoter, SocketAddr)>) -> Result<(), String> {
        // A promise is binding for a while, so none is asked for in vain.
        self.ensure_no_cluster()
            .map_err(|error| error.to_string())?;

        let initial_voters: Vec<InitialVoter> =
            voters.iter().map(|(voter, _)| voter.clone()).collect();
        self.promise_bootstrap(initial_voters.clone())
            .map_err(|error| error.to_string())?;

        for (voter, address) in voters
            .iter()
            .filter(|(voter, _)| voter.id != self.node_id())
        {
            let client = &self.forwarder.client;
            let body = client
                .call(
                    *address,
                    Lane::General,
                    "/internal/begin",
                    encode(&initial_voters),
                    RESPONSE_MAX,
                )
                .await;
            let body = body.map_err(|error| error.to_string())?;
            let promised = decode::<Result<(), RequestError>>(&body)?;
            promised.map_err(|error| format!("{}: {error}", voter.address))?;
        }

        // Only with every promise is it certain that no other list starts a second cluster.
        let voters: Vec<Peer> = initial_voters.iter().map(Peer::from).collect();
        self.change_voters(VoterChange::Start(voters))
            .await
            .map_err(|error| error.to_string())
    }
}

/// Starts a cluster of this server alone, unless it has a log, or one of the `addresses` leads to a
/// cluster: this may be the server that once started it, and has lost its disk since.
pub(crate) async fn alone_unless_found(cluster: &Cluster, addresses: &[String]) {
    if cluster.status().last_index() > 0
        || cluster.is_voter(cluster.node_id())
        || cluster.is_repairing()
    {
        return;
    }

    // A server that cannot be reached is no obstacle. The later attempts to join report it.
    let asked = addresses.chunks(1).map(|entry| join_any(cluster, entry));
    if tokio::time::timeout(ASK_MAX, join_all(asked))
        .await
        .is_err()
    {
        debug!("some servers to join have not responded");
    }

    let own = Peer {
        id: cluster.node_id(),
        address: cluster.local_member().rpc.to_string(),
    };
    match cluster.change_voters(VoterChange::Start(vec![own])).await {
        Ok(()) => info!(servers = 1, "started a new cluster"),
        Err(reason) => warn!(%reason, "not starting a cluster despite `bootstrap`"),
    }
}

/// Runs until this node is in a cluster; the first of the chosen voters starts it.
pub(crate) async fn run(cluster: Cluster, expect: u32, stop: CancellationToken) {
    loop {
        tokio::select! {
            () = stop.cancelled() => return,
            () = tokio::time::sleep(CHECK_INTERVAL) => {}
        }
        if !cluster.status.borrow().voters.is_empty() {
            return;
        }

        let Some(voters) = cluster.expected_servers(expect) else {
            continue;
        };
        if voters
            .first()
            .is_some_and(|(voter, _)| voter.id == cluster.node_id())
        {
            match cluster.start_with(voters).await {
                Ok(()) => info!(servers = expect, "started a new cluster"),
                Err(reason) => debug!(reason, "starting a cluster failed; retrying"),
            }
        }
    }
}
