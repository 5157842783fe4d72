//! The judge of problems when many nodes fail: it finds the same in the registry as through the
//! API, without a request for each node.

use std::process::Command;

use callboard_tests::binaries;
use callboard_tests::node::Node;
use serde_json::{Value, json};

const NODES: usize = 60;

/// The number of HTTP requests that a node has responded to.
fn requests(node: &Node) -> f64 {
    let metrics = node.http.get("/metrics").text();
    let counts = metrics
        .lines()
        .filter(|line| line.starts_with("callboard_http_requests_total"))
        .filter_map(|line| line.rsplit(' ').next()?.parse::<f64>().ok());
    counts.sum()
}

#[test]
fn the_node_and_the_command_find_the_same_problems_in_an_outage() {
    let node = Node::dev();
    for number in 0..NODES {
        // No instance of `db` is left, and one of `web`.
        let service = if number < 10 { "db" } else { "web" };
        let status = if number == 10 { "passing" } else { "critical" };
        let registration = json!({
            "Node": format!("h{number}"),
            "Address": "192.0.2.1",
            "Service": {"Service": service},
            "Check": {"Name": "power", "Status": status, "Output": "off"},
        });
        _ = node
            .http
            .put_json("/v1/catalog/register", &registration)
            .ok();
    }

    let of_node = node.http.get("/v1/status/problems").ok().json();
    let problems = of_node["Problems"].as_array().unwrap();
    let subjects = |kind: &str| -> Vec<&Value> {
        let of_kind = problems.iter().filter(|problem| problem["Kind"] == kind);
        of_kind.map(|problem| &problem["Subject"]).collect()
    };
    assert_eq!(subjects("service_down"), ["service db"]);
    assert_eq!(subjects("check").len(), NODES - 1);

    let before = requests(&node);
    let address = node.http.address.to_string();
    let status = Command::new(binaries::control())
        .args(["status", "-o", "json", "-http-addr", &address])
        .output();
    let of_command: Value = serde_json::from_slice(&status.unwrap().stdout).unwrap();
    assert_eq!(of_command["Problems"], of_node["Problems"]);
    let needed = requests(&node) - before;
    assert!(needed > 0.0 && needed < NODES as f64 / 2.0, "{needed}");
}
