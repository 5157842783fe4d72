//! Control nodes with access control and the default policy `deny`, for programs that send a token.
//!
//! Each program has the smallest policy that it needs. `control/docs/security.md` lists the
//! policies of this file.

use std::path::Path;

use callboard_tests::binaries::workspace;
use callboard_tests::node::{MANAGEMENT, Node};
use serde_json::json;

/// HAProxy sends no token; the node responds to DNS queries with its own.
pub(crate) const HAPROXY: &str = "HAProxy, by the DNS token of the node";
/// The programs and their policies.
const POLICIES: [(&str, &str); 12] = [
    (HAPROXY, DNS),
    ("Prometheus", DISCOVERY),
    ("VictoriaMetrics", DISCOVERY),
    (
        "Traefik",
        r#"key_prefix "traefik" { policy = "read" } node_prefix "" { policy = "read" } service_prefix "" { policy = "read" }"#,
    ),
    (
        "Patroni",
        r#"key_prefix "service/batman/" { policy = "write" } service "batman" { policy = "write" } session_prefix "" { policy = "write" }"#,
    ),
    (
        "py-consul, introduction",
        r#"key "intro" { policy = "write" } key "nothing" { policy = "read" } node_prefix "" { policy = "read" } service "redis" { policy = "write" }"#,
    ),
    (
        "Go client",
        r#"key_prefix "go/" { policy = "write" } mesh = "write" node "outside" { policy = "write" } node_prefix "" { policy = "read" } service_prefix "go" { policy = "write" } session_prefix "" { policy = "write" }"#,
    ),
    (
        "Spring Cloud Consul, settings",
        r#"key_prefix "config/" { policy = "read" }"#,
    ),
    (
        "consul-template",
        r#"agent_prefix "" { policy = "read" } key_prefix "template/" { policy = "read" } node_prefix "" { policy = "read" } peering = "read" service_prefix "" { policy = "read" } service "web" { policy = "write" }"#,
    ),
    (
        "npm package consul, watch",
        r#"key_prefix "a/" { policy = "write" } node_prefix "" { policy = "read" } service "other" { policy = "write" } service "web" { policy = "write" }"#,
    ),
    (
        "rs-consul",
        r#"key_prefix "rust/" { policy = "write" } node "outside" { policy = "write" } node_prefix "" { policy = "read" } service "consul" { policy = "read" } service "rust" { policy = "write" } session_prefix "" { policy = "write" }"#,
    ),
    (
        "curl",
        r#"agent_prefix "" { policy = "read" } key "foo" { policy = "write" } key "nothing" { policy = "read" } node_prefix "" { policy = "read" } service "web" { policy = "write" }"#,
    ),
];

const DNS: &str = r#"node_prefix "" { policy = "read" } service_prefix "" { policy = "read" }"#;
const DISCOVERY: &str = r#"agent_prefix "" { policy = "read" } node_prefix "" { policy = "read" } service_prefix "" { policy = "read" }"#;

/// The token of the program under test.
pub(crate) const TOKEN: &str = "7d3f1c52-96f4-4a54-8d3b-5a1c3f0e9b21";
/// The token of the node's DNS server.
const DNS_TOKEN: &str = "0b7f4a0e-2d5c-4c8e-9a43-6c1de8a3f7c4";

/// Starts a node with a data directory, on which [`TOKEN`] has the policy of `program`. The
/// requests of the test itself may do everything.
pub(crate) fn node_for(program: &str, folder: &Path) -> Node {
    let mut node = Node::guarded(
        folder,
        json!({"default_policy": "deny", "tokens": {"dns": DNS_TOKEN}}),
    );
    node.http = node.http.with_token(MANAGEMENT);
    for (name, token) in [(program, TOKEN), (HAPROXY, DNS_TOKEN)] {
        let (_, rules) = POLICIES
            .iter()
            .find(|(known, _)| *known == name)
            .expect("the program has a policy");
        let policy = node
            .http
            .put_json(
                "/v1/acl/policy",
                &json!({"Name": &token[..8], "Rules": rules}),
            )
            .json();
        node.http.put_json(
            "/v1/acl/token",
            &json!({"SecretID": token, "Policies": [{"ID": policy["ID"]}]}),
        );
    }
    node
}

/// Kills a node and starts it again on the same data and ports.
pub(crate) fn restarted(node: Node) -> Node {
    let mut node = node.killed_and_started_in_place();
    node.http = node.http.with_token(MANAGEMENT);
    node
}

#[test]
fn the_policies_are_documented() {
    let page = std::fs::read_to_string(workspace().join("control/docs/security.md"))
        .expect("the page exists");
    let table = page
        .lines()
        .skip_while(|line| *line != "| Program | Policy |");
    let rows = table.take_while(|line| line.starts_with("| ")).skip(2);
    let listed: Vec<&str> = rows.collect();
    let expected: Vec<String> = POLICIES
        .iter()
        .map(|(program, rules)| format!("| {program} | `{rules}` |"))
        .collect();
    assert_eq!(
        listed,
        expected,
        "control/docs/security.md should have these rows:\n{}",
        expected.join("\n")
    );
}
