//! Nodes in the process of the test, which can therefore block their threads and break their tasks.

use std::path::Path;
use std::sync::{Arc, Barrier};
use std::time::Duration;

use callboard_cluster::tasks::TaskFailure;
use callboard_cluster::{Cluster, Member};
use callboard_node::telemetry::log_stream::LogStream;
use callboard_tests::wait;
use serde_json::{Value, json};
use tokio::runtime::{Builder, Runtime};
use tokio_util::sync::CancellationToken;

use super::listen::Listeners;
use super::{Departure, Process, Server};
use crate::config::{AgentFlags, Config};
use crate::error::Error;

/// Only a hang takes this long.
const LONG: Duration = Duration::from_secs(60);
/// The threads that serve requests.
const THREADS: usize = 2;

fn runtime() -> Runtime {
    let mut builder = Builder::new_multi_thread();
    builder.worker_threads(THREADS).enable_all();
    builder.build().unwrap()
}

async fn start(folder: &Path, name: &str, role: &Value) -> Server {
    let common = json!({
        "node_name": name,
        "data_dir": folder.join(name),
        "bind_addr": "127.0.0.1",
        "ports": {"http": 0, "dns": -1, "server": 0, "serf_lan": 0, "serf_wan": -1},
        "autopilot": {"server_stabilization_time": "100ms"},
        // Other tests keep the machine busy. The timeouts stay far below the blockade.
        "performance": {"raft_multiplier": 5},
    });
    let files = [("common", &common), ("role", role)].map(|(part, settings)| {
        let path = folder.join(format!("{name}-{part}.json"));
        std::fs::write(&path, settings.to_string()).unwrap();
        path
    });
    let flags = AgentFlags {
        config_file: files.into(),
        ..AgentFlags::default()
    };

    let config = Config::load(&flags).unwrap();
    let listeners = Listeners::bind(&config).await.unwrap();
    let process = Process {
        flags,
        monitor: LogStream::default(),
        log_level: Arc::new(|_| Ok(())),
    };
    let started = Server::start(config, listeners, process, CancellationToken::new());
    Box::pin(started).await.unwrap()
}

fn first_server() -> Value {
    json!({"server": true, "bootstrap": true})
}

fn members_up(cluster: &Cluster) -> usize {
    let members = cluster.members();
    members.iter().filter(|one| Member::is_up(one)).count()
}

#[test]
fn the_leader_stays_and_no_node_fails_while_all_request_threads_are_blocked() {
    let folder = tempfile::tempdir().unwrap();
    let blocked = runtime();
    let free = runtime();
    let leader = blocked.block_on(start(folder.path(), "s1", &first_server()));
    let join = [leader.cluster.local_member().gossip];
    let server = json!({"server": true, "retry_join": join});
    let nodes = [
        leader,
        blocked.block_on(start(folder.path(), "s2", &server)),
        free.block_on(start(folder.path(), "s3", &server)),
        blocked.block_on(start(folder.path(), "c1", &json!({"retry_join": join}))),
    ];
    wait::until_true("three voters and four members", LONG, || {
        let is_complete = |node: &Server| {
            node.cluster.status().voters.len() == 3 && members_up(&node.cluster) == 4
        };
        nodes.iter().all(is_complete) && nodes[0].cluster.status().settled
    });
    let term = nodes[0].cluster.status().term;

    let all_blocked = Arc::new(Barrier::new(THREADS + 1));
    let (release, released) = tokio::sync::watch::channel(());
    for _ in 0..THREADS {
        let all_blocked = all_blocked.clone();
        let released = released.clone();
        blocked.spawn(async move {
            all_blocked.wait();
            while released.has_changed().is_ok() {
                std::thread::sleep(Duration::from_millis(10));
            }
        });
    }
    all_blocked.wait();

    for _ in 0..100 {
        std::thread::sleep(Duration::from_millis(100));
        assert!(nodes[0].cluster.is_leader());
        assert_eq!(nodes[2].cluster.status().term, term);
        for node in &nodes {
            assert_eq!(members_up(&node.cluster), 4);
        }
    }
    drop(release);
}

/// Starts a server, does something to it, and returns how it ends.
fn end_after(fault: impl AsyncFnOnce(&Server)) -> Result<(), Error> {
    let folder = tempfile::tempdir().unwrap();
    runtime().block_on(async {
        let server = start(folder.path(), "s1", &first_server()).await;
        server.registered(LONG).await.unwrap();
        fault(&server).await;
        tokio::time::timeout(LONG, server.run()).await.unwrap()
    })
}

fn failure_after(fault: impl AsyncFnOnce(&Server)) -> TaskFailure {
    match end_after(fault) {
        Err(Error::Task(failure)) => failure,
        other => panic!("the node ended with {other:?}"),
    }
}

#[test]
fn a_task_that_panics_ends_the_node_with_its_name() {
    async fn broken() {
        panic!("injected");
    }

    let failures = [
        failure_after(async |server| server.tasks.duty("broken", broken())),
        failure_after(async |server| server.tasks.job("broken", broken())),
        failure_after(async |server| server.cluster.tasks().duty("broken", broken())),
        failure_after(async |server| server.cluster.tasks().job("broken", broken())),
    ];
    for failure in failures {
        let expected = r#"the task "broken" panicked: injected"#;
        assert_eq!(failure.to_string(), expected);
    }
}

#[test]
fn a_duty_may_end_only_with_the_node() {
    assert_eq!(
        failure_after(async |server| server.tasks.duty("short", async {})),
        TaskFailure::Ended { task: "short" }
    );

    // The duties that follow consensus end with it, and any of them may be noticed first.
    let failure = failure_after(async |server| server.cluster.shutdown().await);
    assert!(matches!(failure, TaskFailure::Ended { .. }), "{failure:?}");

    end_after(async |server| server.stopper(Departure::Stay).cancel()).unwrap();
}
