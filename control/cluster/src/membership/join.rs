//! Joining an existing cluster: by configured addresses, and after a restart by those that the Raft
//! log and the file of known members contain.

use std::net::SocketAddr;
use std::time::Duration;

use callboard_consensus::Peer;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use tracing::{debug, error, info, warn};

use crate::gossip::{JoinError, Member};
use crate::handle::Cluster;
use crate::join_command;
use crate::rpc::{Lane, decode, encode};

/// How long another node may take to respond.
const RESPONSE_MAX: Duration = Duration::from_secs(2);
/// The time between two attempts to rejoin known members.
const REJOIN_INTERVAL: Duration = Duration::from_secs(3);
/// The pause after the first failed attempts to join.
const RETRY_FIRST: Duration = Duration::from_millis(500);

/// How long a node has no leader before it tries `retry_join` again, and how often it looks. Each
/// node adds up to half of that, so that they do not all ask at once.
const LEADERLESS_MAX: Duration = Duration::from_secs(10);
const LEADER_LOOK: Duration = Duration::from_secs(2);
/// How often a server that is a cluster by itself tries `retry_join`, and may meet another one.
const SOLE_SERVER_INTERVAL: Duration = Duration::from_secs(30);

/// How many known members are tried at a time.
const MEMBERS_PER_ROUND: usize = 3;

/// Finds the other members after a restart: asks the peers in the Raft log for their gossip
/// addresses, then tries `members`, which were known before. Does so again whenever gossip finds no
/// other member up, until stopped. A client agent without a copy of the registry needs a server.
pub(crate) async fn rejoin_known_peers(
    cluster: Cluster,
    mut members: Vec<SocketAddr>,
    stop: CancellationToken,
) {
    loop {
        let peers: Vec<Peer> = {
            let status = cluster.status.borrow();
            let all = status.voters.iter().chain(&status.learners);
            all.filter(|peer| peer.id != status.node_id)
                .cloned()
                .collect()
        };
        if let Err(duplicate) = rejoin(&cluster, &peers, &mut members).await {
            return stop_consensus(&cluster, &duplicate).await;
        }

        tokio::select! {
            () = stop.cancelled() => return,
            () = tokio::time::sleep(REJOIN_INTERVAL) => {}
        }
    }
}

/// Tries the peers, then a few of the members, for as long as this node is alone. Fails only with
/// [`JoinError::Duplicate`].
async fn rejoin(
    cluster: &Cluster,
    peers: &[Peer],
    members: &mut [SocketAddr],
) -> Result<(), JoinError> {
    for peer in peers.iter().filter(|_| is_alone(cluster)) {
        if let Some(address) = gossip_address_of(cluster, peer).await
            && try_rejoin(cluster, address).await?
        {
            break;
        }
    }

    // A random few in each round, so that members that are gone do not hold up the others.
    fastrand::shuffle(members);
    for address in members
        .iter()
        .take(MEMBERS_PER_ROUND)
        .filter(|_| is_alone(cluster))
    {
        if try_rejoin(cluster, *address).await? {
            break;
        }
    }
    Ok(())
}

/// Asks a peer for its gossip address, which the Raft log does not have. `None` if it does not
/// respond; the next round asks again.
async fn gossip_address_of(cluster: &Cluster, peer: &Peer) -> Option<SocketAddr> {
    let client = &cluster.forwarder.client;
    let address = client.addresses.of(peer)?;
    let call = client.call(
        address,
        Lane::General,
        "/internal/gossip",
        encode(&()),
        RESPONSE_MAX,
    );
    decode(&call.await.ok()?).ok()
}

/// Returns whether the member at an address was joined. Fails only with [`JoinError::Duplicate`].
async fn try_rejoin(cluster: &Cluster, address: SocketAddr) -> Result<bool, JoinError> {
    match cluster.gossip.join(&address.to_string()).await {
        Ok(()) => Ok(true),
        Err(error @ JoinError::Duplicate { .. }) => Err(error),
        Err(error) => {
            debug!(
                error = &error as &dyn std::error::Error,
                "rejoining a member failed; retrying"
            );
            Ok(false)
        }
    }
}

/// Whether this node sees no other member up that is of use to it, and is not leaving.
fn is_alone(cluster: &Cluster) -> bool {
    let own = cluster.node_id();
    let observes = cluster.is_client_agent();
    let is_of_use =
        |member: &Member| member.info.raft_id != own && (!observes || member.info.is_server());
    !cluster.is_leaving()
        && !cluster
            .members()
            .iter()
            .any(|member| member.is_up() && is_of_use(member))
}

/// Stops this node: with the identity of a running server, it would vote in its name.
async fn stop_consensus(cluster: &Cluster, reason: &JoinError) {
    error!(
        error = reason as &dyn std::error::Error,
        "another node has the identity of this one; stopping"
    );
    // If a reason is set already, the first one stays.
    let _ = cluster.shared.stop_reason.set(reason.to_string());
    cluster.forwarder.raft.shutdown().await;
}

/// Joins a cluster at one of several addresses, and does so again whenever this node has had no
/// leader for long: all servers may have been replaced. Names are resolved, and an entry
/// `exec=COMMAND` is run, for each attempt.
///
/// Returns true when stopped, and false after `attempts_max` failed attempts at the start.
pub async fn retry_join(
    cluster: Cluster,
    addresses: Vec<String>,
    interval: Duration,
    attempts_max: Option<u64>,
    stop: CancellationToken,
) -> bool {
    let joining = async {
        let mut has_found_member = false;
        loop {
            let join = join_until_led(
                &cluster,
                &addresses,
                interval,
                attempts_max,
                has_found_member,
            );
            if !join.await? {
                return Ok(());
            }
            has_found_member = true;
            until_leaderless(&cluster, &addresses).await;
            info!("this node has had no leader for a while; trying retry_join again");
        }
    };
    match stop.run_until_cancelled(joining).await {
        Some(Err(duplicate)) => {
            stop_consensus(&cluster, &duplicate).await;
            true
        }
        Some(Ok(())) => false,
        None => true,
    }
}

/// Waits until this node has had no leader for `LEADERLESS_MAX`.
async fn until_leaderless(cluster: &Cluster, addresses: &[String]) {
    let patience = LEADERLESS_MAX.mul_f64(1.0 + fastrand::f64() / 2.0);
    let mut led_at = Instant::now();
    let mut tried_at = Instant::now();
    while led_at.elapsed() < patience {
        tokio::time::sleep(LEADER_LOOK).await;

        // It may have started its cluster only because the others were unreachable.
        if cluster.forwarder.is_alone() && tried_at.elapsed() >= SOLE_SERVER_INTERVAL {
            tried_at = Instant::now();
            if let Err(error) = join_any(cluster, addresses).await {
                debug!(error = &error as &dyn std::error::Error, "found no member");
            }
        }
        if !cluster.leader_address().is_empty() || cluster.is_leaving() {
            led_at = Instant::now();
        }
    }
}

/// Tries the addresses until this node knows a leader: nodes that start together may at first find
/// only each other. Returns false after `attempts_max` failed attempts without any member. Fails
/// only with [`JoinError::Duplicate`].
///
/// Names and members often appear a moment after the start, so the pause grows with the time spent,
/// up to `interval`. Only one attempt per `interval` counts, so that the early ones do not make the
/// node give up sooner.
async fn join_until_led(
    cluster: &Cluster,
    addresses: &[String],
    interval: Duration,
    attempts_max: Option<u64>,
    mut has_found_member: bool,
) -> Result<bool, JoinError> {
    let begun = Instant::now();
    let mut attempts = 0;
    // When the last failure was counted against `attempts_max`.
    let mut counted = None::<Instant>;
    let mut reported_no_leader = begun;
    let knows_leader = || !cluster.leader_address().is_empty();

    while !(has_found_member && (knows_leader() || cluster.is_leaving())) {
        let joined = join_any(cluster, addresses).await;

        let pause = (begun.elapsed() / 4).max(RETRY_FIRST).min(interval);
        let has_reached_node = joined.is_ok() || has_found_member;
        match joined {
            Ok(()) if knows_leader() => return Ok(true),
            Ok(()) => {
                // An address may be this node's own, which always responds.
                has_found_member |= cluster.members().iter().count() > 1;
                debug!(retry_in = ?pause, "joined, but no leader is known yet");
            }
            Err(error @ JoinError::Duplicate { .. }) => return Err(error),
            Err(error) if has_found_member || counted.is_some_and(|at| at.elapsed() < interval) => {
                debug!(
                    error = &error as &dyn std::error::Error,
                    retry_in = ?pause,
                    "joining the cluster failed again"
                );
            }
            Err(error) => {
                warn!(
                    error = &error as &dyn std::error::Error,
                    retry_in = ?pause,
                    "joining the cluster failed"
                );
                attempts += 1;
                counted = Some(Instant::now());
                if attempts_max.is_some_and(|max| attempts >= max) {
                    return Ok(false);
                }
            }
        }

        // These attempts do not count as failures. A moment without a leader is usual at a start,
        // but an operator must see a wait that lasts.
        if has_reached_node && !knows_leader() && reported_no_leader.elapsed() >= interval {
            reported_no_leader = Instant::now();
            warn!(
                members = cluster.members().len(),
                retry_in = ?pause,
                "no leader is known after joining; trying retry_join again"
            );
        }

        tokio::time::sleep(pause).await;
    }
    Ok(true)
}

/// Joins the members at all addresses. Succeeds if one responds.
pub(super) async fn join_any(cluster: &Cluster, entries: &[String]) -> Result<(), JoinError> {
    let mut last = None;
    let mut joined = false;
    for entry in entries {
        let addresses = match join_command::addresses(entry).await {
            Ok(addresses) => addresses,
            Err(error) => {
                last = Some(error);
                continue;
            }
        };

        for address in &addresses {
            match cluster.gossip.join(address).await {
                // A client agent follows the servers that it finds first; the others may be of
                // another cluster.
                Ok(()) if cluster.is_client_agent() && !cluster.other_servers_up().is_empty() => {
                    return Ok(());
                }
                Ok(()) => joined = true,
                Err(error @ JoinError::Duplicate { .. }) => return Err(error),
                Err(error) => last = Some(error),
            }
        }
    }
    match last {
        Some(error) if !joined => Err(error),
        _ => Ok(()),
    }
}
