//! One log line for every change that an operator of the cluster must know: of the leader, of
//! contact to a quorum, and of the voters. While the node waits for something, the line is repeated
//! with what is missing.

use std::time::Duration;

use callboard_consensus::{Leadership, Peer, Role};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use tracing::{info, warn};

use crate::gossip::MemberList;
use crate::gossip::obstacle::Obstacle;
use crate::handle::Cluster;
use crate::upkeep::hanging_log;

/// How often a node that waits repeats what is missing.
const REPEAT: Duration = Duration::from_secs(10);

/// Logs changes of the leader and of the voters, and periodically what this node waits for, until
/// stopped. `expect` is the number of servers with which this node starts a cluster.
pub(crate) async fn run(cluster: Cluster, expect: Option<u32>, stop: CancellationToken) {
    let mut leadership = cluster.forwarder.raft.subscribe_leadership();
    let mut status = cluster.subscribe();
    let mut before = Leadership::default();
    let mut voters = Vec::<Peer>::new();
    let mut repeat = tokio::time::interval_at(Instant::now() + REPEAT, REPEAT);
    repeat.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);

    loop {
        let now = leadership.borrow_and_update().clone();
        let members = cluster.members();
        report_leader(&cluster, &members, &before, &now);

        let present = status.borrow_and_update().voters.clone();
        // Only the ids are compared, because a voter that has moved to another address is no change
        // of the voters.
        if !present
            .iter()
            .map(|peer| peer.id)
            .eq(voters.iter().map(|peer| peer.id))
        {
            let present_names = names(&members, &present);
            let before = names(&members, &voters);
            info!(
                voters = present_names,
                before, "the voters of the cluster changed"
            );
        }
        voters = present;
        before = now;

        tokio::select! {
            () = stop.cancelled() => return,
            changed = leadership.changed() => if changed.is_err() { return },
            changed = status.wait_for(|status| status.voters != voters) => {
                if changed.is_err() {
                    return;
                }
            }
            _ = repeat.tick() => report_waiting(&cluster, &voters, expect),
        }
    }
}

/// Logs a change of the leader, or of this leader's contact to a quorum.
fn report_leader(cluster: &Cluster, members: &MemberList, before: &Leadership, now: &Leadership) {
    let id = cluster.node_id();
    // A leader that loses its quorum shows as a candidate, in the same term.
    let lost_quorum =
        now.role == Role::Candidate && now.term == before.term && before.role == Role::Leader;
    if lost_quorum && hanging_log::hangs(cluster) {
        warn!(
            "this node no longer leads, and serves no request that needs a leader until its disk \
             works again"
        );
        return;
    }
    if lost_quorum {
        let lease_ago = Instant::now().checked_sub(cluster.forwarder.raft.lease());
        let missing = missing(cluster, lease_ago);
        warn!(
            missing,
            "lost contact with a quorum of the voters; refusing writes until they respond"
        );
        return;
    }

    // A new term with the same leader is no news for an operator.
    let leader = |view: &Leadership| view.leader.as_ref().map(|leader| leader.id);
    if leader(now) == leader(before) {
        return;
    }
    match (&now.leader, &before.leader) {
        (Some(leader), _) if leader.id == id => {
            info!(term = now.term, "this node leads the cluster");
        }
        (Some(leader), _) => {
            let address = cluster.address_of(leader);
            info!(
                leader = name(members, leader),
                address,
                term = now.term,
                "another node leads the cluster"
            );
        }
        (None, Some(leader)) => {
            info!(
                leader = name(members, leader),
                "the leader stopped responding or resigned; waiting for an election"
            );
        }
        (None, None) => {}
    }
}

/// Warns an operator if this node has no cluster or no leader, and says what it waits for. `expect`
/// is the number of servers with which this node starts a cluster.
fn report_waiting(cluster: &Cluster, voters: &[Peer], expect: Option<u32>) {
    // An agent that is cut off logs the cause itself.
    let own = cluster.gossip().statement(cluster.node_id());
    if own.is_some_and(|stated| stated.cut_off) {
        return;
    }

    // Only the most specific cause is logged, so they are tried in that order.
    let members = cluster.members();
    if cluster.leader_address().is_empty()
        && let Some(Obstacle { cause, remedy }) =
            Obstacle::stated(cluster.gossip(), &members, cluster.node_id())
    {
        warn!(cause, remedy, "this node cannot reach the servers");
        return;
    }

    // Without voters, this node has not become part of a cluster yet.
    if voters.is_empty() {
        let servers: Vec<&str> = members
            .iter()
            .filter(|member| member.is_up() && member.info.is_server())
            .map(|member| member.name.as_str())
            .collect();
        let found = servers.join(", ");
        let what = match expect {
            _ if cluster.is_client_agent() && servers.is_empty() => {
                "waiting for a server; check retry_join"
            }
            _ if cluster.is_client_agent() => {
                "waiting for a server to respond, or to have a leader"
            }
            Some(_) => "waiting for more servers before starting a cluster; check retry_join",
            None if servers.len() > 1 => {
                "waiting for the leader of a cluster to add this node; check port 8300, and that \
                 all certificates are of one CA"
            }
            None => "waiting for the leader of a cluster to add this node; check retry_join",
        };
        warn!(expect, found, "{what}");
        return;
    }

    let (known, silence) = cluster.forwarder.last_contact();
    // A disk that hangs has a warning of its own.
    if !known && !hanging_log::hangs(cluster) {
        let missing = missing(cluster, cluster.lately());
        let quorum = voters.len() / 2 + 1;
        warn!(
            missing,
            voters = voters.len(),
            quorum,
            ?silence,
            "no leader; writes fail until a quorum of voters is up"
        );
    }
}

/// The voters that have not responded to a message from `since` on.
fn missing(cluster: &Cluster, since: Option<Instant>) -> String {
    let quorum = cluster.quorum_of(&cluster.status().voters, since);
    quorum.names(|voter| !voter.responds)
}

fn names(members: &MemberList, peers: &[Peer]) -> String {
    peers
        .iter()
        .map(|peer| name(members, peer))
        .collect::<Vec<_>>()
        .join(", ")
}

/// The name of a peer, or its address while gossip does not know it.
fn name(members: &MemberList, peer: &Peer) -> String {
    members.by_raft_id(peer.id).map_or_else(
        || peer.address.clone(),
        |member| member.name.as_str().to_owned(),
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn voters_are_named_as_operators_know_them() {
        let members = MemberList::of(&[("s1", 1, true)]);
        let peer = |id| Peer {
            id,
            address: format!("10.0.0.{id}:8300"),
        };
        assert_eq!(names(&members, &[1, 4].map(peer)), "s1, 10.0.0.4:8300");
    }
}
