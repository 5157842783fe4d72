//! Turns on TLS between the nodes of a running cluster, as `node-tls.md` describes, and names what
//! keeps it from working.
#![allow(clippy::unwrap_used, reason = "a failure in a helper fails the test")]

use std::fs;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use callboard_tests::datacenter::tls;
use callboard_tests::member::{Member, wait_for_leader, wait_for_voters};
use callboard_tests::port::with_fixed_ports;
use callboard_tests::process::succeed;
use callboard_tests::{binaries, tools, wait};
use serde_json::{Value, json};

const PAGE: &str = include_str!("../../control/docs/node-tls.md");
const LIMIT: Duration = Duration::from_secs(60);

fn restart_with(member: &mut Member, dir: &Path, tls: &Value) {
    let settings = json!({"tls": tls}).to_string();
    fs::write(dir.join(format!("{}.json", member.name)), settings).unwrap();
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

fn until_logged(member: &Member, text: &str) {
    let is_logged = || member.process.stderr().contains(text).then_some(());
    let found = wait::within(LIMIT, is_logged);
    assert!(found.is_some(), "{text} in {}", member.process.stderr());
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
    let mut servers =
        ["s1", "s2", "s3"].map(|name| Member::start(name, dir, &with_fixed_ports(&flags)));
    let mut agent = Member::start("app1", dir, &with_fixed_ports(&[]));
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
    until_logged(&agent, "this node does not trust the CA of the servers");

    restart_with(&mut agent, dir, &tls(dir, "dc1", "client"));
    until_status(&servers[0], shown(2));
    wait::until_true("the service that was registered meanwhile", LIMIT, || {
        let rows = agent.get("/v1/catalog/service/web");
        rows.is_some_and(|rows| rows != json!([]))
    });
    assert_eq!(agent.get("/v1/kv/?keys"), Some(json!(["first", "second"])));
}

#[test]
#[ignore = "needs libfaketime: cargo verify"]
fn an_agent_names_its_expired_certificate_and_the_cluster_a_wrong_clock() {
    let directory = tempfile::tempdir().unwrap();
    let dir = directory.path();
    let with_clock = |offset| {
        let mut command = Command::new(binaries::control());
        command.envs(tools::wrong_clock(offset)).current_dir(dir);
        command
    };
    for line in ["tls ca create", "tls cert create -client -days 1"] {
        succeed(with_clock("-3d").args(line.split(' ')));
    }
    let with_certificate = |number: u8| {
        let file = |suffix| dir.join(format!("dc1-client-consul-{number}{suffix}.pem"));
        let mut tls = tls(dir, "dc1", "client");
        tls["internal_rpc"]["cert_file"] = json!(file(""));
        tls["internal_rpc"]["key_file"] = json!(file("-key"));
        json!({"tls": tls}).to_string()
    };

    let settings = json!({"tls": tls(dir, "dc1", "server")}).to_string();
    let server = Member::configured("s1", dir, &["-server", "-bootstrap"], &settings);
    wait_for_leader(&server);
    let expired = Member::configured("expired", dir, &[], &with_certificate(0));
    let settings = with_certificate(1);
    let late = Member::at("127.0.0.1", with_clock("-5m"), "late", dir, &[], &settings);
    expired.join(&server);
    late.join(&server);

    until_logged(&expired, "the certificate of this node, or its CA, expired");
    until_logged(&expired, "callboard init -renew");
    until_written(&late, "key");
    until_logged(&late, "5 minutes behind the leader");
    until_status(
        &server,
        "critical certificate of expired expired\nwarning clock of late 5 minutes behind",
    );
}
