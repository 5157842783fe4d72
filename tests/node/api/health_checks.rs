//! The documentation of health checks names every field, and its examples work.

use std::collections::BTreeSet;

use callboard_tests::backend::Backend;
use callboard_tests::binaries::workspace;
use callboard_tests::node::{Node, START_LIMIT};
use callboard_tests::wait;
use serde_json::Value;

fn page() -> String {
    let page = std::fs::read_to_string(workspace().join("control/docs/services.md"))
        .expect("the page exists");
    page.split_once("\n## Presence")
        .expect("the section after the checks")
        .0
        .to_owned()
}

#[test]
fn every_field_of_a_check_is_documented() {
    let page = page();
    let cells = page
        .lines()
        .filter_map(|line| line.strip_prefix("| `")?.split_once(" | "))
        .map(|(cell, _)| cell);
    let mut listed: BTreeSet<&str> = cells
        .flat_map(|cell| cell.split(", "))
        .map(|name| name.trim_matches('`'))
        .collect();
    // In the description of `MaxMemory`.
    listed.extend(page.contains("that of `Pid`").then_some("Pid"));
    listed.extend(
        page.contains("They run every `Interval`")
            .then_some("Interval"),
    );
    listed.extend(
        page.contains("takes longer than `Timeout`")
            .then_some("Timeout"),
    );
    let document = Node::dev().http.get("/v1/openapi.json").ok().json();
    let fields = document["components"]["schemas"]["CheckRequest"]["properties"]
        .as_object()
        .expect("an object");
    assert_eq!(
        fields.keys().map(String::as_str).collect::<BTreeSet<_>>(),
        listed
    );
}

#[test]
fn the_examples_register_services_that_pass() {
    let node = Node::dev();
    let backend = Backend::start("ok");
    let page = page();
    let examples = page
        .split("```json\n")
        .skip(1)
        .map(|rest| rest.split("```").next().expect("a block"));
    let mut names = Vec::new();
    for example in examples {
        let file = example.replace("8080", &backend.address.port().to_string());
        let file: Value = serde_json::from_str(&file).expect("the example is JSON");
        for service in file["services"]
            .as_array()
            .into_iter()
            .flatten()
            .chain(file.get("service"))
        {
            names.push(service["Name"].clone());
            node.http.put_json("/v1/agent/service/register", service);
        }
    }
    assert_eq!(names, ["files", "search", "jobs"]);
    let status = |name: &str| {
        node.http
            .get(&format!("/v1/health/checks/{name}"))
            .ok()
            .json()[0]
            .clone()
    };
    for name in ["files", "search"] {
        wait::until_true("the check to pass", START_LIMIT, || {
            status(name)["Status"] == "passing"
        });
    }
    let report = page
        .split("-d '")
        .nth(1)
        .and_then(|rest| rest.split('\'').next())
        .expect("the report");
    assert_eq!(
        node.http
            .put("/v1/agent/check/update/service:jobs", report.as_bytes())
            .status,
        200
    );
    let reported = status("jobs");
    assert_eq!(reported["Status"], "warning");
    assert_eq!(reported["Output"], "error rate 2% > 1% (warning)");
}

/// An application that starts with a wrong path of its check fails in two ways, one after the other.
#[test]
fn the_failure_after_a_refused_connection_is_listed_at_once() {
    let node = Node::dev();
    let service = serde_json::json!({"Name": "web", "Check": {"TTL": "10m"}});
    node.http.put_json("/v1/agent/service/register", &service);

    for output in ["GET /health: connection refused", "GET /health: 404"] {
        let update = serde_json::json!({"Status": "critical", "Output": output});
        node.http
            .put_json("/v1/agent/check/update/service:web", &update);

        let listed = node.http.get("/v1/health/checks/web").ok().json();
        assert_eq!(listed[0]["Output"], output);
    }
}
