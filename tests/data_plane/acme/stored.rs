//! The certificate that a released edge has got is served without a CA: from the registry, from its
//! snapshot, and from the edge's cache.

use std::net::SocketAddr;
use std::path::Path;
use std::process::Command;

use callboard_tests::member::{Member, bootstrapped, wait_for_leader};
use callboard_tests::node::Node;
use callboard_tests::port::free_port;
use callboard_tests::process::Process;
use callboard_tests::stored::{Fixture, since};
use callboard_tests::{binaries, wait};
use serde_json::json;

use super::pebble::Pebble;
use super::{LIMIT, SIX_DAYS, edge, start_web, stored_host};

const TWENTY_YEARS: u32 = 20 * 365 * 86_400;

#[test]
#[ignore = "needs curl: cargo verify"]
fn a_stored_certificate_is_served_without_an_order() {
    for release in since("88843068") {
        let fixture = Fixture::open(*release, "acme", record);
        let expected = fixture.expected();
        let directory = expected["directory"].as_str().unwrap();

        let upgraded = bootstrapped("s1", fixture.path());
        let restored = bootstrapped("s2", fixture.path());
        restored.put("/v1/snapshot", &fixture.read("snapshot"));
        let empty = Node::dev();
        let absent = SocketAddr::from(([127, 0, 0, 1], free_port()));

        for (registry, cache) in [
            (upgraded.http.address, "empty-1"),
            (restored.http.address, "empty-2"),
            (absent, "cache"),
            (empty.http.address, "cache"),
        ] {
            let mut command = edge_command(&binaries::sidecar(), &fixture, registry, directory);
            command.arg("--cache-dir").arg(fixture.path().join(cache));
            let (edge, serial) = until_served(&mut command, &fixture, free_port());
            assert_eq!(serial, expected["serial"], "{cache}");

            // Only a host that needs no order gets as far as the request for advice.
            wait::until_true("a request for advice", LIMIT, || {
                registry == absent || edge.stderr().contains("could not ask the CA when to renew")
            });
        }

        for registry in [upgraded.http, empty.http] {
            let state = registry.get("/v1/acme/state/edge").ok().json();
            let host = &state["State"][directory]["Hosts"]["shop.test"];
            assert!(host["Certificate"].is_object() && host["Failure"].is_null());
        }
    }
}

#[test]
#[ignore = "needs Pebble: cargo verify"]
fn an_edge_that_writes_all_rows_as_one_value_works_beside_a_new_one() {
    let node = Node::dev();
    let _web = start_web(node.http);
    let pebble = Pebble::start(SIX_DAYS);
    let directory = pebble.directory();
    let read = || node.http.get("/v1/acme/state/edge").ok().json();

    // While the new edge orders, the other finds the claim on all rows taken.
    let new = edge::Edge::start(node.http.address, &pebble, &[]);
    pebble.door.until_visited();
    assert!(read()["State"][&directory]["Claim"]["Until"].is_i64());
    pebble.door.lead_to(new.http);
    let serial = new.until_served("shop.test", &pebble);

    // The other takes the claim, stores an order without its token, and drops the newer fields.
    wait::until_true("the write of the whole value", LIMIT, || {
        let stored = read();
        let state = &stored["State"][&directory];
        let host = json!({
            "Certificate": state["Hosts"]["shop.test"]["Certificate"],
            "Order": {"Url": "unknown", "Key": ""},
        });
        let claim = json!({"Holder": "other", "Until": 0});
        let whole =
            json!({"Account": state["Account"], "Claim": claim, "Hosts": {"shop.test": host}});
        let path = format!("/v1/acme/state/edge?cas={}", stored["ModifyIndex"]);
        node.http
            .put(&path, json!({&directory: whole}).to_string())
            .json()
            == json!(true)
    });
    new.until_it_answers_challenges();
    assert_eq!(new.visit("shop.test", &pebble.root()), Ok(serial));
    assert!(stored_host(node.http, &pebble)["ModifyIndex"].as_u64() > Some(0));
    assert_eq!(pebble.orders(), 1);
}

fn record(fixture: &Fixture) {
    let program = Command::new(fixture.release.control());
    let flags = ["-server", "-bootstrap"];
    let server = Member::at("127.0.0.1", program, "s1", fixture.path(), &flags, "{}");
    wait_for_leader(&server);

    let pebble = Pebble::start(TWENTY_YEARS);
    fixture.write("api.crt", std::fs::read(pebble.api_certificate()).unwrap());
    fixture.write("root.crt", std::fs::read(pebble.root()).unwrap());
    let http = free_port();
    pebble.door.lead_to(http);

    let program = fixture.release.sidecar();
    let cache = fixture.path().join("cache");
    let mut command = edge_command(&program, fixture, server.http.address, &pebble.directory());
    let (mut edge, serial) = until_served(command.arg("--cache-dir").arg(&cache), fixture, http);
    // A stop completes the cache.
    edge.terminate();
    assert!(edge.wait(LIMIT).success());

    fixture.set_expected(&json!({"directory": pebble.directory(), "serial": serial}));
    fixture.write("snapshot", server.http.get("/v1/snapshot").ok().body);
}

fn edge_command(program: &Path, fixture: &Fixture, registry: SocketAddr, ca: &str) -> Command {
    let mut command = Command::new(program);
    command
        .args(["edge", "--control", &registry.to_string()])
        .args(["--settle", "0s", "--route", "shop.test=web"])
        .args(["--acme", "ops@example.test", "--acme-directory", ca])
        .arg("--acme-ca-file")
        .arg(fixture.path().join("api.crt"));
    command
}

/// Starts an edge, and returns the serial number of its certificate.
fn until_served(command: &mut Command, fixture: &Fixture, http: u16) -> (Process, String) {
    let https = free_port();
    command.args(["--listen", &https.to_string()]);
    let edge = Process::start(command.args(["--listen-http", &http.to_string()]));

    let root = fixture.path().join("root.crt");
    let serial = wait::within(LIMIT, || edge::handshake(https, "shop.test", &root).ok());
    let serial = serial.unwrap_or_else(|| panic!("no certificate: {}", edge.stderr()));
    (edge, serial)
}
