//! A leader beside a second server: when it is replaced, and when its clients keep it busy.

use std::time::Duration;

use callboard_proto::NodeName;
use callboard_proto::api::query::Consistency;
use callboard_registry::Command;
use tokio::runtime::{Builder, Runtime};
use tokio::time::{sleep, timeout};

use crate::{BootstrapMode, Cluster, ClusterOptions, Error, RpcHandlers};

const LONG: Duration = Duration::from_secs(60);

async fn serve(options: ClusterOptions) -> Cluster {
    let (cluster, rpc) = Cluster::start(options).await.unwrap();
    rpc.serve(RpcHandlers::default());
    cluster
}

async fn follower_of(leader: &Cluster, mut options: ClusterOptions) -> Cluster {
    options.bootstrap = BootstrapMode::Join;
    options.network.name = NodeName::parse("n2").unwrap();
    let follower = serve(options).await;

    let address = leader.gossip_address().to_string();
    follower.gossip().join(&address).await.unwrap();
    let learns_the_leader = async {
        while follower.leader_address().is_empty() {
            sleep(Duration::from_millis(20)).await;
        }
    };
    timeout(LONG, learns_the_leader).await.unwrap();
    follower
}

async fn hand_over(from: &Cluster, to: &Cluster) {
    let attempts = async {
        // An attempt fails until the other server votes.
        while !to.is_leader() {
            from.hand_over().await;
            sleep(Duration::from_millis(100)).await;
        }
    };
    timeout(LONG, attempts).await.unwrap();
}

#[tokio::test]
async fn a_term_that_is_over_writes_nothing_even_if_its_server_leads_again() {
    let mut options = ClusterOptions::alone().await;
    options.autopilot.stabilization = Duration::ZERO;
    let first = serve(options).await;
    let term = first.term().unwrap();
    let write = || Command::Txn(Vec::new());
    term.propose(write()).await.unwrap();

    let second = follower_of(&first, ClusterOptions::alone().await).await;
    for (from, to) in [(&first, &second), (&second, &first)] {
        hand_over(from, to).await;
        first.propose(write()).await.unwrap();

        let refused = term.propose(write()).await;
        assert!(matches!(refused, Err(Error::NoLeader)), "{refused:?}");
        assert!(term.is_over());
    }
}

#[test]
fn reads_are_confirmed_while_neither_server_gets_to_the_requests_of_clients() {
    // The tasks of this runtime run only during its `block_on`.
    let clients = Builder::new_current_thread().enable_all().build().unwrap();
    let consensus = Runtime::new().unwrap();
    let [first, second] = [(); 2].map(|()| consensus.block_on(ClusterOptions::alone()));
    let leader = clients.block_on(serve(first));
    let follower = clients.block_on(follower_of(&leader, second));

    for consistency in [Consistency::Leader, Consistency::Consistent] {
        let read = async { timeout(LONG, follower.query(consistency)).await };
        consensus.block_on(read).unwrap().unwrap();
    }
}
