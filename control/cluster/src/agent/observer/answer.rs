//! A server's response to a client agent that asks for its excerpt of the registry.

use std::collections::BTreeSet;
use std::time::Duration;

use callboard_consensus::Peer;
use callboard_proto::NodeName;
use callboard_registry::{AclTopic, Topic};
use tokio::time::Instant;

use crate::feed::message::{ExcerptRequest, ExcerptResponse, KnownState};
use crate::handle::Cluster;
use crate::rpc::{InitialVoter, RequestError};

/// The longest time that a request may wait.
const WAIT_MAX: Duration = Duration::from_secs(10);

/// Responds to a client agent's long poll for its excerpt: the part of the registry that concerns
/// its node and the tokens in use there. Waits until the excerpt, the term or the leader differs
/// from what the agent has seen, or until the requested wait is over.
pub(crate) async fn answer(
    cluster: &Cluster,
    node: &NodeName,
    request: ExcerptRequest,
) -> Result<Vec<u8>, RequestError> {
    let ExcerptRequest {
        tokens,
        seen,
        wait,
        version,
    } = request;
    let deadline = Instant::now() + wait.min(WAIT_MAX);
    // An agent must never go back to an older state than it has shown to its clients, so this
    // server first applies the log up to that state.
    if !cluster.forwarder.catches_up(seen.log_index).await {
        return Err(RequestError::Retry(
            "this server is behind the one that the agent asked before".to_owned(),
        ));
    }

    let acl = [AclTopic::Tokens, AclTopic::Policies, AclTopic::Roles].map(Topic::Acl);
    let mut leadership = cluster.forwarder.raft.subscribe_leadership();
    let generation = cluster.registry().restore_generation();
    // The nodes whose rows the agent needs. Its alias checks may add others, see below.
    let mut nodes = BTreeSet::from([node.folded()]);
    loop {
        // Subscribe before reading, so that no change in between is missed.
        let topics: Vec<_> = nodes
            .iter()
            .cloned()
            .map(Topic::Node)
            .chain(acl.clone())
            .collect();
        let mut subscription = cluster.hub().subscribe(&topics);
        leadership.borrow_and_update();
        let status = cluster.status();
        // The leader 0 tells the agent that this server knows none.
        let (known, silence) = cluster.forwarder.last_contact();
        let leader = status
            .leader
            .as_ref()
            .filter(|_| known)
            .map_or(0, |leader| leader.id);

        let registry = cluster.registry();
        let (changes, excerpt_nodes) =
            registry.excerpt_changes(node, &tokens, version.unwrap_or_default());
        // The digest is at least 1, because 0 stands for no excerpt. It includes the term, because
        // a new term may have another history, with other rows at the same indexes.
        let digest = changes.digest().wrapping_add(status.term).max(1);
        let current = KnownState {
            log_index: status.applied,
            digest,
            term: status.term,
            leader,
        };

        // A restore, too, can bring other rows with the same indexes.
        let is_restored = registry.restore_generation() != generation;
        let is_news =
            is_restored || (digest, current.term, leader) != (seen.digest, seen.term, seen.leader);
        if is_news || Instant::now() >= deadline {
            let voter = |peer: &Peer| InitialVoter {
                id: peer.id,
                address: cluster.address_of(peer),
            };
            let voters = status.voters.iter().map(voter).collect();
            // The agent gets no rows if it has them, the difference within one history, and
            // otherwise all of them.
            let (rows, changes) = match version {
                _ if digest == seen.digest && !is_restored => (None, None),
                Some(_) if current.term == seen.term && !is_restored => (None, Some(changes)),
                _ => (Some(registry.excerpt(node, &tokens).encode()), None),
            };
            let response = ExcerptResponse {
                seen: current,
                voters,
                silence,
                rows,
                changes,
            };
            return Ok(response.encode());
        }

        drop((registry, changes));
        // The subscription must cover every node of the excerpt before this waits.
        if excerpt_nodes != nodes {
            nodes = excerpt_nodes;
            continue;
        }
        tokio::select! {
            () = subscription.changed() => {}
            changed = leadership.changed() => if changed.is_err() {
                return Err(RequestError::Retry("this server is stopping".to_owned()));
            },
            () = tokio::time::sleep_until(deadline) => {}
        }
    }
}
