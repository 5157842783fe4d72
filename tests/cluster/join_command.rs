//! `retry_join = ["exec=COMMAND"]`: a program names the nodes to join.

use std::fs;

use callboard_tests::datacenter::WanServer;
use callboard_tests::member::{LONG, Member, bootstrapped, wait_for_leader};
use callboard_tests::wait;
use serde_json::json;

#[test]
fn the_command_is_run_again_until_it_names_a_member() {
    let dir = tempfile::tempdir().unwrap();
    let server = bootstrapped("s1", dir.path());
    let list = dir.path().join("addresses");
    let entry = format!("exec=cat {}", list.display());
    let agent = Member::start("c1", dir.path(), &["-retry-join", &entry]);
    wait::until_true("the error of the command", LONG, || {
        agent.process.stderr().contains("No such file")
    });

    let port = &server.get("/v1/agent/self").unwrap()["Member"]["Port"];
    fs::write(list, format!("127.0.0.1:1\n127.0.0.1:{port}\n")).unwrap();
    wait_for_leader(&agent);
}

#[test]
fn new_servers_that_find_only_each_other_keep_looking_for_the_cluster() {
    let dir = tempfile::tempdir().unwrap();
    let leader = bootstrapped("s1", dir.path());
    let list = dir.path().join("addresses");
    let entry = format!("exec=cat {}", list.display());
    let flags = ["-server", "-retry-join", &entry, "-log-level", "debug"];
    let new = ["s2", "s3"].map(|name| Member::start(name, dir.path(), &flags));
    let address = |member: &Member| {
        let port = &member.get("/v1/agent/self").unwrap()["Member"]["Port"];
        format!("127.0.0.1:{port}\n")
    };

    fs::write(&list, address(&new[0]) + &address(&new[1])).unwrap();
    for server in &new {
        wait::until_true("a join without a leader", LONG, || {
            server.process.stderr().contains("no leader is known yet")
        });
    }

    fs::write(&list, address(&leader)).unwrap();
    for server in &new {
        wait_for_leader(server);
    }
}

#[test]
fn a_command_names_the_servers_of_another_datacenter() {
    let dir = tempfile::tempdir().unwrap();
    let one = WanServer::alone("dc1", dir.path(), &json!({}));
    let settings = json!({"retry_join_wan": [format!("exec=echo 127.0.0.1:1 {}", one.wan)]});
    WanServer::alone("dc2", dir.path(), &settings).until_reached("dc1");
}

#[test]
fn a_command_that_hangs_does_not_delay_a_stop() {
    let dir = tempfile::tempdir().unwrap();
    let mut agent = Member::start("c1", dir.path(), &["-retry-join", "exec=sleep 600"]);
    agent.process.terminate();
    assert!(agent.process.wait(LONG / 2).success());
}

#[test]
fn a_request_cannot_name_a_command() {
    let dir = tempfile::tempdir().unwrap();
    let server = WanServer::alone("dc1", dir.path(), &json!({}));
    let mark = dir.path().join("mark");
    // The invalid port keeps the text from being looked up as a name.
    let entry = format!("exec=touch%20{0}%20{0}:x", mark.display());
    for query in ["", "?wan=1"] {
        let path = format!("/v1/agent/join/{entry}{query}");
        let refusal = server.member.http.put(&path, "").text();
        assert!(refusal.contains("invalid address"), "{refusal}");
    }
    assert!(!mark.exists());
}
