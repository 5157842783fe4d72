//! The leader writes no command that a node with the log cannot read.

use std::path::Path;
use std::time::Duration;

use callboard_proto::{Index, NodeName};
use callboard_registry::{
    AcmeCommand, Command, Conditional, ConditionalWrite, KvCondition, NEWEST_COMMANDS,
    OLDEST_COMMANDS, Premise,
};

use crate::{BootstrapMode, Cluster, ClusterOptions, Error, RpcHandlers};

/// Only a hang takes this long.
const PATIENCE: Duration = Duration::from_secs(60);

async fn start(options: ClusterOptions) -> Cluster {
    let options = ClusterOptions {
        leader_wait: PATIENCE,
        ..options
    };
    let (cluster, rpc) = Cluster::start(options).await.unwrap();
    rpc.serve(RpcHandlers::default());
    cluster
}

async fn start_leader(directory: &Path) -> Cluster {
    let leader = start(ClusterOptions {
        data_dir: Some(directory.to_owned()),
        ..ClusterOptions::alone().await
    })
    .await;
    leader.propose(plain_write()).await.unwrap();
    leader
}

/// Starts a read replica named `n2`, and waits until it receives the log.
async fn start_replica(leader: &Cluster) -> Cluster {
    let mut options = ClusterOptions {
        bootstrap: BootstrapMode::Join,
        ..ClusterOptions::alone().await
    };
    options.network.name = NodeName::parse("n2").unwrap();
    options.network.server = false;

    let replica = start(options).await;
    let address = leader.gossip_address().to_string();
    replica.gossip().join(&address).await.unwrap();
    until(|| !leader.status().learners.is_empty()).await;
    replica
}

/// Has the replica state a number, and waits until the leader has stored it.
async fn state_reads(replica: &Cluster, reads: u32, directory: &Path) {
    replica.gossip().announce(|it| it.reads = reads).await;
    let stored = format!(r#"{{"{}":{reads}}}"#, replica.node_id());
    let file = directory.join("readers.json");
    until(|| std::fs::read_to_string(&file).is_ok_and(|text| text == stored)).await;
}

async fn until(holds: impl Fn() -> bool) {
    let waiting = async {
        while !holds() {
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    };
    tokio::time::timeout(PATIENCE, waiting).await.unwrap();
}

fn plain_write() -> Command {
    Command::KvSet {
        key: "a".into(),
        value: (*b"v").into(),
        flags: 0,
        condition: KvCondition::Always,
    }
}

fn numbered_write() -> Command {
    Command::Acme(AcmeCommand::Delete {
        edge: "edge".into(),
    })
}

#[tokio::test]
async fn a_write_is_refused_by_name_until_the_member_is_upgraded() {
    let directory = tempfile::tempdir().unwrap();
    let leader = start_leader(directory.path()).await;
    let replica = start_replica(&leader).await;

    state_reads(&replica, OLDEST_COMMANDS - 1, directory.path()).await;
    let refusal = leader.propose(numbered_write()).await.unwrap_err();
    assert!(matches!(&refusal, Error::NeedsUpgrade(name) if &**name == "n2"));
    let of_duty = leader.term().unwrap().propose(numbered_write()).await;
    assert!(matches!(of_duty, Err(Error::NeedsUpgrade(_))));
    leader.propose(plain_write()).await.unwrap();

    state_reads(&replica, OLDEST_COMMANDS, directory.path()).await;
    leader.propose(numbered_write()).await.unwrap();
}

#[tokio::test]
async fn a_silent_member_reads_what_it_last_stated_also_after_a_restart() {
    for (reads, is_written) in [(OLDEST_COMMANDS - 1, false), (OLDEST_COMMANDS, true)] {
        let directory = tempfile::tempdir().unwrap();
        let leader = start_leader(directory.path()).await;
        let replica = start_replica(&leader).await;
        state_reads(&replica, reads, directory.path()).await;
        replica.shutdown().await;
        leader.shutdown().await;

        let leader = start_leader(directory.path()).await;
        assert_eq!(leader.gossip().statement(replica.node_id()), None);
        let written = leader.propose(numbered_write()).await;
        assert_eq!(written.is_ok(), is_written, "{written:?}");
        leader.shutdown().await;
    }
}

#[tokio::test]
async fn a_premise_goes_into_the_log_only_after_the_upgrade() {
    let directory = tempfile::tempdir().unwrap();
    let leader = start_leader(directory.path()).await;
    let replica = start_replica(&leader).await;
    let command = Command::If(Box::new(Conditional {
        premise: Premise::Tree("a".into(), Index::ZERO),
        write: ConditionalWrite::KvDeletePrefix("a".into()),
    }));

    for (reads, is_read) in [(OLDEST_COMMANDS, false), (NEWEST_COMMANDS, true)] {
        state_reads(&replica, reads, directory.path()).await;
        assert_eq!(leader.is_read_by_all(&command), is_read);
        assert_eq!(leader.propose(command.clone()).await.is_ok(), is_read);
    }
}
