//! An edge with a real control node: it follows its `ingress-gateway` entry, is replaced without a
//! failed request, and has its faults listed as problems.
#![allow(clippy::unwrap_used, reason = "a test may end here")]

use std::net::SocketAddr;
use std::process::Command;
use std::time::Duration;

use callboard_tests::backend::Backend;
use callboard_tests::http::Http;
use callboard_tests::node::Node;
use callboard_tests::port::free_port;
use callboard_tests::process::Process;
use callboard_tests::{binaries, wait};
use serde_json::{Value, json};

const LIMIT: Duration = Duration::from_secs(60);

fn start_edge(node: &Node, flags: &[&str]) -> Process {
    let control = node.http.address.to_string();
    let mut command = Command::new(binaries::sidecar());
    command.args(["edge", "--control", &control, "--settle", "0s"]);
    Process::start(command.args(flags))
}

/// Returns the status for a host; none if the port is closed.
fn status(port: u16, host: &str) -> Option<u16> {
    let edge = Http::new(SocketAddr::from(([127, 0, 0, 1], port)));
    let request = format!("GET / HTTP/1.1\r\nhost: {host}\r\n\r\n");
    Some(edge.raw(request.as_bytes(), LIMIT).ok()?.status)
}

fn until_problem(node: &Node, part: &str) {
    let address = node.http.address.to_string();
    wait::until_true(part, LIMIT, || {
        let mut command = Command::new(binaries::control());
        let output = command
            .args(["status", "-o", "json", "-http-addr", &address])
            .output();
        let report: Value = serde_json::from_slice(&output.unwrap().stdout).unwrap_or_default();
        report["Problems"].to_string().contains(part)
    });
}

#[test]
fn an_edge_follows_its_entry_and_keeps_its_routes_when_that_is_refused() {
    let node = Node::dev();
    let web = Backend::start("web");
    let service = json!({"Name": "web", "Address": "127.0.0.1", "Port": web.address.port()});
    node.http.put_json("/v1/agent/service/register", &service);
    let port = free_port();
    let write = |service: Value| {
        let listener = json!({"Port": port, "Protocol": "http", "Services": [service]});
        let entry = json!({"Kind": "ingress-gateway", "Name": "edge", "Listeners": [listener]});
        node.http.put_json("/v1/config", &entry);
    };
    let _edge = start_edge(&node, &["--bind", "127.0.0.1"]);

    write(json!({"Name": "web"}));
    wait::until_true("the port", LIMIT, || {
        status(port, "web.ingress.consul") == Some(200)
    });
    write(json!({"Name": "web", "Hosts": ["shop.test"]}));
    wait::until_true("the host", LIMIT, || status(port, "shop.test") == Some(200));
    assert_eq!(status(port, "web.ingress.consul"), Some(404));

    write(json!({"Name": "*"}));
    until_problem(&node, "Listeners[0].Services[0].Name");
    assert_eq!(status(port, "shop.test"), Some(200));

    let deleted = node.http.delete("/v1/config/ingress-gateway/edge");
    assert_eq!(deleted.status, 200);
    wait::until_true("the closed port", LIMIT, || {
        status(port, "shop.test").is_none()
    });
}

#[test]
fn an_expired_certificate_and_a_broken_file_are_problems() {
    let node = Node::dev();
    let directory = tempfile::tempdir().unwrap();
    let key = rcgen::KeyPair::generate().unwrap();
    let mut params = rcgen::CertificateParams::new(["shop.test".to_owned()]).unwrap();
    params.not_after = rcgen::date_time_ymd(2020, 1, 1);
    let pem = params.self_signed(&key).unwrap().pem() + &key.serialize_pem();
    std::fs::write(directory.path().join("shop.pem"), pem).unwrap();
    std::fs::write(directory.path().join("other.crt"), "no certificate").unwrap();

    let directory = directory.path().to_str().unwrap();
    let _edge = start_edge(
        &node,
        &["--listen", "0", "--route", "*=web", "--cert-dir", directory],
    );
    until_problem(&node, "certificate for shop.test of edge");
    until_problem(&node, "other.crt: it is not in the PEM format");
}
