//! Edges that get their certificates by ACME. The CA is Pebble, which refuses one nonce in ten.
#![allow(clippy::unwrap_used, reason = "a test may end here")]

mod edge;
mod front;
mod pebble;
mod recovery;
mod serving;
mod stored;
mod way_out;

use std::collections::BTreeSet;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use callboard_tests::backend::Backend;
use callboard_tests::cargo::workspace;
use callboard_tests::consul::Consul;
use callboard_tests::http::Http;
use callboard_tests::node::{MANAGEMENT, Node};
use callboard_tests::port::free_port;
use callboard_tests::problems::{listed, until_listed};
use callboard_tests::process::{Process, succeed};
use callboard_tests::{binaries, wait};
use serde_json::{Value, json};

use edge::Edge;
use pebble::Pebble;

const LIMIT: Duration = Duration::from_secs(90);
const SIX_DAYS: u32 = 6 * 86_400;
const EDGE_TOKEN: &str = "0c1d7e52-6b0a-4f43-9a57-2f8d3c6e1b01";
const WEB_TOKEN: &str = "0c1d7e52-6b0a-4f43-9a57-2f8d3c6e1b02";

fn start_web(registry: Http) -> Backend {
    let web = Backend::start("hello");
    let service = json!({"Name": "web", "Address": "127.0.0.1", "Port": web.address.port()});
    registry.put_json("/v1/agent/service/register", &service);
    web
}

fn renew_now(registry: Http) {
    let reply = registry.put("/v1/acme/renew/edge?host=shop.test", "");
    assert_eq!(reply.ok().json(), json!(true));
}

/// What the edges have stored about `shop.test`.
fn stored_host(registry: Http, pebble: &Pebble) -> Value {
    let stored = registry.get("/v1/acme/state/edge").ok().json();
    stored["State"][pebble.directory()]["Hosts"]["shop.test"].clone()
}

/// Whether a file in a directory has a text.
fn has_text(directory: &Path, text: &str) -> bool {
    let files = std::fs::read_dir(directory).unwrap();
    let mut contents = files.filter_map(|file| std::fs::read(file.ok()?.path()).ok());
    contents.any(|bytes| String::from_utf8_lossy(&bytes).contains(text))
}

#[test]
#[ignore = "needs Pebble: cargo verify"]
fn the_command_of_the_manual_serves_https() {
    let node = Node::dev();
    let _web = start_web(node.http);
    let pebble = Pebble::start(SIX_DAYS);
    let [https, http] = [free_port(), free_port()];
    pebble.door.lead_to(http);

    let page = std::fs::read_to_string(workspace().join("sidecar/docs/edge.md")).unwrap();
    let mark = "<!-- run by: tests/data_plane/acme/mod.rs -->\n```sh\ncallboard-sidecar ";
    let line = page.split(mark).nth(1).unwrap().lines().next().unwrap();
    let mut command = Command::new(binaries::sidecar());
    command
        .args(line.split(' '))
        .env("CALLBOARD_SIDECAR_ACME_DIRECTORY", pebble.directory())
        .env("CALLBOARD_SIDECAR_ACME_CA_FILE", pebble.api_certificate())
        .env("CALLBOARD_SIDECAR_LISTEN", https.to_string())
        .env("CALLBOARD_SIDECAR_LISTEN_HTTP", http.to_string())
        .args(["--control", &node.http.address.to_string()]);
    let process = Process::start(&mut command);
    let edge = Edge {
        process,
        https,
        http,
    };

    edge.until_served("shop.example.com", &pebble);
    assert!(edge.visit("stranger.test", &pebble.root()).is_err());
    assert_eq!(pebble.orders(), 1);
}

#[test]
#[ignore = "needs Pebble: cargo verify"]
fn one_edge_orders_another_gets_the_challenge_and_a_third_orders_nothing() {
    let node = Node::client_agent(&[]);
    let _web = start_web(node.http);
    let pebble = Pebble::start(SIX_DAYS);

    let first = Edge::start(node.http.address, &pebble, &[]);
    pebble.door.until_visited();
    let second = Edge::start(node.http.address, &pebble, &[]);
    second.until_it_answers_challenges();
    pebble.door.lead_to(second.http);

    let serial = first.until_served("shop.test", &pebble);
    assert_eq!(second.until_served("shop.test", &pebble), serial);
    let third = Edge::start(node.http.address, &pebble, &[]);
    assert_eq!(third.until_served("shop.test", &pebble), serial);
    assert_eq!((pebble.accounts(), pebble.orders()), (1, 1));
}

#[test]
#[ignore = "needs Pebble: cargo verify"]
fn another_edge_finishes_the_order_of_one_that_is_killed() {
    let node = Node::dev();
    let _web = start_web(node.http);
    let pebble = Pebble::start(SIX_DAYS);

    let mut first = Edge::start(node.http.address, &pebble, &[]);
    pebble.door.until_visited();
    first.process.kill();
    let second = Edge::start(node.http.address, &pebble, &[]);
    second.until_it_answers_challenges();
    pebble.door.lead_to(second.http);

    second.until_served("shop.test", &pebble);
    assert_eq!((pebble.accounts(), pebble.orders()), (1, 1));
}

#[test]
#[ignore = "needs Pebble: cargo verify"]
fn a_renewal_comes_by_itself_and_fails_no_request() {
    let node = Node::dev();
    let _web = start_web(node.http);
    let pebble = Pebble::start(60);
    let edges = [(); 2].map(|()| Edge::start(node.http.address, &pebble, &[]));
    edges[0].until_it_answers_challenges();
    pebble.door.lead_to(edges[0].http);
    for edge in &edges {
        edge.until_served("shop.test", &pebble);
    }

    // Each visitor makes one handshake after the other, until it has seen the next certificate.
    std::thread::scope(|scope| {
        for (edge, root) in edges.iter().map(|edge| (edge, pebble.root())) {
            let https = edge.https;
            let mut serials = BTreeSet::new();
            scope.spawn(move || {
                wait::until_true("the next certificate", LIMIT, || {
                    serials.insert(edge::visit(https, "shop.test", &root).unwrap());
                    serials.len() == 2
                });
            });
        }
    });
    assert_eq!(pebble.orders(), 2);
}

#[test]
#[ignore = "needs Pebble: cargo verify"]
fn an_absent_ca_is_named_and_the_old_certificate_stays() {
    let node = Node::dev();
    let _web = start_web(node.http);
    let mut pebble = Pebble::start(SIX_DAYS);
    let edge = Edge::start(node.http.address, &pebble, &[]);
    pebble.door.lead_to(edge.http);
    let old = edge.until_served("shop.test", &pebble);

    pebble.kill();
    renew_now(node.http);
    let _problem = until_listed(node.http, "edge", "the CA is not available");
    assert_eq!(edge.visit("shop.test", &pebble.root()), Ok(old));

    // It returns with another root, and has forgotten the account.
    pebble.run();
    edge.until_served("shop.test", &pebble);
    assert_eq!((pebble.accounts(), pebble.orders()), (1, 1));
    wait::until_true("no problem", LIMIT, || listed(node.http, "edge").is_none());
}

#[test]
#[ignore = "needs Pebble: cargo verify"]
fn an_account_is_kept_when_its_email_address_is_refused() {
    let node = Node::dev();
    let _web = start_web(node.http);
    let pebble = Pebble::start(SIX_DAYS);

    let mut command = Command::new(binaries::sidecar());
    command
        .args(["edge", "--control", &node.http.address.to_string()])
        .args(["--listen", &free_port().to_string()])
        .args(["--listen-http", &free_port().to_string()])
        .args(["--route", "shop.test=web", "--acme", "ops@example..test"])
        .args(["--acme-directory", &pebble.directory(), "--acme-ca-file"])
        .arg(pebble.api_certificate());
    let edge = Process::start(&mut command);

    let until_refused = |times| {
        wait::until_true("a refusal of the address", LIMIT, || {
            edge.stderr().matches("contact").count() >= times
        });
    };
    until_refused(1);
    renew_now(node.http);
    until_refused(2);
    assert_eq!((pebble.accounts(), pebble.orders()), (1, 0));
}

#[test]
#[ignore = "needs Pebble: cargo verify"]
fn a_refused_order_is_explained_and_no_other_edge_repeats_it_early() {
    let node = Node::dev();
    let web = start_web(node.http);
    let pebble = Pebble::start(SIX_DAYS);

    pebble.door.lead_to(free_port());
    let mut first = Edge::start(node.http.address, &pebble, &[]);
    let _problem = until_listed(node.http, "edge", "cannot connect to port 80");

    pebble.door.lead_to(web.address.port());
    renew_now(node.http);
    let _problem = until_listed(node.http, "edge", "the name leads to another server");
    first.process.kill();

    // After the second refusal, all edges wait for three minutes.
    let second = Edge::start(node.http.address, &pebble, &[]);
    wait::until_true("the failure in its log", LIMIT, || {
        second
            .process
            .stderr()
            .contains("could not get a certificate")
    });
    second.until_it_answers_challenges();
    assert_eq!(stored_host(node.http, &pebble)["Refusals"], 2);
    assert_eq!(pebble.orders(), 2);

    pebble.door.lead_to(second.http);
    renew_now(node.http);
    second.until_served("shop.test", &pebble);
    assert_eq!(pebble.orders(), 3);
}

#[test]
#[ignore = "needs Pebble: cargo verify"]
fn many_hosts_with_long_chains_are_served_after_a_trial_with_another_ca() {
    const HOSTS: usize = 110;
    let node = Node::dev();
    let _web = start_web(node.http);
    let pebble = Pebble::start(SIX_DAYS);

    // The trial has left more than one write can carry, and a host whose certificate has expired.
    for (host, not_after) in [
        ("a.test", i64::from(u32::MAX)),
        ("b.test", i64::from(u32::MAX)),
        ("old.test", 1),
    ] {
        let state = json!({"Certificate": {"Chain": "x".repeat(300_000), "NotAfter": not_after}});
        let write = json!({"Directory": "staging", "Row": {"Host": [host, state]}});
        node.http.put_json("/v1/acme/row/edge", &write);
    }
    let routes = Vec::from_iter((1..HOSTS).map(|it| format!("--route=h{it}.test=web")));
    let edge = Edge::start(
        node.http.address,
        &pebble,
        &Vec::from_iter(routes.iter().map(String::as_str)),
    );
    pebble.door.lead_to(edge.http);

    for number in 1..HOSTS {
        edge.until_served(&format!("h{number}.test"), &pebble);
    }
    edge.until_served("shop.test", &pebble);
    assert_eq!((pebble.accounts(), pebble.orders()), (1, HOSTS));
    wait::until_true("the expired host to be forgotten", LIMIT, || {
        let stored = node.http.get("/v1/acme/state/edge").ok().json();
        stored["State"]["staging"]["Hosts"]
            .as_object()
            .unwrap()
            .len()
            == 2
    });
}

#[test]
#[ignore = "needs Pebble: cargo verify"]
fn the_hosts_of_an_entry_are_followed_and_a_file_wins() {
    let node = Node::dev();
    let _web = start_web(node.http);
    let pebble = Pebble::start(SIX_DAYS);
    let [https, http] = [free_port(), free_port()];
    pebble.door.lead_to(http);
    let write_entry = |hosts: &[&str]| {
        let services = json!([{"Name": "web", "Hosts": hosts}]);
        let listener = json!({"Port": https, "Protocol": "http", "Services": services});
        let entry = json!({"Kind": "ingress-gateway", "Name": "edge", "TLS": {"Enabled": true},
            "Listeners": [listener]});
        node.http.put_json("/v1/config", &entry);
    };

    let files = tempfile::tempdir().unwrap();
    let own = rcgen::generate_simple_self_signed(["own.test".to_owned()]).unwrap();
    let own_file = files.path().join("own.pem");
    std::fs::write(&own_file, own.cert.pem() + &own.signing_key.serialize_pem()).unwrap();

    write_entry(&["shop.test", "own.test"]);
    let mut command = edge::command(node.http.address, &pebble);
    command.args([
        "--bind",
        "127.0.0.1",
        "--listen-http",
        &http.to_string(),
        "--cert-dir",
    ]);
    let process = Process::start(command.arg(files.path()));
    let edge = Edge {
        process,
        https,
        http,
    };
    let serial = edge.until_served("shop.test", &pebble);

    write_entry(&["shop.test", "own.test", "blog.test", "*.wild.test"]);
    edge.until_served("blog.test", &pebble);
    let _problem = until_listed(
        node.http,
        "edge",
        "*.wild.test needs a certificate in --cert-dir",
    );
    assert_eq!(edge.visit("shop.test", &pebble.root()), Ok(serial));
    edge.visit("own.test", &own_file).unwrap();
    assert_eq!(pebble.orders(), 2);
}

#[test]
#[ignore = "needs Pebble: cargo verify"]
fn the_keys_need_the_right_of_the_edge_and_outlast_restarts() {
    let folder = tempfile::tempdir().unwrap();
    let mut node = Node::guarded(folder.path(), json!({"default_policy": "deny"}));
    let registry = node.http.with_token(MANAGEMENT);
    let _web = start_web(registry);
    for (name, secret) in [("edge", EDGE_TOKEN), ("web", WEB_TOKEN)] {
        let token = json!({"SecretID": secret, "ServiceIdentities": [{"ServiceName": name}]});
        registry.put_json("/v1/acl/token", &token);
    }
    let pebble = Pebble::start(SIX_DAYS);
    let cache = tempfile::tempdir().unwrap();
    let token_file = folder.path().join("token");
    std::fs::write(&token_file, EDGE_TOKEN).unwrap();
    let [cache_dir, token_file] = [cache.path(), &token_file].map(|it| it.to_str().unwrap());
    let flags = ["--cache-dir", cache_dir, "--token-file", token_file];

    let mut edge = Edge::start(node.http.address, &pebble, &flags);
    pebble.door.lead_to(edge.http);
    let serial = edge.until_served("shop.test", &pebble);
    let of_web = node.http.with_token(WEB_TOKEN).get("/v1/acme/state/edge");
    assert_eq!(of_web.status, 403);

    let stored = stored_host(registry, &pebble);
    let key = stored["Certificate"]["Key"].as_str().unwrap();
    let key = key.lines().nth(2).unwrap();
    let mut export = Command::new(binaries::control());
    export.args([
        "export",
        "-token",
        MANAGEMENT,
        "-http-addr",
        &registry.address.to_string(),
    ]);
    succeed(export.arg(folder.path().join("export.json")));
    assert!(has_text(folder.path(), "\"web\"") && !has_text(folder.path(), key));
    for text in [
        node.process.stderr(),
        edge.process.stderr(),
        registry.get("/v1/traffic").ok().text(),
    ] {
        assert!(!text.contains(key) && !text.contains("PRIVATE KEY"));
    }

    // A restore and a restart of the node keep the certificate.
    let snapshot = registry.get("/v1/snapshot").ok().body;
    edge.process.terminate();
    assert!(edge.process.wait(LIMIT).success());
    assert_eq!(registry.delete("/v1/acme/state/edge").json(), json!(true));
    assert_eq!(registry.put("/v1/snapshot", snapshot).status, 200);
    node = node.killed_and_started();
    let restored = stored_host(node.http.with_token(MANAGEMENT), &pebble);
    assert_eq!(restored["Certificate"]["Key"], stored["Certificate"]["Key"]);

    node.process.kill();
    let edge = Edge::start(node.http.address, &pebble, &flags);
    assert_eq!(edge.until_served("shop.test", &pebble), serial);
    assert_eq!(pebble.orders(), 1);
}

#[test]
#[ignore = "needs Consul and Pebble: cargo verify"]
fn consul_as_the_registry_is_refused_by_name() {
    let consul = Consul::dev();
    let pebble = Pebble::stopped(SIX_DAYS);

    let mut edge = Edge::start(consul.http.address, &pebble, &[]);
    assert!(!edge.process.wait(LIMIT).success());
    assert!(
        edge.process.stderr().contains("it is Consul"),
        "{}",
        edge.process.stderr()
    );
}
