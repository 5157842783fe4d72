//! Nodes and callers of the last release follow the release of a service.

use std::process::Command;

use callboard_tests::backend::Backend;
use callboard_tests::http::Http;
use callboard_tests::member::{LONG, bootstrapped, wait_for_leader};
use callboard_tests::process::Process;
use callboard_tests::stored::LAST;
use callboard_tests::wait;
use serde_json::{Value, json};

use super::mixed::start_with_service;

/// Registers the versions 1 and 2 of a service, each of which responds with its version.
fn deploy(http: Http, service: &str) -> [Backend; 2] {
    ["1", "2"].map(|version| {
        let backend = Backend::start(version);
        let row = json!({
            "ID": format!("{service}-{version}"),
            "Service": service,
            "Port": backend.address.port(),
            "Meta": {"version": version},
        });
        let body = json!({"Node": "external", "Address": "127.0.0.1", "Service": row});
        http.put_json("/v1/catalog/register", &body);
        backend
    })
}

/// Takes version 2 to 25 %, and then makes a request.
fn release(http: Http, service: &str, request: &str) {
    let path = format!("/v1/release/{service}");
    http.put_json(&path, &json!({"Version": "2", "Steps": [25]}));
    wait::until_true("the first step", LONG, || {
        http.get(&path).json()[0]["Current"]["Percent"] == 25
    });
    let _ = http.put(&format!("{path}?{request}"), "").ok();
}

fn until_passing(http: Http, service: &str, count: usize) {
    wait::until_true(&format!("{count} instances of {service}"), LONG, || {
        let reply = http.get(&format!("/v1/health/service/{service}?passing"));
        reply.status == 200 && reply.json().as_array().map(Vec::len) == Some(count)
    });
}

/// Starts a released sidecar, and returns its port for `shop`.
fn released_sidecar(at: Http) -> (Process, Http) {
    let mut command = Command::new(LAST.sidecar());
    command.args(["--control", &format!("http://{}", at.address)]);
    command.args(["--upstream", "shop=127.0.0.1:0", "--admin", "127.0.0.1:0"]);
    let process = Process::start(command.env("CALLBOARD_CALLER", "till"));
    let ports: Value = serde_json::from_str(&process.line(LONG)).expect("the line is JSON");
    let address = serde_json::from_value(ports["upstreams"]["shop"].clone());
    (
        process,
        Http::new(address.expect("the line has the address")),
    )
}

fn until_all_reach(upstream: Http, version: &str) {
    wait::until_true(&format!("only calls to version {version}"), LONG, || {
        (0..40).all(|_| upstream.get("/").text() == version)
    });
}

#[test]
#[ignore = "needs the last release: cargo verify long upgrade"]
fn long_released_agents_and_callers_respect_an_abort() {
    let directory = tempfile::tempdir().expect("creating a temporary directory succeeds");
    let server = bootstrapped("server", directory.path());
    let agent = start_with_service(&LAST.control(), "old", directory.path(), &[]);
    agent.join(&server);
    wait_for_leader(&agent);
    let _instances = deploy(server.http, "shop");
    // With most instances critical, a caller would call them all, if they had merely failed.
    let new = Backend::start("2");
    for id in ["2a", "2b", "2c"] {
        let port = new.address.port();
        let row = json!({"ID": id, "Name": "shop", "Port": port, "Meta": {"version": "2"}});
        agent.http.put_json("/v1/agent/service/register", &row);
    }
    until_passing(server.http, "shop", 5);
    let (_sidecar, upstream) = released_sidecar(agent.http);

    release(agent.http, "shop", "abort");
    until_all_reach(upstream, "1");
    let _ = agent.http.put("/v1/release/shop?promote", "").ok();
    until_all_reach(upstream, "2");
}
