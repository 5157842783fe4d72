//! A node whose clock was set back between two starts is a member again as soon as it joins.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use tokio::net::{TcpListener, UdpSocket};
use tokio_util::sync::CancellationToken;

use crate::gossip::{
    Gossip, GossipOptions, GossipSockets, Keyring, KeyringOptions, MemberInfo, MemberRole,
    MemberStatus,
};
use crate::tasks::Tasks;

/// An hour in milliseconds.
const HOUR: u64 = 3_600_000;

async fn start(
    name: &str,
    raft_id: u64,
    incarnation: u64,
    stop: &CancellationToken,
) -> (Gossip, SocketAddr) {
    let any = SocketAddr::from(([127, 0, 0, 1], 0));
    let tcp = TcpListener::bind(any).await.unwrap();
    let gossip = tcp.local_addr().unwrap();
    let udp = UdpSocket::bind(gossip).await.unwrap();
    let local = MemberInfo {
        name: name.to_owned(),
        node_id: format!("id-{raft_id}"),
        datacenter: "dc1".to_owned(),
        gossip,
        rpc: gossip,
        wan_port: 8302,
        raft_id,
        role: MemberRole::Client,
        incarnation,
    };
    let keyring = Arc::new(Keyring::open(KeyringOptions::default()).unwrap());
    let options = GossipOptions {
        failed_retention: Duration::from_secs(3600),
        coordinates: false,
    };
    let (started, _) = Gossip::start(
        local,
        GossipSockets::new(udp, tcp),
        keyring,
        options,
        &Tasks::default(),
        stop.clone(),
    );
    (started, gossip)
}

#[tokio::test]
async fn a_node_whose_clock_was_set_back_by_an_hour_is_a_member_again() {
    let running = CancellationToken::new();
    let first = CancellationToken::new();
    let second = CancellationToken::new();
    let (one, address) = start("one", 1, 10 * HOUR, &running).await;
    let (two, _) = start("two", 2, 10 * HOUR, &first).await;
    two.join(&address.to_string()).await.unwrap();
    first.cancel();
    let (two, new) = start("two", 2, 9 * HOUR, &second).await;
    two.join(&address.to_string()).await.unwrap();
    let mut members = one.subscribe();
    let returned = members.wait_for(|members| {
        let two = members.get("two").expect("it joined before");
        two.status == MemberStatus::Alive
            && two.info.gossip == new
            && two.info.incarnation > 10 * HOUR
    });
    tokio::time::timeout(Duration::from_secs(20), returned)
        .await
        .expect("it returns")
        .unwrap();
    drop((running.drop_guard(), second.drop_guard()));
}
