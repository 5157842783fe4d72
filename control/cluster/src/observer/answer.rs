//! A server's response to a client agent that asks for its excerpt of the registry.

use std::hash::Hasher as _;
use std::time::Duration;

use callboard_consensus::Peer;
use callboard_proto::NodeName;
use callboard_registry::{AclTopic, Topic};
use tokio::time::Instant;
use twox_hash::XxHash3_64;

use super::message::{ExcerptRequest, ExcerptResponse, Seen};
use crate::handle::Cluster;
use crate::rpc::{InitialVoter, RequestError};

/// The longest time that a request may wait.
const WAIT_MAX: Duration = Duration::from_secs(10);

/// Waits until something has changed for the agent of a node, or its time is over.
pub(crate) async fn answer(
    cluster: &Cluster,
    node: &NodeName,
    request: ExcerptRequest,
) -> Result<Vec<u8>, RequestError> {
    let ExcerptRequest { tokens, seen, wait } = request;
    let deadline = Instant::now() + wait.min(WAIT_MAX);
    if !cluster.forwarder.catches_up(seen.log_index).await {
        return Err(RequestError::Retry("this server is behind the one that the agent asked before".to_owned()));
    }
    let acl = [AclTopic::Tokens, AclTopic::Policies, AclTopic::Roles].map(Topic::Acl);
    let mut leadership = cluster.forwarder.raft.subscribe_leadership();
    loop {
        let nodes = cluster.registry().nodes_for_agent(node).into_iter().map(Topic::Node);
        let mut changes = cluster.hub().subscribe(&nodes.chain(acl.clone()).collect::<Vec<_>>());
        leadership.borrow_and_update();
        let status = cluster.status();
        let (known, silence) = cluster.forwarder.last_contact();
        let leader = status.leader.as_ref().filter(|_| known).map_or(0, |leader| leader.id);
        let rows = encode(&cluster.registry().excerpt(node, &tokens));
        let mut hasher = XxHash3_64::new();
        hasher.write(&rows);
        // 0 stands for no excerpt.
        let digest = hasher.finish().max(1);
        let now = Seen { log_index: status.applied, digest, term: status.term, leader };
        let is_news = (digest, now.term, leader) != (seen.digest, seen.term, seen.leader);
        if is_news || Instant::now() >= deadline {
            let voter = |peer: &Peer| InitialVoter { id: peer.id, address: cluster.address_of(peer) };
            let voters = status.voters.iter().map(voter).collect();
            let rows = (digest != seen.digest).then_some(rows);
            return Ok(encode(&ExcerptResponse { seen: now, voters, silence, rows }));
        }
        tokio::select! {
            () = changes.changed() => {}
            changed = leadership.changed() => if changed.is_err() {
                return Err(RequestError::Retry("this server is stopping".to_owned()));
            },
            () = tokio::time::sleep_until(deadline) => {}
        }
    }
}

fn encode(message: &impl serde::Serialize) -> Vec<u8> {
    postcard::to_allocvec(message).expect("rows are plain data and always encode")
}
