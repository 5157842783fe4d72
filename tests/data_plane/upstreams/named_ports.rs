//! Named ports in the catalog, in DNS and as upstreams.

use callboard_tests::node::Node;
use callboard_tests::wait;
use serde_json::{Value, json};

use super::stage::{LIMIT, Sidecar, by_http, by_tcp, instance, resolver};

const REGISTER: &str = "/v1/agent/service/register";

fn ports(http: u16, admin: u16) -> Value {
    json!([
        {"Name": "admin", "Port": admin, "Default": false},
        {"Name": "http", "Port": http, "Default": true},
    ])
}

#[test]
fn a_client_agent_shows_named_ports_and_tagged_addresses() {
    let node = Node::client_agent(&[]);
    let tagged = json!({"lan_ipv6": {"Address": "fd00::1"}});
    node.http.put_json(
        REGISTER,
        &json!({"Name": "api", "Tags": ["v1"], "Ports": ports(80, 81), "TaggedAddresses": tagged}),
    );
    let found = |name: &str| node.dns().services(&format!("{name}.consul"));
    wait::until_true("the instance", LIMIT, || found("api.service") == [(80, 1)]);
    for name in [
        "api.service.admin.port",
        "v1.api.service.ADMIN.port.dc1",
        "_api._tcp.service.admin.port",
    ] {
        assert_eq!(found(name), [(81, 1)], "{name}");
    }
    assert_eq!(found("api.service.none.port"), []);
    let answer = node
        .dns()
        .ask("api.service.consul", hickory_proto::rr::RecordType::AAAA);
    assert!(answer.to_string().contains("fd00::1"), "{answer}");
    for (route, field) in [
        ("agent", "/Ports"),
        ("catalog", "/0/ServicePorts"),
        ("health", "/0/Service/Ports"),
    ] {
        let shown = node
            .http
            .get(&format!("/v1/{route}/service/api"))
            .ok()
            .json();
        assert_eq!(shown.pointer(field), Some(&ports(80, 81)), "{route}");
    }
    for (name, port, default) in [
        ("A", 2, false),
        ("b", 0, false),
        ("b", 2, true),
        ("b,c", 2, false),
        ("", 2, false),
    ] {
        let list = json!([
            {"Name": "a", "Port": 1, "Default": true},
            {"Name": name, "Port": port, "Default": default},
        ]);
        let reply = node
            .http
            .put(REGISTER, json!({"Name": "bad", "Ports": list}).to_string());
        assert!(
            reply.status == 400 && reply.text().contains("Invalid Ports"),
            "{list}: {}",
            reply.text()
        );
    }
}

#[test]
fn an_upstream_calls_its_port_through_rules_and_without_the_registry() {
    let mut node = Node::dev();
    let [http, admin, next] =
        ["http", "admin", "next"].map(|id| instance(&node, "listeners", id, &[]));
    node.http.put_json(
        REGISTER,
        &json!({"Name": "api", "Ports": ports(http, admin)}),
    );
    node.http.put_json(
        REGISTER,
        &json!({"Name": "api", "ID": "unnamed", "Port": http}),
    );
    node.http.put_json(
        REGISTER,
        &json!({"Name": "api2", "Ports": ports(http, next)}),
    );
    let settings = r#"
        outbound = 0
        timeouts.discover = "30s"
        upstreams = ["api=0", { service = "api", listen = 0, port = "admin" }]"#;
    let sidecar = Sidecar::start(&node, settings).ready();
    let reached = || {
        let shared = by_http(
            sidecar.port("outbound"),
            "http://api.service.admin.port.consul/",
        );
        [
            by_tcp(sidecar.port("api")),
            by_tcp(sidecar.port("api:admin")),
            shared,
        ]
    };
    assert_eq!(reached(), ["http", "admin", "admin"]);
    resolver(&node, "api", json!({"Redirect": {"Service": "api2"}}));
    wait::until_true("the redirect", LIMIT, || {
        reached() == ["http", "next", "next"]
    });
    node.process.kill();
    sidecar.logs(&["watch failed"]);
    assert_eq!(reached(), ["http", "next", "next"]);
}
