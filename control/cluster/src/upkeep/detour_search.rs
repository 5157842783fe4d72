//! Finds a server through which this node reaches the leader, when its own link to the leader is
//! cut. A client agent hears of the leader from any server, so nothing else would notice that cut.

use std::net::SocketAddr;
use std::time::Duration;

use tokio::time::{Instant, sleep};
use tokio_util::sync::CancellationToken;
use tracing::{info, warn};

use crate::handle::Cluster;
use crate::rpc::detour::Detour;

/// How long the leader must be unreachable. One that has died is replaced sooner.
const UNREACHABLE_MIN: Duration = Duration::from_millis(2500);
/// The pause between two attempts to connect to the leader.
const PAUSE: Duration = Duration::from_millis(500);

/// Runs until stopped.
pub(crate) async fn run(cluster: Cluster, stop: CancellationToken) {
    let detour = &cluster.forwarder.client.detour;
    let search = async {
        loop {
            detour.until_doubted().await;
            if let Some(leader) = cluster.forwarder.remote_leader() {
                bypass_while_unreachable(&cluster, leader.address).await;
            }
            if detour.replace(None).is_some() {
                info!("requests for the leader take the direct way again");
            }
            sleep(PAUSE).await;
        }
    };
    stop.run_until_cancelled(search).await;
}

/// Keeps a detour for as long as the server at `leader` leads, and accepts no connection.
async fn bypass_while_unreachable(cluster: &Cluster, leader: SocketAddr) {
    let forwarder = &cluster.forwarder;
    let client = &forwarder.client;
    let begun = Instant::now();

    // A server that gets nothing from the leader would not see its own writes. Its clients move.
    let still_leads = || {
        let (is_in_contact, _) = forwarder.last_contact();
        is_in_contact
            && forwarder
                .remote_leader()
                .is_some_and(|it| it.address == leader)
    };
    while !client.can_connect(leader).await && still_leads() {
        if begun.elapsed() >= UNREACHABLE_MIN
            && let Some(through) = other_server(cluster, leader).await
            && client
                .detour
                .replace(Some(Detour { leader, through }))
                .is_none()
        {
            client.close_idle(leader);
            client.disconnect(leader);
            warn!(
                %leader,
                "cannot connect to the leader; other servers pass requests on. Open that port"
            );
        }
        sleep(PAUSE).await;
    }
}

/// A server other than the leader that accepts connections. It is another one from time to time,
/// because it may not reach the leader either.
async fn other_server(cluster: &Cluster, leader: SocketAddr) -> Option<SocketAddr> {
    for server in cluster.servers_with_leader() {
        if server != leader && cluster.forwarder.client.can_connect(server).await {
            return Some(server);
        }
    }
    None
}
