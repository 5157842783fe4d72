//! Finds a server through which this node reaches the leader, when its own link to the leader is
//! cut. A client agent hears of the leader from any server, so nothing else would notice that cut.

use std::future::ready;
use std::net::SocketAddr;
use std::time::Duration;

use futures_util::StreamExt as _;
use futures_util::stream::FuturesUnordered;
use tokio::time::{Instant, sleep};
use tokio_util::sync::CancellationToken;
use tracing::{info, warn};

use crate::handle::Cluster;
use crate::rpc::detour::Detour;
use crate::rpc::{
    Lane, ReadGuarantee, RequestError, RpcClient, decode, encode, message, successful,
};

/// How long the leader must be unreachable. One that has died is replaced sooner.
const UNREACHABLE_MIN: Duration = Duration::from_millis(2500);
/// The pause between two attempts to connect to the leader.
const PAUSE: Duration = Duration::from_millis(500);
/// How long the leader may take to respond through another server.
const CHECK_MAX: Duration = Duration::from_secs(2);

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
            && let Some(through) = way_to(cluster, leader).await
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

/// A server through which the leader responds: the present one, or else the fastest. That a server
/// hears from the leader is not enough, because a link may be closed in one direction.
async fn way_to(cluster: &Cluster, leader: SocketAddr) -> Option<SocketAddr> {
    let client = &cluster.forwarder.client;
    let check = |through| async move { passes_on(client, through).await.then_some(through) };
    if let Some(present) = client.detour.to(leader)
        && check(present).await.is_some()
    {
        return Some(present);
    }

    let mut servers = cluster.servers_with_leader();
    servers.retain(|server| *server != leader);
    let checks: FuturesUnordered<_> = servers.into_iter().map(check).collect();
    checks.filter_map(ready).next().await
}

/// Whether the leader confirms a read that a server passes on.
async fn passes_on(client: &RpcClient, server: SocketAddr) -> bool {
    let body = encode(&ReadGuarantee::Lease).into();
    let confirmed = async {
        let request = message(server, "/internal/barrier", body).ok()?;
        let response = client.request_through(server, Lane::General, request, CHECK_MAX);
        let body = successful(server, response.await.ok()?).ok()?;
        decode::<Result<u64, RequestError>>(&body).ok()?.ok()
    };
    confirmed.await.is_some()
}
