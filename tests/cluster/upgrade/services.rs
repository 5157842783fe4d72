//! Services in the data directories of released servers and client agents. Commit 6f27ba6 kept them
//! in the catalog only, so an agent must adopt them before a full sync removes what it does not
//! know.
#![allow(clippy::print_stdout, reason = "the suite prints figures")]

use std::collections::BTreeSet;
use std::path::Path;
use std::process::Command;
use std::time::Instant;

use callboard_tests::member::{LONG, Member, downgrade, text, wait_for_leader};
use callboard_tests::node::Node;
use callboard_tests::process::Process;
use callboard_tests::{binaries, wait};
use serde_json::{Value, json};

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

fn wait_for(when: &str, server: &Member, node: &str, wanted: &BTreeSet<String>) {
    let mut last = None;
    let begun = Instant::now();
    let found = wait::within(LONG, || {
        last = listed(server, node);
        (last.as_ref() == Some(wanted)).then_some(())
    });
    assert!(
        found.is_some(),
        "{when}: expected {wanted:?} on {node}, found {last:?}"
    );
    println!(
        "figure: {when}: the services of {node} are listed after {:.1} s",
        begun.elapsed().as_secs_f64()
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

pub(super) fn services_in_data_directories_stay(release: &str) {
    let released = binaries::released(release);
    let present = binaries::control();
    let dir = tempfile::tempdir().expect("creating a temporary directory succeeds");
    let names = ["server", "stopped", "killed"];
    let flags = |name: &str| {
        if name == "server" {
            &["-server", "-bootstrap"][..]
        } else {
            &[]
        }
    };
    let wanted = [
        "defined",
        "defined-ttl",
        "defined-node",
        "web-1",
        "web-ttl",
        "db",
        "disk",
    ];
    let wanted: BTreeSet<String> = wanted.map(str::to_owned).into();

    let mut members = names.map(|name| start(&released, dir.path(), name, flags(name)));
    members[1..]
        .iter()
        .for_each(|agent| agent.join(&members[0]));
    members.iter().for_each(wait_for_leader);
    for member in &members {
        register(member);
        wait_for(
            "registered with the released program",
            &members[0],
            &member.name,
            &wanted,
        );
    }
    members[2].process.kill();
    for at in [1, 0] {
        members[at].process.terminate();
        members[at].process.wait(LONG);
    }

    let members = names.map(|name| start(&present, dir.path(), name, flags(name)));
    wait_for_leader(&members[0]);
    members[1..]
        .iter()
        .for_each(|agent| agent.join(&members[0]));
    for name in names {
        wait_for("started with this release", &members[0], name, &wanted);
    }
    let _another = sync_fully(&present, dir.path(), &members[0], &names);
    for name in names {
        wait_for("after a full sync", &members[0], name, &wanted);
    }
}

/// Adds a service to the catalog that the next full sync removes, and a server to the cluster,
/// which is a reason for one.
fn sync_fully(program: &Path, dir: &Path, server: &Member, names: &[&str]) -> Member {
    for name in names {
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

pub(super) fn services_registered_after_a_downgrade_stay(release: &str) {
    let released = binaries::released(release);
    let present = binaries::control();
    let dir = tempfile::tempdir().expect("creating a temporary directory succeeds");
    let run = |program: &Path| {
        let member = start(program, dir.path(), "server", &["-server", "-bootstrap"]);
        wait_for_leader(&member);
        member
    };
    let stop = |mut member: Member| {
        member.process.terminate();
        member.process.wait(LONG);
    };
    let before = run(&present);
    register(&before);
    stop(before);
    if release == super::FORMAT_1 {
        let mut refused = Command::new(&released);
        refused.args(Node::command(Some(&dir.path().join("server")), &[]).get_args());
        let mut refused = Process::start(&mut refused);
        assert!(
            !refused.wait(LONG).success() && refused.stderr().contains("log.redb"),
            "{}",
            refused.stderr()
        );
        downgrade(&dir.path().join("server"));
    }
    let between = run(&released);
    between.put("/v1/agent/service/register", br#"{"Name": "late"}"#);
    between.put(
        "/v1/agent/service/register",
        br#"{"Name": "db", "Port": 1}"#,
    );
    stop(between);
    let after = run(&present);
    let _another = sync_fully(&present, dir.path(), &after, &["server"]);
    let wanted = [
        "defined",
        "defined-ttl",
        "defined-node",
        "web-1",
        "web-ttl",
        "db",
        "disk",
        "late",
    ];
    wait_for(
        "after a full sync",
        &after,
        "server",
        &wanted.map(str::to_owned).into(),
    );
    let db = after
        .get("/v1/agent/service/db")
        .expect("the service exists");
    assert_eq!(db["Port"], 1, "its last registration counts");
}
