//! Instances that are dead do not stay passing: TTLs that run out at a bad moment, and restarts of
//! a single server.

use std::fs::File;
use std::process::Command;
use std::time::{Duration, SystemTime};

use callboard_tests::member::{LONG, Member, bootstrapped, text, wait_for_leader};
use callboard_tests::node::Node;
use callboard_tests::{binaries, wait};
use serde_json::json;

fn register(server: &Member, name: &str, ttl: &str) {
    server.http.put_json(
        "/v1/agent/service/register",
        &json!({"Name": name, "Check": {"TTL": ttl, "Status": "passing"}}),
    );
}

fn status(server: &Member, service: &str) -> String {
    text(
        &server
            .http
            .get(&format!("/v1/health/checks/{service}"))
            .ok()
            .json()[0]["Status"],
    )
}

#[test]
fn a_ttl_that_runs_out_while_its_heartbeat_is_written_expires() {
    let dir = tempfile::tempdir().expect("creating a temporary directory succeeds");
    let node = Node::durable(dir.path());
    for n in 0..100 {
        node.http.put_json(
            "/v1/agent/check/register",
            &json!({"Name": format!("c{n}"), "TTL": "1ms"}),
        );
        let _ = node
            .http
            .put(&format!("/v1/agent/check/pass/c{n}"), "")
            .ok();
    }
    wait::until_true("every check is critical", LONG, || {
        node.http
            .get("/v1/health/state/critical")
            .ok()
            .json()
            .as_array()
            .map(Vec::len)
            == Some(100)
    });
}

#[test]
fn a_single_server_counts_the_time_for_which_it_was_stopped() {
    let dir = tempfile::tempdir().expect("creating a temporary directory succeeds");
    let mut server = bootstrapped("server", dir.path());
    for (name, ttl) in [("silent", "1h"), ("alive", "1h"), ("daily", "24h")] {
        register(&server, name, ttl);
    }
    let file = dir.path().join("server/local-state/last-heartbeat");
    wait::until_true("the time of the last heartbeat", LONG, || file.exists());
    server.process.kill();
    let earlier = SystemTime::now() - Duration::from_secs(7200);
    File::open(file)
        .and_then(|file| file.set_modified(earlier))
        .expect("the file is ours");
    server.restart();
    server.put("/v1/agent/check/pass/service:alive", b"");
    wait::until_true("the silent instance is critical", LONG, || {
        status(&server, "silent") == "critical"
    });
    assert_eq!(
        [status(&server, "alive"), status(&server, "daily")],
        ["passing"; 2]
    );
}

#[test]
#[cfg_attr(not(target_os = "linux"), ignore = "needs Linux: 127.0.0.2")]
fn a_renamed_server_lists_only_its_new_address() {
    let dir = tempfile::tempdir().expect("creating a temporary directory succeeds");
    let mut server = bootstrapped("old", dir.path());
    register(&server, "web", "1h");
    server.process.kill();
    let flags = ["-server", "-bootstrap", "-node", "new"];
    let server = Member::at(
        "127.0.0.2",
        Command::new(binaries::control()),
        "old",
        dir.path(),
        &flags,
        "{}",
    );
    wait_for_leader(&server);
    server.put("/v1/agent/check/pass/service:web", b"");
    for service in ["consul", "web"] {
        // A node that gossip does not list is marked as failed only after 30 s.
        wait::until_true(service, Duration::from_secs(20), || {
            let rows = server
                .http
                .get(&format!("/v1/health/service/{service}?passing"))
                .ok()
                .json();
            rows[0]["Node"]["Address"] == "127.0.0.2" && rows[1].is_null()
        });
    }
    assert_eq!(
        server.http.get("/v1/health/checks/web").ok().json()[0]["Node"],
        "new"
    );
}
