//! A client agent whose disk is full. A limit on the size of its files stands for that, and needs
//! no root.

use std::process::Command;

use callboard_tests::member::{LONG, Member, bootstrapped, text, wait_for_leader};
use callboard_tests::{binaries, wait};
use rustix::process::{Pid, Resource, Rlimit, prlimit};
use serde_json::json;
use tempfile::TempDir;

/// A server, and an agent with the services `a` and `b`.
fn start() -> (Member, Member, TempDir) {
    let dir = tempfile::tempdir().expect("creating a temporary directory succeeds");
    let server = bootstrapped("server", dir.path());
    let mut shell = Command::new("sh");
    shell
        .args(["-c", "trap '' XFSZ; exec \"$@\"", "sh"])
        .arg(binaries::control());
    let agent = Member::at("127.0.0.1", shell, "host", dir.path(), &[], "{}");
    agent.join(&server);
    wait_for_leader(&agent);
    assert!(register(&agent, "a") && register(&agent, "b"));
    (server, agent, dir)
}

fn limit_files(agent: &Member, bytes: Option<u64>) {
    let limit = Rlimit {
        current: bytes,
        maximum: None,
    };
    prlimit(
        Pid::from_raw(agent.process.pid().cast_signed()),
        Resource::Fsize,
        limit,
    )
    .expect("the process is ours");
}

fn register(agent: &Member, name: &str) -> bool {
    let service = json!({
        "Name": name,
        "Check": {"TTL": "1h", "Status": "passing", "Notes": "n".repeat(8000)},
    });
    let reply = agent
        .http
        .put("/v1/agent/service/register", service.to_string());
    assert!(
        reply.status == 200 || reply.text().contains("local state was not stored"),
        "{}",
        reply.text()
    );
    reply.status == 200
}

fn drain(agent: &Member) {
    for path in [
        "service/deregister/a",
        "service/maintenance/b?enable=true",
        "maintenance?enable=true",
    ] {
        agent.put(&format!("/v1/agent/{path}"), b"");
    }
}

fn assert_drained(server: &Member, agent: &Member, refused: &str) {
    let catalog = server.http.get("/v1/health/node/host").ok().json();
    let catalog: Vec<_> = catalog
        .as_array()
        .expect("a list")
        .iter()
        .map(|check| text(&check["CheckID"]))
        .collect();
    let local = agent.http.get("/v1/agent/checks").ok().json();
    let refused = format!("service:{refused}");
    for (id, exists) in [
        ("service:a", false),
        (&refused, false),
        ("_service_maintenance:b", true),
        ("_node_maintenance", true),
    ] {
        assert_eq!(
            (
                catalog.iter().any(|known| known == id),
                local[id].is_object()
            ),
            (exists, exists),
            "{id}"
        );
    }
}

#[test]
fn a_full_disk_refuses_registrations_and_keeps_a_drain_across_a_kill() {
    let (server, mut agent, dir) = start();
    let journal = std::fs::metadata(dir.path().join("host/local-state/journal-2"))
        .expect("the journal exists");
    limit_files(&agent, Some(journal.len()));
    let refused = (0..100)
        .map(|n| format!("s{n}"))
        .find(|name| !register(&agent, name))
        .expect("the disk fills");
    drain(&agent);
    assert_drained(&server, &agent, &refused);
    agent.restart();
    assert_drained(&server, &agent, &refused);
}

#[test]
fn a_drain_that_cannot_be_stored_takes_effect_and_is_stored_later() {
    let (server, mut agent, _dir) = start();
    limit_files(&agent, Some(0));
    assert!(!register(&agent, "c"));
    drain(&agent);
    assert_drained(&server, &agent, "c");
    limit_files(&agent, None);
    wait::until_true("the retry", LONG, || {
        agent.process.stderr().contains("are stored again")
    });
    agent.restart();
    assert_drained(&server, &agent, "c");
}
