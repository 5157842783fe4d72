//! Services on the node of an agent that the agent keeps registered, that an application does, and
//! that are in the catalog only.
#![allow(clippy::print_stdout, reason = "the suite prints figures")]

use std::collections::BTreeSet;
use std::time::Instant;

use callboard::{Client, Service};
use callboard_tests::member::{LONG, Member, bootstrapped, text, wait_for_leader};
use callboard_tests::port::with_fixed_ports;
use callboard_tests::wait;
use serde_json::{Value, json};

/// The services and checks that the catalog has for the agent, except its own `serfHealth`.
fn listed(server: &Member) -> Option<BTreeSet<String>> {
    let checks = server.get("/v1/health/node/agent")?;
    let checks = checks
        .as_array()?
        .iter()
        .map(|check: &Value| text(&check["CheckID"]));
    let node = server.get("/v1/catalog/node/agent")?;
    let services = node["Services"]
        .as_object()
        .into_iter()
        .flatten()
        .map(|(id, _)| id.clone());
    Some(
        services
            .chain(checks.filter(|id| id != "serfHealth"))
            .collect(),
    )
}

fn wait_for(when: &str, server: &Member, wanted: &[&str]) {
    let wanted: BTreeSet<String> = wanted.iter().map(|id| (*id).to_owned()).collect();
    let mut last = None;
    let begun = Instant::now();
    let found = wait::within(LONG, || {
        last = listed(server);
        (last.as_ref() == Some(&wanted)).then_some(())
    });
    assert!(
        found.is_some(),
        "{when}: expected {wanted:?}, found {last:?}"
    );
    println!(
        "figure: {when}: the catalog is right after {:.1} s",
        begun.elapsed().as_secs_f64()
    );
}

/// Adds a service with a check, and a check of the node, to the catalog only.
fn add_ghosts(server: &Member) {
    for check in [
        json!({"CheckID": "ghost-check", "Name": "x", "ServiceID": "ghost"}),
        json!({"Name": "ghost-node"}),
    ] {
        let service = json!({"Service": "ghost"});
        let body =
            json!({"Node": "agent", "SkipNodeUpdate": true, "Service": service, "Check": check});
        server.put("/v1/catalog/register", body.to_string().as_bytes());
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_agent_removes_what_it_does_not_know_and_leaves_applications_alone() {
    let dir = tempfile::tempdir().expect("creating a temporary directory succeeds");
    let server = bootstrapped("server", dir.path());
    let mut agent = Member::start("agent", dir.path(), &with_fixed_ports(&[]));
    agent.join(&server);
    wait_for_leader(&agent);
    let own = json!({"Name": "own", "Check": {"CheckID": "own-ttl", "TTL": "1h"}});
    agent.put("/v1/agent/service/register", own.to_string().as_bytes());
    // By the SDK at a server, and by a script at the agent itself, without a check.
    let client = Client::builder()
        .server(server.http.address.to_string())
        .node("agent", "127.0.0.1");
    let client = client.build().expect("the settings are valid");
    let sdk = client
        .register(Service::new("sdk").port(1))
        .await
        .expect("the registration succeeds");
    agent.put(
        "/v1/agent/service/register?node=agent",
        br#"{"Name": "script"}"#,
    );
    agent.put(
        "/v1/agent/check/register?node=agent",
        br#"{"Name": "script-ttl", "TTL": "1h"}"#,
    );
    let applications = ["sdk", "service:sdk", "script", "script-ttl"];
    let all = [&applications[..], &["own", "own-ttl"]].concat();

    add_ghosts(&server);
    // The appearance of a server is a reason for a full sync; the next one by time may take more
    // than a minute.
    let second = Member::start("second", dir.path(), &["-server"]);
    second.join(&server);
    wait_for("a server appeared", &server, &all);

    add_ghosts(&server);
    agent.restart();
    wait_for("the agent was killed and started", &server, &all);

    agent.process.terminate();
    agent.process.wait(LONG);
    wait_for("the agent left", &server, &applications);

    agent.restart();
    wait_for("the agent returned", &server, &all);

    agent.process.kill();
    std::fs::remove_dir_all(dir.path().join("agent")).expect("the agent has a data directory");
    agent.restart();
    agent.join(&server);
    wait_for("the agent lost its data", &server, &applications);
    assert_eq!(
        sdk.state().registrations,
        1,
        "the application had nothing to repair"
    );
    client.shutdown().await;
}
