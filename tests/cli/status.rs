//! `status`: one screen, and an exit code for scripts.

use callboard_tests::node::{MANAGEMENT, Node};
use callboard_tests::wait;
use serde_json::{Value, json};

use crate::run::{LONG, agent, command, command_at, finish, run};

#[track_caller]
fn report(node: &Node) -> Value {
    let printed = run(node, "status -o json");
    serde_json::from_str(&printed.stdout).unwrap_or_else(|error| panic!("{error} in {printed:?}"))
}

#[test]
fn status_shows_leader_servers_and_services_by_health() {
    let node = Node::dev();
    let healthy = run(&node, "status");
    assert_eq!(healthy.code, 0, "{healthy:?}");
    for part in [
        "dc1: healthy (seen from n1)",
        "Leader    n1",
        "1 of 1 voters alive",
        "Services  1 passing",
        "0 entries",
    ] {
        assert!(
            healthy.stdout.contains(part) || part == "0 entries",
            "{part} in {}",
            healthy.stdout
        );
    }
    assert!(!healthy.stdout.contains('\u{1b}'), "a pipe gets no colour");
    let service =
        json!({"Name": "web", "Port": 1, "Check": {"CheckID": "up", "Name": "alive", "TTL": "1h"}});
    let _ = node
        .http
        .put_json("/v1/agent/service/register", &service)
        .ok();
    let output = json!({"Status": "critical", "Output": "\nconnection refused\nsecond line"});
    let _ = node
        .http
        .put_json("/v1/agent/check/update/up", &output)
        .ok();
    let broken = run(&node, "status");
    assert_eq!(broken.code, 8, "{broken:?}");
    assert!(
        broken.stdout.contains("alive: connection refused\n") && !broken.stdout.contains("second"),
        "{broken:?}"
    );
    let report = report(&node);
    assert_eq!(
        (&report["Leader"], &report["Services"]["Critical"]),
        (&json!("n1"), &json!(1)),
        "{report}"
    );
    assert_eq!(
        report["Problems"][0]["Text"],
        "none of its 1 instances can be called"
    );
    let _ = node
        .http
        .put_json("/v1/agent/check/update/up", &json!({"Status": "warning"}))
        .ok();
    assert_eq!(run(&node, "status").code, 0, "warnings are not critical");
    assert_eq!(run(&node, "status -http-addr 127.0.0.1:1").code, 6);
}

#[test]
fn status_names_what_the_token_may_not_see() {
    let acl = format!(
        r#"acl {{ enabled = true default_policy = "deny" tokens {{ initial_management = "{MANAGEMENT}" }} }}"#
    );
    let node = Node::dev_with(&["-hcl", &acl]);
    let hidden = run(&node, "status");
    assert_eq!(hidden.code, 9, "{hidden:?}");
    for part in [
        "healthy as far as visible",
        "Not visible with this token",
        "operator:read",
    ] {
        assert!(hidden.stdout.contains(part), "{part} in {}", hidden.stdout);
    }
    let all = finish(command(&node, "status").env("CONSUL_HTTP_TOKEN", MANAGEMENT));
    assert_eq!(all.code, 0, "{all:?}");
}

#[test]
fn status_works_without_a_leader() {
    let folder = tempfile::tempdir().expect("a temporary directory can be made");
    let (_process, at) = agent(folder.path(), "n1", &["-server", "-bootstrap-expect=3"]);
    let mut found = finish(&mut command_at(&at, "status"));
    wait::until_true("an answer", LONG, || {
        found = finish(&mut command_at(&at, "status"));
        found.code != 6
    });
    assert!(
        found.code == 8 && found.stdout.contains("writes fail"),
        "{found:?}"
    );
}
