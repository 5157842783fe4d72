//! Services in the data directories of released servers and client agents. Commit 6f27ba6 kept them
//! in the catalog only, so an agent must adopt them before a full sync removes what it does not
//! know.

use std::collections::BTreeSet;
use std::path::Path;
use std::process::Command;

use callboard_tests::member::{LONG, Member, text, wait_for_leader};
use callboard_tests::stored::{Fixture, RELEASES};
use callboard_tests::{binaries, wait};
use serde_json::{Value, json};

const NAMES: [&str; 3] = ["server", "stopped", "killed"];
/// The services and checks of each node.
const WANTED: [&str; 7] = [
    "db",
    "defined",
    "defined-node",
    "defined-ttl",
    "disk",
    "web-1",
    "web-ttl",
];

#[test]
fn services_in_data_directories_stay() {
    let present = binaries::control();
    for release in RELEASES {
        let fixture = Fixture::open(release, "agents", record);
        let members = start_all(&present, fixture.path());
        for name in NAMES {
            wait_for("started with this release", &members[0], name);
        }

        let _another = sync_fully(&present, fixture.path(), &members[0]);
        for name in NAMES {
            wait_for("after a full sync", &members[0], name);
        }
    }
}

fn record(fixture: &Fixture) {
    let mut members = start_all(&fixture.release.control(), fixture.path());
    members.iter().for_each(wait_for_leader);
    for member in &members {
        register(member);
        wait_for("registered", &members[0], &member.name);
    }

    members[2].process.kill();
    for at in [1, 0] {
        members[at].process.terminate();
        members[at].process.wait(LONG);
    }
}

/// Starts a server and two client agents.
fn start_all(program: &Path, dir: &Path) -> [Member; 3] {
    let server = start(program, dir, NAMES[0], &["-server", "-bootstrap"]);
    wait_for_leader(&server);
    let [stopped, killed] = [NAMES[1], NAMES[2]].map(|name| start(program, dir, name, &[]));
    stopped.join(&server);
    killed.join(&server);
    [server, stopped, killed]
}

/// The services and checks of a node, without those of its control node.
fn listed(server: &Member, node: &str) -> Option<BTreeSet<String>> {
    let checks = server.get(&format!("/v1/health/node/{node}"))?;
    let checks = checks
        .as_array()?
        .iter()
        .map(|check: &Value| text(&check["CheckID"]));
    let node = server.get(&format!("/v1/catalog/node/{node}"))?;
    let services = node["Services"].as_object()?.keys().cloned();
    Some(
        services
            .chain(checks)
            .filter(|id| id != "consul" && id != "serfHealth")
            .collect(),
    )
}

fn wait_for(when: &str, server: &Member, node: &str) {
    let wanted = BTreeSet::from(WANTED.map(str::to_owned));
    let mut last = None;
    let found = wait::within(LONG, || {
        last = listed(server, node);
        (last.as_ref() == Some(&wanted)).then_some(())
    });
    assert!(
        found.is_some(),
        "{when}: expected {wanted:?} on {node}, found {last:?}"
    );
}

/// Starts a node with a service and a check in its configuration file.
fn start(program: &Path, dir: &Path, name: &str, flags: &[&str]) -> Member {
    let service =
        json!({"name": "defined", "port": 80, "check": {"id": "defined-ttl", "ttl": "1h"}});
    let check = json!({"id": "defined-node", "name": "node", "ttl": "1h"});
    let settings = json!({"service": service, "check": check}).to_string();
    Member::at(
        "127.0.0.1",
        Command::new(program),
        name,
        dir,
        flags,
        &settings,
    )
}

/// Registers a service with a check, one without, and a check of the node.
fn register(member: &Member) {
    let web = json!({
        "ID": "web-1",
        "Name": "web",
        "Port": 8080,
        "Check": {"CheckID": "web-ttl", "TTL": "1h"},
    });
    member.put("/v1/agent/service/register", web.to_string().as_bytes());
    member.put(
        "/v1/agent/service/register",
        br#"{"Name": "db", "Port": 5432}"#,
    );
    member.put(
        "/v1/agent/check/register",
        br#"{"ID": "disk", "Name": "disk", "TTL": "1h"}"#,
    );
}

/// Adds a service to the catalog that the next full sync removes, and a server to the cluster,
/// which is a reason for one.
fn sync_fully(program: &Path, dir: &Path, server: &Member) -> Member {
    for name in NAMES {
        // Before, an agent takes over everything that the catalog has for its node.
        let complete = dir.join(name).join("local-state/complete-2");
        wait::until_true("the local state to be complete", LONG, || complete.exists());
        let ghost = json!({"Node": name, "SkipNodeUpdate": true, "Service": {"Service": "ghost"}});
        server.put("/v1/catalog/register", ghost.to_string().as_bytes());
    }
    let another = start(program, dir, "another", &["-server"]);
    another.join(server);
    another
}
