//! Makes sure that the leader can hear.
//!
//! Raft needs only the connections that the leader opens, but writes and heartbeats need those to
//! it. So the leader regularly has another voter call it back. While none gets through, the silence
//! of a client proves nothing, as in a pause of the process. If that lasts, the leader hands over.

use std::net::SocketAddr;
use std::time::{Duration, Instant};

use bytes::Bytes;
use callboard_consensus::Peer;
use callboard_registry::NEWEST_COMMANDS;
use futures_util::StreamExt as _;
use futures_util::stream::FuturesUnordered;
use tokio::time::{MissedTickBehavior, interval, sleep};
use tokio_util::sync::CancellationToken;
use tracing::{info, warn};

use crate::handle::Cluster;
use crate::pauses::PROOF_INTERVAL;
use crate::rpc::{Lane, decode, encode, message, successful};

/// The path of the request for a call back. The response says whether the call got through.
pub(crate) const PATH: &str = "/internal/call-back";

/// How long the call back may take, and the request for it.
const CALL_MAX: Duration = Duration::from_secs(1);
const REQUEST_MAX: Duration = Duration::from_millis(1500);
/// The head start of each voter over the next. The first one usually gets through within it.
const HEAD_START: Duration = Duration::from_millis(100);
/// How long a leader stays that no voter reaches.
const UNREACHED_MAX: Duration = Duration::from_secs(3);
/// The pause after a handover. If the others cannot elect a leader, each attempt stops the writes.
const HANDOVER_PAUSE: Duration = Duration::from_secs(20);

/// The result of asking the other voters to call back.
enum Calls {
    /// This voter got through.
    Heard(u64),
    /// So many have tried in vain.
    Failed(usize),
}

/// Runs until stopped.
pub(crate) async fn run(cluster: Cluster, stop: CancellationToken) {
    let follow = async {
        let mut status = cluster.subscribe();
        let mut handed_over = None;
        while status
            .wait_for(|it| it.ready && !it.is_only_voter())
            .await
            .is_ok()
        {
            listen(&cluster, &mut handed_over).await;
            cluster.shared.pauses.set_heard(None);
        }
    };
    stop.run_until_cancelled(Box::pin(follow)).await;
}

/// Proves that this node hears, for as long as it leads other voters.
async fn listen(cluster: &Cluster, handed_over: &mut Option<Instant>) {
    let pauses = &cluster.shared.pauses;
    pauses.set_heard(Some(Instant::now()));
    let mut witness = 0;
    let mut has_warned = false;
    let mut rounds = interval(PROOF_INTERVAL);
    rounds.set_missed_tick_behavior(MissedTickBehavior::Delay);

    loop {
        rounds.tick().await;
        let status = cluster.status();
        if !status.ready || status.is_only_voter() {
            return;
        }

        let failed = match ask_voters(cluster, &status.voters, witness).await {
            Calls::Heard(voter) => {
                witness = voter;
                pauses.set_heard(Some(Instant::now()));
                if std::mem::take(&mut has_warned) {
                    info!("the other servers reach this leader again");
                }
                continue;
            }
            Calls::Failed(failed) if failed > 0 && cluster.is_unreached() => failed,
            Calls::Failed(_) => continue,
        };

        if !std::mem::replace(&mut has_warned, true) {
            warn!(
                port = cluster.local_member().rpc.port(),
                "no other server can connect to this leader, so it expires nothing. Open this port"
            );
        }
        // A successor cannot count on the vote of this node, which it does not reach.
        let is_majority = failed > status.voters.len() / 2;
        if is_majority && handed_over.is_none_or(|at| at.elapsed() >= HANDOVER_PAUSE) {
            warn!("handing leadership over to a server that the others reach");
            *handed_over = Some(Instant::now());
            cluster.transfer_leadership(None).await;
        }
    }
}

/// Asks the other voters to call back, beginning with the last `witness`.
async fn ask_voters(cluster: &Cluster, voters: &[Peer], witness: u64) -> Calls {
    let mut others: Vec<&Peer> = voters.iter().collect();
    others.retain(|voter| voter.id != cluster.node_id());
    others.sort_by_key(|voter| voter.id != witness);

    let ask_in_turn = async |(turn, voter): (u32, &Peer)| {
        sleep(HEAD_START * turn).await;
        (voter.id, ask(cluster, voter).await)
    };
    let mut asked = FuturesUnordered::new();
    for voter in (0..).zip(others) {
        asked.push(ask_in_turn(voter));
    }

    let mut failed = 0;
    while let Some((voter, got_through)) = asked.next().await {
        match got_through {
            Some(true) => return Calls::Heard(voter),
            Some(false) => failed += 1,
            None => {}
        }
    }
    Calls::Failed(failed)
}

/// Whether the call of a voter gets through; `None` if the voter does not say.
async fn ask(cluster: &Cluster, voter: &Peer) -> Option<bool> {
    // During a rolling upgrade, a voter that does not know the request is taken at its best.
    let stated = cluster.gossip().statement(voter.id);
    if stated.is_some_and(|it| it.reads < NEWEST_COMMANDS) {
        return Some(true);
    }

    let address = cluster.forwarder.client.addresses.of(voter)?;
    let response = call(cluster, address, Lane::General, PATH, REQUEST_MAX).await?;
    decode(&response).ok()?
}

/// Calls the leader of this node back; `None` if it has no leader.
pub(crate) async fn answer(cluster: &Cluster) -> Option<bool> {
    let leader = cluster.forwarder.remote_leader()?.address;
    let response = call(cluster, leader, Lane::Probe, "/internal/gossip", CALL_MAX).await;
    Some(response.is_some())
}

/// The reason of a failure does not matter here. Other tasks log it.
async fn call(
    cluster: &Cluster,
    to: SocketAddr,
    lane: Lane,
    path: &str,
    timeout: Duration,
) -> Option<Bytes> {
    let request = message(to, path, encode(&()).into()).ok()?;
    let client = &cluster.forwarder.client;
    let response = client.request_directly(to, lane, request, timeout).await;
    successful(to, response.ok()?).ok()
}

impl Cluster {
    /// Whether this node leads, and no other voter has got through to it for some seconds.
    pub(crate) fn is_unreached(&self) -> bool {
        self.shared.pauses.unheard_for(Instant::now()) >= UNREACHED_MAX
    }
}
