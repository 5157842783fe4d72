//! Compares the clock of this node with the leader's, and tells the other members when they differ.

use std::time::{Duration, Instant, SystemTime};

use callboard_proto::clock::{ahead_of_date, difference, is_wrong};
use http::Request;
use http::header::DATE;
use tokio_util::sync::CancellationToken;
use tracing::{info, warn};

use crate::handle::Cluster;
use crate::rpc::encode;

/// The time between two comparisons, and after one that had no result.
const INTERVAL: Duration = Duration::from_secs(20);
const RETRY: Duration = Duration::from_secs(2);
/// A response that takes longer says too little about the clock.
const TIMEOUT: Duration = Duration::from_secs(5);
/// A result that is within so many seconds of the stated one is no news for the members.
const NOISE_S: u64 = 5;

/// Runs until stopped.
pub async fn check_clock(cluster: Cluster, stop: CancellationToken) {
    stop.run_until_cancelled(Box::pin(follow(&cluster))).await;
}

/// Periodically measures by how many seconds this node's clock is ahead of the leader's. Logs each
/// change that matters, and announces it in gossip.
async fn follow(cluster: &Cluster) {
    let mut stated_s = 0;
    let mut pause = RETRY;
    loop {
        tokio::time::sleep(pause).await;
        let Some(ahead_s) = ahead_of_leader(cluster).await else {
            pause = RETRY;
            continue;
        };
        pause = INTERVAL;

        // A harmless difference is stated as none, so that it causes no gossip.
        let ahead_s = if is_wrong(ahead_s) { ahead_s } else { 0 };
        if ahead_s.abs_diff(stated_s) <= NOISE_S {
            continue;
        }
        if ahead_s == 0 {
            info!("the clock of this node agrees with the leader's again");
        } else {
            warn!(
                difference = format!("{} the leader", difference(ahead_s)),
                "the clock of this node or of the leader is wrong, so TLS may fail; synchronize \
                 both with a time server"
            );
        }

        stated_s = ahead_s;
        let gossip = cluster.gossip();
        gossip
            .announce(|stated| stated.clock_ahead_s = ahead_s)
            .await;
    }
}

/// Reads the `Date` of a response. A client agent asks its own server, to spare the leader, and adds
/// what that server states.
async fn ahead_of_leader(cluster: &Cluster) -> Option<i64> {
    if cluster.is_leader() {
        return Some(0);
    }
    let leader = cluster.forwarder.remote_leader()?.address;
    let server = cluster.server().unwrap_or(leader);

    let request = Request::post("/internal/gossip").body(encode(&()).into());
    let asked = Instant::now();
    let client = &cluster.forwarder.client;
    // Other tasks report a server that does not respond.
    let response = client.ask_over_http(server, request.ok()?, TIMEOUT).await;
    let response = response.ok().filter(|_| asked.elapsed() < TIMEOUT)?;
    let date = response.headers().get(DATE)?.to_str().ok()?;
    let ahead_s = ahead_of_date(date, SystemTime::now())?;
    if server == leader {
        return Some(ahead_s);
    }

    let members = cluster.members();
    let member = members.iter().find(|member| member.info.rpc == server)?;
    let stated = cluster.gossip().statement(member.info.raft_id)?;
    Some(ahead_s.saturating_add(stated.clock_ahead_s))
}
