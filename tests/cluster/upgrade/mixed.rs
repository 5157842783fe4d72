//! Clusters with nodes of a released version: nothing is stored that these nodes cannot read.

use std::path::Path;
use std::process::Command;

use callboard_tests::member::{LONG, Member, bootstrapped, wait_for_leader};
use callboard_tests::{binaries, wait};
use serde_json::json;

use crate::decisions::{run, wait_for};
use crate::readable_secrets::{ask, cluster, new_token};

pub(super) fn start_released(program: &Path, name: &str, dir: &Path, flags: &[&str]) -> Member {
    Member::at(
        "127.0.0.1",
        Command::new(program),
        name,
        dir,
        flags,
        r#"{"service": {"name": "web"}}"#,
    )
}

pub(super) fn no_decision_is_stored_beside_a_released_server(release: &str) {
    let released = binaries::released(release);
    let dir = tempfile::tempdir().expect("creating a temporary directory succeeds");
    let new = bootstrapped("new", dir.path());
    let mut old = start_released(&released, "old", dir.path(), &["-server"]);
    old.join(&new);
    wait_for("at the start", &old.http, &["web"], &["1 passing"]);
    assert_eq!(
        new.http
            .put("/v1/decisions/maintenance/old?instance=web", "")
            .status,
        409
    );
    for (at, line, wanted) in [
        (&new, "services maintenance web -reason repair", "1 repair"),
        (&old, "services weight web 3", "3 repair"),
    ] {
        let (_, warning) = run(&at.http, line);
        assert!(warning.contains("not all upgraded"), "{line}: {warning}");
        wait_for(line, &old.http, &["web"], &[wanted]);
    }
    run(&new.http, "services maintenance web -disable");
    wait_for("ended", &old.http, &["web"], &["3 passing"]);
    assert!(old.process.is_alive(), "{}", old.process.stderr());
}

pub(super) fn a_released_client_agent_goes_on_beside_decisions(release: &str) {
    let released = binaries::released(release);
    let dir = tempfile::tempdir().expect("creating a temporary directory succeeds");
    let server = bootstrapped("server", dir.path());
    let mut old = start_released(&released, "old", dir.path(), &[]);
    old.join(&server);
    wait_for("at the start", &old.http, &["web"], &["1 passing"]);
    let reply = server
        .http
        .put("/v1/decisions/weight/old?instance=web&passing=5", "");
    // A client agent that receives the log could not read the decision.
    let has_log = ["log.redb", "log-a.meta"]
        .iter()
        .any(|file| dir.path().join("old").join(file).exists());
    assert_eq!(
        reply.status,
        if has_log { 409 } else { 200 },
        "{}",
        reply.text()
    );
    if has_log {
        return;
    }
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
    // An agent that knows no decisions must get the registered weight, or it would register again.
    let knows_decisions = binaries::RELEASES[2..].contains(&release);
    assert_eq!(
        compared["Weights"]["Passing"],
        if knows_decisions { 5 } else { 1 }
    );
}

pub(super) fn servers_that_cannot_read_secrets_get_hashes(release: &str) {
    let released = binaries::released(release);
    let program = binaries::control();
    let dir = tempfile::tempdir().expect("creating a temporary directory succeeds");
    let new = cluster([&program; 3], &dir.path().join("new"));
    let with_secrets = ask(&new[0], "GET", "/v1/snapshot", b"").ok().body;
    let mixed = cluster([&program, &released, &released], &dir.path().join("mixed"));
    let (accessor, _, shown) = new_token(&mixed[0]);
    assert_eq!(shown, "<hidden>");
    let refused = ask(&mixed[0], "PUT", "/v1/snapshot", &with_secrets);
    assert_eq!(refused.status, 400, "{}", refused.text());
    assert!(
        refused.text().contains("upgrade all servers first"),
        "{}",
        refused.text()
    );
    for server in &mixed {
        let path = format!("/v1/acl/token/{accessor}");
        wait::until_true("every server to have the token", LONG, || {
            ask(server, "GET", &path, b"").status == 200
        });
    }
}

pub(super) fn rollback_and_restore_work_beside_a_released_server(release: &str) {
    let released = binaries::released(release);
    let present = binaries::control();
    for (leader, follower) in [(&released, &present), (&present, &released)] {
        let dir = tempfile::tempdir().expect("creating a temporary directory succeeds");
        let first = start_released(leader, "s1", dir.path(), &["-server", "-bootstrap"]);
        let second = start_released(follower, "s2", dir.path(), &["-server"]);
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
