//! The leader's part in the comparison: when to compare, with which members, and sending its copy
//! to those that differ.

use std::time::Duration;

use callboard_consensus::{Error, Peer, Status, WithoutLease};
use callboard_registry::NEWEST_COMMANDS;
use futures_util::future::join_all;
use tokio::time::{Instant, sleep};
use tokio_util::sync::CancellationToken;
use tracing::{debug, error, warn};

use super::majority::{Majority, count_votes};
use super::member::{PATH, RELEASE, Report, Request};
use crate::handle::Cluster;
use crate::rpc::{decode, encode};
use crate::write::log_entry;

/// The time between two comparisons while all registries are equal.
const INTERVAL: Duration = Duration::from_secs(60);
/// How often the leader looks for new and restarted members; also the first pause after an
/// incomplete comparison.
const LOOK: Duration = Duration::from_secs(1);
/// How long a member may take to respond, besides the time of hashing.
const RESPONSE_MAX: Duration = Duration::from_secs(2);
/// How many times slower than the leader a member may hash.
const SLOWNESS_MAX: u32 = 10;

/// A running member with a copy of the registry and the release of this node. A change of any field
/// starts a comparison.
#[derive(PartialEq, Eq)]
struct Participant {
    peer: Peer,
    votes: bool,
    incarnation: u64,
    diverged: bool,
}

/// Compares whenever this node leads other members, until stopped.
pub(crate) async fn run(cluster: Cluster, stop: CancellationToken) {
    let mut status = cluster.subscribe();
    let leads = |status: &Status| status.ready && status.voters.len() + status.learners.len() > 1;
    let terms = async {
        while let Ok(term) = status.wait_for(leads).await.map(|status| status.term) {
            tokio::select! {
                () = compare_regularly(&cluster, term) => {}
                ended = status.wait_for(|status| !leads(status) || status.term != term) => {
                    if ended.is_err() {
                        return;
                    }
                }
            }
        }
    };
    stop.run_until_cancelled(terms).await;
}

async fn compare_regularly(cluster: &Cluster, term: u64) {
    let mut compared = Vec::new();
    let mut due = Instant::now();
    let mut retry = LOOK;
    loop {
        let members = participants(cluster);
        if !members.is_empty() && (members != compared || Instant::now() >= due) {
            let are_equal = compare(cluster, term, &members)
                .await
                .unwrap_or_else(|error| {
                    debug!(
                        error = &error as &dyn std::error::Error,
                        "comparing the registries failed; retrying"
                    );
                    false
                });
            due = Instant::now() + if are_equal { INTERVAL } else { retry };
            retry = if are_equal {
                LOOK
            } else {
                INTERVAL.min(retry * 2)
            };
        }
        compared = members;
        sleep(LOOK).await;
    }
}

fn participants(cluster: &Cluster) -> Vec<Participant> {
    let status = cluster.status();
    let members = cluster.members();

    let mut participants = Vec::new();
    for peer in status.voters.iter().chain(&status.learners) {
        let Some(member) = members.by_raft_id(peer.id) else {
            continue;
        };
        let Some(stated) = cluster.gossip.statement(peer.id) else {
            continue;
        };

        // Another release may hash the same registry differently. A client agent that only
        // observes has no copy of it.
        let is_comparable =
            stated.release == RELEASE && stated.reads == NEWEST_COMMANDS && !stated.observes;
        if peer.id != status.node_id && member.is_up() && is_comparable {
            participants.push(Participant {
                peer: peer.clone(),
                votes: status.voters.contains(peer),
                incarnation: member.info.incarnation,
                diverged: stated.diverged,
            });
        }
    }
    participants
}

/// Compares the registries of all members with the leader's, and starts a repair if they differ.
/// Returns whether every member has reported the leader's hash.
async fn compare(cluster: &Cluster, term: u64, members: &[Participant]) -> Result<bool, Error> {
    // Every node hashes its registry when it applies this entry, so all hash the same state.
    let log_index = cluster
        .forwarder
        .propose(log_entry::COMPARE.to_vec(), term, WithoutLease::Wait)
        .await?
        .log_index;
    let begun = Instant::now();
    let Ok(Some(own_hash)) =
        tokio::time::timeout(INTERVAL, cluster.shared.hashes.at(log_index)).await
    else {
        return Ok(false);
    };

    // The leader's own time for hashing tells how long a member may need.
    let wait = RESPONSE_MAX + begun.elapsed() * SLOWNESS_MAX;
    let request = Request::Hash {
        log_index,
        release: RELEASE.to_owned(),
        wait,
    };
    let reports = join_all(
        members
            .iter()
            .map(|member| ask(cluster, &member.peer, &request, wait)),
    )
    .await;

    // Only voters decide which registry is the right one, but every member must have it.
    let mut hashes = Vec::new();
    let mut silent = 0;
    let mut differing = Vec::new();
    let mut still_serving = Vec::new();
    for (member, report) in members.iter().zip(&reports) {
        match report {
            Report::Hash(hash) if member.votes => hashes.push((member.peer.id, *hash)),
            Report::Unknown if member.votes => silent += 1,
            _ => {}
        }
        if ![Report::Unknown, Report::Hash(own_hash)].contains(report) {
            differing.push(&member.peer);
        }
        if report.needs_order_to_stop(own_hash) {
            still_serving.push(&member.peer);
        }
    }

    match count_votes(own_hash, &hashes, silent) {
        _ if differing.is_empty() => return Ok(!reports.contains(&Report::Unknown)),
        // The silent voters could still outvote this leader, so no registry is replaced yet.
        Majority::Open => warn!(
            log_index,
            silent, "the registries differ; waiting for the hashes of more voters"
        ),
        Majority::Outvoted(by) => {
            error!(
                log_index,
                "the registry of this leader differs from that of most voters; handing leadership \
                 over"
            );
            cluster.transfer_leadership(Some(by)).await;
        }
        Majority::Confirmed => {
            let nodes: Vec<String> = differing
                .iter()
                .map(|peer| cluster.address_of(peer))
                .collect();
            error!(
                log_index,
                nodes = nodes.join(", "),
                "other nodes have a different registry; sending them a copy"
            );
            // A member installs the copy only if it has stopped applying entries before.
            stop_serving(cluster, term, &still_serving).await;
            if let Err(error) = send_registry(cluster, term, &differing).await {
                warn!(
                    error = &error as &dyn std::error::Error,
                    "sending the registry failed; retrying"
                );
            }
        }
    }
    Ok(false)
}

/// Tells members to stop serving until they have a copy of the registry.
async fn stop_serving(cluster: &Cluster, term: u64, members: &[&Peer]) {
    let request = Request::Differs { term };
    // The next comparison finds a member that misses this.
    join_all(
        members
            .iter()
            .map(|peer| ask(cluster, peer, &request, Duration::ZERO)),
    )
    .await;
}

/// Sends members the registry of this leader.
async fn send_registry(cluster: &Cluster, term: u64, members: &[&Peer]) -> Result<(), Error> {
    let forwarder = &cluster.forwarder;
    // The checkpoint must cover an entry that the members have not applied.
    forwarder
        .propose(
            log_entry::encode(&[]).expect("an empty batch always encodes"),
            term,
            WithoutLease::Wait,
        )
        .await?;
    forwarder.raft.checkpoint_now().await?;
    let sent = join_all(
        members
            .iter()
            .map(|peer| forwarder.raft.send_checkpoint(peer, &forwarder.client)),
    )
    .await;
    sent.into_iter().collect()
}

async fn ask(cluster: &Cluster, peer: &Peer, request: &Request, wait: Duration) -> Report {
    let response = cluster
        .forwarder
        .client
        .call_member(peer, PATH, encode(request), wait + RESPONSE_MAX)
        .await;
    response
        .map_err(|error| error.to_string())
        .and_then(|body| decode(&body))
        .unwrap_or_else(|error| {
            debug!(
                peer = peer.address,
                error, "a member did not take part in the comparison"
            );
            Report::Unknown
        })
}
