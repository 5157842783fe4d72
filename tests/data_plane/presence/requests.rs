//! The requests of presence, as a client in any language sends them, and a process that hands its
//! instance over.

use std::process::Command;
use std::time::Duration;

use callboard::{Client, Service};
use callboard_tests::binaries::workspace;
use callboard_tests::member::{LONG, Member, bootstrapped, text, wait_for_leader};
use callboard_tests::node::Node;
use callboard_tests::process::Process;
use callboard_tests::{needs, wait};
use serde_json::json;

/// The program of the documentation, as it stands there. The check's TTL is longer than the test.
#[test]
#[ignore = "needs python3: cargo verify"]
fn the_documented_client_is_gone_when_it_is_killed_also_at_a_client_agent() {
    let python = needs::program("python3");
    let page = std::fs::read_to_string(workspace().join("control/docs/services.md"))
        .expect("the page exists");
    let (_, program) = page
        .split_once("```python\n")
        .expect("the page has a program");
    let program = program.split("```").next().expect("a block ends");
    let folder = tempfile::tempdir().expect("creating a temporary directory succeeds");
    let server = bootstrapped("server", folder.path());
    let agent = Member::start("agent", folder.path(), &[]);
    agent.join(&server);
    wait_for_leader(&agent);
    for member in [&server, &agent] {
        member.http.put_json(
            "/v1/agent/service/register",
            &json!({"Name": "web", "Check": {"TTL": "1h"}}),
        );
        let check_with = |status: &str| {
            wait::until(status, LONG, || {
                let checks = server.get(&format!(
                    "/v1/health/node/{}?filter=ServiceID==web",
                    member.name
                ))?;
                (checks[0]["Status"] == status).then(|| text(&checks[0]["Output"]))
            })
        };
        let program = program.replace("127.0.0.1:8500", &member.http.address.to_string());
        let mut client = Process::start(Command::new(&python).args(["-c", &program]));
        check_with("passing");
        wait::until_true("the presence", LONG, || {
            server
                .http
                .get("/metrics")
                .text()
                .contains("callboard_presences 1")
        });
        client.kill();
        assert!(check_with("critical").starts_with("Process ended"));
    }
}

#[test]
fn mistakes_are_named() {
    let node = Node::dev();
    for (reply, cause) in [
        (
            node.http.get("/v1/agent/presence"),
            "Accept: application/x-ndjson",
        ),
        (
            node.http.put("/v1/agent/check/pass/web?presence=yes", ""),
            "Invalid presence",
        ),
    ] {
        assert!(
            reply.status == 400 && reply.text().contains(cause),
            "{}",
            reply.text()
        );
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_instance_that_is_handed_over_outlives_its_process() {
    let node = Node::dev();
    let client = Client::builder()
        .server(node.http.address.to_string())
        .build()
        .expect("the settings are valid");
    let service = Service::new("web").port(80).ttl(Duration::from_secs(3600));
    let registered = client
        .register(service)
        .await
        .expect("registering succeeds");
    let presences = |count: f64| {
        wait::until_true("presences", LONG, || {
            node.metric("callboard_presences") == Some(count)
        });
    };
    presences(1.0);
    registered.hand_over().await;
    assert_eq!(node.metric("callboard_presences"), Some(0.0));
    client.shutdown().await;
    assert_eq!(
        node.http.get("/v1/health/checks/web").json()[0]["Status"],
        "passing"
    );
}
