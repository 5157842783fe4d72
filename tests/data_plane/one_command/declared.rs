//! A protocol is declared once: by the instances or in `service-defaults`.

use std::io::{Read, Write};
use std::net::{TcpListener, TcpStream};

use callboard_tests::backend::Backend;
use callboard_tests::node::Node;
use callboard_tests::wait;
use serde_json::{Value, json};

use super::{Run, until_passing};
use crate::sidecar::LIMIT;

#[test]
fn an_inbound_port_of_the_mesh_follows_tcp_in_service_defaults() {
    let node = Node::dev();
    let defaults = json!({"Kind": "service-defaults", "Name": "db", "Protocol": "tcp"});
    node.http.put_json("/v1/config", &defaults);
    let db = Run::start(node.http.address, "--service db --port auto --mesh");
    let listener = TcpListener::bind(db.application()).unwrap();
    std::thread::spawn(move || {
        for mut stream in listener.incoming().flatten() {
            // A check closes its connection without reading.
            let _ = stream.write_all(b"greeting");
        }
    });
    until_passing(&node.http, "db", 1);

    let worker = Run::start(node.http.address, "--service worker --upstream db");
    let mut stream = TcpStream::connect(worker.upstream("DB").address).unwrap();
    stream.set_read_timeout(Some(LIMIT)).unwrap();
    let mut received = String::new();
    stream.read_to_string(&mut received).unwrap();
    assert_eq!(received, "greeting");
}

fn route_to(service: &str) -> Value {
    json!({"Kind": "service-router", "Name": "web", "Routes": [
        {"Match": {"HTTP": {"PathPrefix": "/api"}}, "Destination": {"Service": service}}]})
}

#[test]
fn a_route_between_instances_of_sidecars_needs_no_further_entry() {
    let node = Node::dev();
    let start = |flags: &str| Run::start(node.http.address, &format!("--port auto {flags}"));
    let runs = [
        "--service web",
        "--service api",
        "--service db --protocol tcp",
    ]
    .map(start);
    let _applications = [
        runs[0].serve("web"),
        runs[1].serve("api"),
        runs[2].serve("db"),
    ];
    for service in ["web", "api", "db"] {
        until_passing(&node.http, service, 1);
    }

    // A write that does not take place leaves nothing behind.
    for refused in ["db", "absent"] {
        let reply = node.http.put("/v1/config", route_to(refused).to_string());
        assert_eq!(reply.status, 500, "{}", reply.text());
    }
    let outdated = node
        .http
        .put("/v1/config?cas=7", route_to("api").to_string());
    assert_ne!(outdated.text().trim(), "true");
    assert_eq!(
        node.http.get("/v1/config/service-defaults").json(),
        json!([])
    );

    node.http.put_json("/v1/config", &route_to("api"));
    let caller = Run::start(node.http.address, "--upstream web");
    let call = |path| caller.upstream("WEB").get(path).ok().text();
    wait::until_true("the route", LIMIT, || call("/api") == "api");
    assert_eq!(call("/"), "web");
    let defaults = node.http.get("/v1/config/service-defaults/api").json();
    assert_eq!(defaults["Protocol"], "http");
}

#[test]
fn the_tcp_port_with_the_number_of_a_udp_row_gets_no_call() {
    let node = Node::dev();
    let [own, other] = ["own", "other"].map(Backend::start);
    for (id, backend, meta) in [
        ("tcp", &own, json!({})),
        ("udp", &other, json!({"callboard-udp": "true"})),
    ] {
        let instance = json!({"Name": "search", "ID": id, "Address": "127.0.0.1",
            "Port": backend.address.port(), "Meta": meta});
        let _ = node
            .http
            .put_json("/v1/agent/service/register", &instance)
            .ok();
    }

    let flags = "--service worker --upstream search,policy=round-robin \
                 --upstream search,name=raw,protocol=tcp,policy=round-robin";
    let worker = Run::start(node.http.address, flags);
    for upstream in ["SEARCH", "RAW"] {
        for _ in 0..10 {
            assert_eq!(worker.upstream(upstream).get("/").text(), "own");
        }
    }
    let explained = super::callboard(&node.http, "resolve search -explain");
    assert!(explained.contains("its port is one of UDP"), "{explained}");

    // Nor as the last resort.
    let _ = node.http.put("/v1/agent/service/deregister/tcp", "").ok();
    wait::until_true("calls to fail", LIMIT, || {
        worker.upstream("SEARCH").get("/").status == 503
    });
    assert_eq!(other.requests(), 0);
}
