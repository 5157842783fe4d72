//! Virtual addresses stay, whichever node proposes.

use std::sync::Arc;
use std::time::Duration;

use callboard_consensus::Peer;
use callboard_proto::{Instance, InstanceId, Node, NodeName, ServiceName};
use callboard_registry::{Command, NodeUpdate, Registration};

use super::node_port::Open;
use crate::BootstrapMode;
use crate::Cluster;
use crate::ClusterOptions;
use crate::RpcHandlers;

/// Only a hang takes this long.
const PATIENCE: Duration = Duration::from_secs(60);

async fn start(options: ClusterOptions) -> Cluster {
    let (cluster, rpc) = Cluster::start(ClusterOptions {
        leader_wait: PATIENCE,
        ..options
    })
    .await
    .unwrap();
    rpc.serve(RpcHandlers {
        access_control: Some(Arc::new(Open)),
        ..RpcHandlers::default()
    });
    cluster
}

/// Registers a mesh instance on a node with the name of its service.
fn register(name: &str, port: u16) -> Command {
    let id = InstanceId::parse(name).unwrap();
    let service = ServiceName::parse(name).unwrap();
    Command::Register(Box::new(Registration {
        node: Node {
            name: NodeName::parse(name).unwrap(),
            ..Node::default()
        },
        node_update: NodeUpdate::Put,
        instance: Some(
            Instance {
                id,
                service,
                port,
                connect_native: true,
                ..Instance::default()
            }
            .into(),
        ),
        checks: Vec::new(),
        checks_replace: false,
    }))
}

/// Gives `web` the second address, frees the first one, and changes the instance of `web`.
async fn change_only_instance(cluster: &Cluster) {
    let remove = Command::DeregisterNode {
        node: NodeName::parse("db").unwrap(),
    };
    for command in [
        register("db", 1),
        register("web", 1),
        remove,
        register("web", 2),
    ] {
        cluster.propose(command).await.unwrap();
    }
}

fn address(cluster: &Cluster) -> String {
    cluster
        .registry()
        .virtual_address(&ServiceName::parse("web").unwrap())
        .unwrap()
        .to_string()
}

#[tokio::test]
async fn a_new_single_server_keeps_the_address_across_a_restart() {
    let directory = tempfile::tempdir().unwrap();
    for is_new in [true, false] {
        let data_dir = Some(directory.path().to_owned());
        let server = start(ClusterOptions {
            data_dir,
            ..ClusterOptions::alone().await
        })
        .await;
        if is_new {
            change_only_instance(&server).await;
        }
        assert_eq!(address(&server), "240.0.0.2");
        server.shutdown().await;
    }
}

#[tokio::test]
async fn a_read_replica_applies_its_write_as_the_leader_converted_it() {
    let leader = start(ClusterOptions::alone().await).await;
    let mut options = ClusterOptions {
        bootstrap: BootstrapMode::Join,
        ..ClusterOptions::alone().await
    };
    options.network.name = NodeName::parse("n2").unwrap();
    options.network.server = false;
    let replica = start(options).await;
    replica
        .gossip()
        .join(&leader.gossip_address().to_string())
        .await
        .unwrap();
    let mut status = leader.subscribe();
    tokio::time::timeout(
        PATIENCE,
        status.wait_for(|status| !status.learners.is_empty()),
    )
    .await
    .unwrap()
    .unwrap();
    change_only_instance(&replica).await;
    assert_eq!([address(&leader), address(&replica)], ["240.0.0.2"; 2]);
}

#[tokio::test]
async fn the_address_stays_while_a_member_has_never_been_heard() {
    let leader = start(ClusterOptions::alone().await).await;
    let silent = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let peer = Peer {
        id: 7,
        address: silent.local_addr().unwrap().to_string(),
    };
    leader.forwarder.raft.admit(peer).await.unwrap();
    let mut status = leader.subscribe();
    tokio::time::timeout(
        PATIENCE,
        status.wait_for(|status| !status.learners.is_empty()),
    )
    .await
    .unwrap()
    .unwrap();
    change_only_instance(&leader).await;
    assert_eq!(address(&leader), "240.0.0.2");
}
