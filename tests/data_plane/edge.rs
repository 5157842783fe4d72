//! An edge with a real control node: it follows its `ingress-gateway` entry and the rules of its
//! services, starts without that node, and has its faults listed as problems.
#![allow(clippy::unwrap_used, reason = "a test may end here")]

use std::net::SocketAddr;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use callboard_tests::backend::Backend;
use callboard_tests::http::{Http, Reply};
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

/// Returns the response to a GET with these lines of headers; none if the port is closed.
fn get(port: u16, headers: &str) -> Option<Reply> {
    let edge = Http::new(SocketAddr::from(([127, 0, 0, 1], port)));
    let request = format!("GET / HTTP/1.1\r\n{headers}\r\n\r\n");
    edge.raw(request.as_bytes(), LIMIT).ok()
}

fn status(port: u16, host: &str) -> Option<u16> {
    Some(get(port, &format!("host: {host}"))?.status)
}

/// Starts an instance of `web` that responds with its id.
fn instance(node: &Node, id: &str) -> Backend {
    let web = Backend::start(id);
    let port = web.address.port();
    let service = json!({"ID": id, "Name": "web", "Address": "127.0.0.1", "Port": port});
    node.http.put_json("/v1/agent/service/register", &service);
    web
}

fn write_entry(node: &Node, port: u16, service: &Value) {
    let listener = json!({"Port": port, "Protocol": "http", "Services": [service]});
    let entry = json!({"Kind": "ingress-gateway", "Name": "edge", "Listeners": [listener]});
    node.http.put_json("/v1/config", &entry);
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
    let _web = instance(&node, "web-1");
    let port = free_port();
    let write = |service: Value| write_entry(&node, port, &service);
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
fn an_edge_starts_from_its_cache_while_the_registry_is_away() {
    let mut node = Node::dev();
    let _web = instance(&node, "web-1");
    let port = free_port();
    write_entry(&node, port, &json!({"Name": "web", "Hosts": ["shop.test"]}));
    let cache = tempfile::tempdir().unwrap();
    let flags = [
        "--bind",
        "127.0.0.1",
        "--cache-dir",
        cache.path().to_str().unwrap(),
    ];
    let serves = || status(port, "shop.test") == Some(200);

    let mut edge = start_edge(&node, &flags);
    wait::until_true("the first start", LIMIT, serves);
    wait::until_true("the entry and the instance in the cache", LIMIT, || {
        is_cached(cache.path(), "ingress-gateway/edge") && is_cached(cache.path(), "web-1")
    });
    edge.terminate();
    assert!(edge.wait(LIMIT).success());
    node.process.kill();

    let _edge = start_edge(&node, &flags);
    wait::until_true("the second start", LIMIT, serves);
}

fn is_cached(directory: &Path, text: &str) -> bool {
    let files = std::fs::read_dir(directory).unwrap();
    let mut contents = files.filter_map(|file| std::fs::read(file.ok()?.path()).ok());
    contents.any(|bytes| String::from_utf8_lossy(&bytes).contains(text))
}

#[test]
fn a_cookie_of_one_edge_keeps_its_client_at_an_instance_through_another() {
    let node = Node::dev();
    let _instances = ["web-1", "web-2", "web-3"].map(|id| instance(&node, id));
    let defaults = json!({"Kind": "service-defaults", "Name": "web", "Protocol": "http"});
    node.http.put_json("/v1/config", &defaults);
    let by_cookie = json!({"Field": "cookie", "FieldValue": "seat", "CookieConfig": {"TTL": "1h"}});
    let balancer = json!({"Policy": "maglev", "HashPolicies": [by_cookie]});
    let resolver = json!({"Kind": "service-resolver", "Name": "web", "LoadBalancer": balancer});
    node.http.put_json("/v1/config", &resolver);

    let ports = [free_port(), free_port()];
    let _edges = ports.map(|port| {
        let edge = start_edge(&node, &["--listen", &port.to_string(), "--route", "*=web"]);
        wait::until_true("a cookie", LIMIT, || {
            get(port, "host: a").is_some_and(|it| it.header("set-cookie").is_some())
        });
        edge
    });

    for _client in 0..10 {
        let first = get(ports[0], "host: a").unwrap().ok();
        let cookie = first.header("set-cookie").unwrap();
        let cookie = cookie.split(';').next().unwrap();
        for port in ports {
            let next = get(port, &format!("host: a\r\ncookie: {cookie}")).unwrap();
            assert_eq!(next.text(), first.text());
            assert_eq!(next.header("set-cookie"), None);
        }
    }
}

#[test]
fn the_log_names_a_load_balancer_that_sends_no_proxy_header() {
    let node = Node::dev();
    let port = free_port();
    let listen = port.to_string();
    let flags = [
        "--listen",
        &listen,
        "--route",
        "*=web",
        "--proxy-protocol-from",
        "127.0.0.1",
    ];
    let edge = start_edge(&node, &flags);

    wait::until_true("the warning", LIMIT, || {
        assert_eq!(status(port, "a"), None);
        edge.stderr()
            .contains("without a valid header of the PROXY protocol")
    });
}

#[test]
fn an_expired_or_missing_certificate_and_a_broken_file_are_problems() {
    let node = Node::dev();
    let directory = tempfile::tempdir().unwrap();
    let key = rcgen::KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap();
    let mut params = rcgen::CertificateParams::new(["shop.test".to_owned()]).unwrap();
    params.not_after = rcgen::date_time_ymd(2020, 1, 1);
    let pem = params.self_signed(&key).unwrap().pem() + &key.serialize_pem();
    std::fs::write(directory.path().join("shop.pem"), pem).unwrap();
    std::fs::write(directory.path().join("other.crt"), "no certificate").unwrap();

    let directory = directory.path().to_str().unwrap();
    let _edge = start_edge(
        &node,
        &[
            "--listen",
            "0",
            "--route",
            "www.test=web",
            "--cert-dir",
            directory,
        ],
    );
    until_problem(&node, "certificate for shop.test of edge");
    until_problem(&node, "www.test has a route, but no certificate");
    until_problem(&node, "other.crt: it is not in the PEM format");
}
