//! Log entries that this release cannot read: refused before they are written, and in a log that
//! holds them already.

use std::io::{self, Read};
use std::path::Path;
use std::time::Duration;

use callboard_consensus::machine::CheckpointWriter;
use callboard_consensus::{Committed, Machine, Options, Raft};
use callboard_registry::{Command, KvCondition, Registry};

use crate::Cluster;
use crate::ClusterOptions;
use crate::RpcHandlers;
use crate::rpc::{Lane, RpcClient};
use crate::write::log_entry;

/// Commands of a stored log, and the state that they lead to.
const RELEASED: &[u8] = include_bytes!("../../../registry/src/tests/stored/log.bin");
const STATE: &[u8] = include_bytes!("../../../registry/src/tests/stored/checkpoint.bin");

/// Accepts any entry, so that a log with any content can be written.
struct Anything;

impl Machine for Anything {
    fn apply(&mut self, entries: &[Committed<'_>]) -> io::Result<Vec<Vec<u8>>> {
        Ok(vec![Vec::new(); entries.len()])
    }

    fn checkpoint(&self) -> CheckpointWriter {
        Box::new(|_| Ok(()))
    }

    fn restore(&mut self, _from: &mut dyn Read) -> io::Result<()> {
        Ok(())
    }
}

/// Writes a data directory whose log holds these entries.
async fn write_log(folder: &Path, entries: &[Vec<u8>]) {
    let options = Options {
        data_dir: Some(folder.to_owned()),
        ..Options::default()
    };
    let raft = Raft::start(options, Anything, None).await.unwrap();
    for entry in entries {
        raft.propose(entry.clone()).await.unwrap();
    }
    raft.shutdown().await;
}

async fn open(folder: &Path) -> Result<Cluster, callboard_consensus::Error> {
    Cluster::start(ClusterOptions {
        data_dir: Some(folder.to_owned()),
        ..ClusterOptions::alone().await
    })
    .await
    .map(|(cluster, _)| cluster)
}

fn set(key: &str) -> Command {
    Command::KvSet {
        key: key.into(),
        value: (*b"v").into(),
        flags: 0,
        condition: KvCondition::Always,
    }
}

#[tokio::test]
async fn a_released_log_with_an_unreadable_entry_opens_whole() {
    let folder = tempfile::tempdir().unwrap();
    let released = [&[3], RELEASED].concat();
    let later = log_entry::encode(&[set("later")]).unwrap();
    write_log(
        folder.path(),
        &[released, b"hello".to_vec(), Vec::new(), later],
    )
    .await;
    for _ in 0..2 {
        let cluster = open(folder.path()).await.unwrap();
        let registry = cluster.registry();
        assert!(registry.kv_get("later").is_some());
        let released = Registry::read_from(&mut &*STATE).unwrap();
        assert!(
            registry.index() > released.index(),
            "the released entries are applied"
        );
        cluster.propose(set("more")).await.unwrap();
        cluster.shutdown().await;
    }
}

#[tokio::test]
async fn an_entry_of_a_newer_release_stops_the_node_with_the_name_of_the_release() {
    let folder = tempfile::tempdir().unwrap();
    write_log(
        folder.path(),
        &[
            log_entry::encode(&[set("a")]).unwrap(),
            log_entry::of_release("9.1.0"),
        ],
    )
    .await;
    let Err(error) = open(folder.path()).await else {
        panic!("the node started")
    };
    let source = std::error::Error::source(&error)
        .map(ToString::to_string)
        .unwrap_or_default();
    let text = format!("{error}: {source}");
    assert!(
        text.contains("needs callboard \"9.1.0\" or later"),
        "{text}"
    );
}

#[tokio::test]
async fn bytes_that_are_no_log_entry_are_refused_before_they_are_written() {
    let (cluster, rpc) = Cluster::start(ClusterOptions::alone().await).await.unwrap();
    rpc.serve(RpcHandlers::default());
    let client = RpcClient::new(
        std::sync::Arc::new(crate::sockets::TcpDialer),
        None,
        std::sync::Arc::default(),
    );
    let address = cluster.local_member().rpc;
    let valid = log_entry::encode(&[set("a")]).unwrap();
    let cut = valid[..valid.len() - 1].to_vec();
    let newer = log_entry::of_release("9.1.0");
    for (body, reason) in [
        (b"hello".to_vec(), "not a log entry"),
        (Vec::new(), "not a log entry"),
        (cut, "not a log entry"),
        (newer, "needs callboard \"9.1.0\""),
    ] {
        let answer = client
            .call(
                address,
                Lane::General,
                "/internal/write/1",
                body,
                Duration::from_secs(60),
            )
            .await;
        let error = answer.unwrap_err().to_string();
        assert!(
            error.contains("400 Bad Request") && error.contains(reason),
            "{error}"
        );
    }
    cluster.propose(set("b")).await.unwrap();
}
