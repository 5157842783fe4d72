//! Turns on TLS between the nodes of a running cluster, as `node-tls.md` describes.
#![allow(clippy::unwrap_used, reason = "a failure in a helper fails the test")]

use std::fs;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use callboard_tests::datacenter::tls;
use callboard_tests::member::{Member, wait_for_leader, wait_for_voters};
use callboard_tests::{binaries, wait};
use serde_json::{Value, json};

const PAGE: &str = include_str!("../../control/docs/node-tls.md");
const LIMIT: Duration = Duration::from_secs(60);

fn restart_with(member: &mut Member, dir: &Path, tls: &Value) {
    let settings = json!({"tls": tls}).to_string();
    fs::write(dir.join(format!("{}.json", member.name)), settings).unwrap();
    member.keep_ports();
    member.process.terminate();
    assert!(member.process.wait(LIMIT).success());
    member.restart();
}

fn single_spaced(text: &str) -> String {
    text.split_whitespace().collect::<Vec<_>>().join(" ")
}

/// Waits until `status` at a member prints these lines.
fn until_status(member: &Member, lines: &str) {
    let address = member.http.address.to_string();
    let mut printed = String::new();
    let found = wait::within(LIMIT, || {
        let mut command = Command::new(binaries::control());
        let output = command.args(["status", "-http-addr", &address]).output();
        printed = single_spaced(&String::from_utf8_lossy(&output.unwrap().stdout));
        let mut lines = lines.lines().map(single_spaced);
        lines.all(|line| printed.contains(&line)).then_some(())
    });
    assert!(found.is_some(), "expected {lines}\nprinted {printed}");
}

/// Writes a key. As the page says, writes fail until the servers have elected a leader.
fn until_written(member: &Member, key: &str) {
    wait::until_true(&format!("the write of {key}"), LIMIT, || {
        let reply = member.http.request("PUT", &format!("/v1/kv/{key}"), b"");
        reply.is_ok_and(|reply| reply.status == 200)
    });
}

/// The output that the page shows in this place.
fn shown(place: usize) -> &'static str {
    let block = PAGE.split("```text\n").nth(place + 1).unwrap();
    block.split("```").next().unwrap()
}

#[test]
fn status_names_the_nodes_that_are_cut_off_until_all_have_tls() {
    let directory = tempfile::tempdir().unwrap();
    let dir = directory.path();
    let flags = ["-server", "-bootstrap-expect", "3"];
    let mut servers = ["s1", "s2", "s3"].map(|name| Member::start(name, dir, &flags));
    let mut agent = Member::start("app1", dir, &[]);
    for member in [&servers[1], &servers[2], &agent] {
        member.join(&servers[0]);
    }
    wait_for_voters(&servers);
    wait_for_leader(&agent);
    let server_tls = tls(dir, "dc1", "server");

    restart_with(&mut servers[0], dir, &server_tls);
    until_status(&servers[2], shown(0));
    wait_for_leader(&agent);
    until_written(&agent, "first");

    restart_with(&mut servers[1], dir, &server_tls);
    until_status(&servers[0], shown(1));
    until_written(&servers[0], "second");
    agent.put("/v1/agent/service/register", br#"{"Name": "web"}"#);

    restart_with(&mut servers[2], dir, &server_tls);
    let other_ca = tempfile::tempdir().unwrap();
    restart_with(&mut agent, dir, &tls(other_ca.path(), "dc1", "client"));
    until_status(&servers[0], "0 alive, 1 cut off\nno server responds to it");
    assert!(agent.process.stderr().contains("certificate"));

    restart_with(&mut agent, dir, &tls(dir, "dc1", "client"));
    until_status(&servers[0], shown(2));
    wait::until_true("the service that was registered meanwhile", LIMIT, || {
        let rows = agent.get("/v1/catalog/service/web");
        rows.is_some_and(|rows| rows != json!([]))
    });
    assert_eq!(agent.get("/v1/kv/?keys"), Some(json!(["first", "second"])));
}
