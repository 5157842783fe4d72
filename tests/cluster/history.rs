//! Versions in a cluster with access control: every way to write names its token, on every server.

use callboard_tests::binaries;
use callboard_tests::member::{Member, text, wait_for_leader, wait_for_voters};
use serde_json::{Value, json};

use crate::readable_secrets::{ask, cluster};

#[test]
fn every_server_knows_who_wrote_through_any_node() {
    let directory = tempfile::tempdir().unwrap();
    let mut nodes = cluster([&binaries::control(); 3], directory.path());
    wait_for_voters(&nodes);
    for (name, is_replica) in [("agent", false), ("replica", true)] {
        let settings = json!({"acl": {"enabled": true, "default_policy": "allow"}, "read_replica": is_replica}).to_string();
        let agent = Member::configured(name, directory.path(), &[], &settings);
        agent.join(&nodes[0]);
        wait_for_leader(&agent);
        nodes.push(agent);
    }
    let manage = |path: &str, body: Value| {
        ask(&nodes[0], "PUT", path, body.to_string().as_bytes())
            .ok()
            .json()
    };
    manage(
        "/v1/acl/policy",
        json!({"Name": "app", "Rules": r#"key_prefix "vault/" { policy = "deny" }"#}),
    );
    let token = manage(
        "/v1/acl/token",
        json!({"Description": "deploy job", "Policies": [{"Name": "app"}]}),
    );
    let secret = text(&token["SecretID"]);
    let as_app = |node: &Member, method: &str, path: &str, body: &str| {
        node.http
            .request_as(Some(&secret), method, path, body.as_bytes())
            .unwrap()
    };
    let session = text(&manage("/v1/session/create", json!({"Checks": []}))["ID"]);
    for node in &nodes {
        for (method, path, body) in [
            ("PUT", "/v1/kv/app/a", "1"),
            (
                "PUT",
                "/v1/txn",
                r#"[{"KV": {"Verb": "set", "Key": "app/a", "Value": "Mg=="}}]"#,
            ),
            ("PUT", &format!("/v1/kv/app/a?acquire={session}"), "3"),
            ("DELETE", "/v1/kv/app/?recurse", ""),
        ] {
            let _ = as_app(node, method, path, body).ok();
        }
    }
    manage("/v1/kv/vault/password", json!("old"));
    let version = ask(&nodes[0], "GET", "/v1/kv/vault/password", b"")
        .ok()
        .index();
    let _ = ask(&nodes[0], "DELETE", "/v1/kv/vault/password", b"").ok();

    let versions = |node: &Member| as_app(node, "GET", "/v1/history/kv/app/a", "").ok().json();
    let first = versions(&nodes[0]);
    let authors: Vec<_> = first
        .as_array()
        .unwrap()
        .iter()
        .map(|row| (&row["AccessorID"], &row["Description"]))
        .collect();
    assert_eq!(authors, [(&token["AccessorID"], &token["Description"]); 20]);
    for node in &nodes {
        assert_eq!(versions(node), first, "at {}", node.name);
        assert_eq!(
            as_app(node, "GET", "/v1/history/kv/?deleted", "").json(),
            json!([first[0]])
        );
        for (method, path) in [
            ("GET", &*format!("vault/password?version={version}")),
            ("PUT", "?recurse"),
            ("DELETE", "v?recurse"),
        ] {
            assert_eq!(
                as_app(node, method, &format!("/v1/history/kv/{path}"), "").status,
                403,
                "{method} {path}"
            );
        }
    }
    nodes.truncate(1);
    assert_eq!(
        as_app(&nodes[0], "GET", "/v1/history/kv/app/a?stale", "")
            .ok()
            .json(),
        first,
        "without a majority"
    );
}
