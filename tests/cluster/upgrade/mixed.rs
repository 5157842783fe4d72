//! Nodes of the last release work beside the present ones.

use std::path::Path;
use std::process::Command;

use callboard_tests::binaries;
use callboard_tests::member::{Member, bootstrapped, wait_for_leader};
use callboard_tests::stored::LAST;
use serde_json::json;

use crate::decisions::{run, wait_for};

pub(super) fn start_with_service(program: &Path, name: &str, dir: &Path, flags: &[&str]) -> Member {
    Member::at(
        "127.0.0.1",
        Command::new(program),
        name,
        dir,
        flags,
        r#"{"service": {"name": "web"}}"#,
    )
}

#[test]
#[ignore = "needs the last release: cargo verify long upgrade"]
fn long_a_released_client_agent_goes_on_beside_decisions() {
    let released = LAST.control();
    let dir = tempfile::tempdir().expect("creating a temporary directory succeeds");
    let server = bootstrapped("server", dir.path());
    let mut old = start_with_service(&released, "old", dir.path(), &[]);
    old.join(&server);
    wait_for("at the start", &old.http, &["web"], &["1 passing"]);
    server.put("/v1/decisions/weight/old?instance=web&passing=5", b"");
    run(&server.http, "services drain web -wait 0s -yes");
    // A start is followed by a full sync, which removes the ghost.
    let ghost = json!({"Node": "old", "SkipNodeUpdate": true, "Service": {"Service": "ghost"}});
    server.http.put_json("/v1/catalog/register", &ghost);
    old.restart();
    old.join(&server);
    wait_for("after a full sync", &server.http, &["ghost"], &[]);
    wait_for("after a full sync", &old.http, &["web"], &["5 drained"]);
    let compared = old
        .get("/v1/agent/service/web")
        .expect("the agent has the service");
    assert_eq!(compared["Weights"]["Passing"], 5);
}

#[test]
#[ignore = "needs the last release: cargo verify long upgrade"]
fn long_beside_a_released_server_a_rollback_and_a_restore_work() {
    let released = LAST.control();
    let present = binaries::control();
    for (leader, follower) in [(&released, &present), (&present, &released)] {
        let dir = tempfile::tempdir().expect("creating a temporary directory succeeds");
        let first = start_with_service(leader, "s1", dir.path(), &["-server", "-bootstrap"]);
        let second = start_with_service(follower, "s2", dir.path(), &["-server"]);
        second.join(&first);
        wait_for_leader(&second);
        let (old, new) = if *leader == released {
            (&first, &second)
        } else {
            (&second, &first)
        };
        let set = |value: &str| json!([{"KV": {"Verb": "set", "Key": "a", "Value": value}}]);
        new.http.put_json("/v1/txn", &set("MQ=="));
        old.http.put_json("/v1/txn", &set("Mg=="));
        new.put("/v1/kv/a", b"3");
        let snapshot = new.http.get("/v1/snapshot").ok().body;
        new.put("/v1/history/kv/a", b"");
        assert_eq!(old.http.get("/v1/kv/a?raw&consistent").text(), "2");

        let _ = old.http.put("/v1/snapshot", snapshot).ok();
        assert_eq!(old.http.get("/v1/kv/a?raw&consistent").text(), "3");
    }
}
