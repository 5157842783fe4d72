//! What client agents write themselves, on the port between nodes: the server checks the token that
//! comes with it.

use callboard_tests::http::{Connection, Reply};
use callboard_tests::member::text;
use callboard_tests::node::{MANAGEMENT, START_LIMIT};
use callboard_tests::wait;
use serde_json::{Value, json};

use super::world::World;

/// A log entry that sets the key `a/9` to `x`, as an agent sends it: format, one command, its kind
/// and its fields.
const ENTRY: &[u8] = b"\x03\x01\x05\x03a/9\x01x\x00\x00";

/// Sends the entry as the agent `c1` with a token.
fn propose(world: &World, token: Option<&str>) -> Reply {
    let own = world.root("GET", "/v1/agent/self", "").json();
    let port = own["Member"]["Tags"]["port"]
        .as_str()
        .expect("a port")
        .parse::<u16>()
        .expect("a number");
    let path = format!("/internal/write/{}", text(&own["Stats"]["raft"]["term"]));
    let mut connection = Connection::open(([127, 0, 0, 1], port).into()).expect("the port is open");
    let mut headers = vec![("x-callboard-agent", "c1")];
    headers.extend(token.map(|token| ("x-callboard-token", token)));
    connection
        .request_with(&headers, "POST", &path, ENTRY)
        .expect("the server answers")
}

#[test]
fn the_server_checks_the_token_of_an_agents_write() {
    let world = World::new(json!({}));
    let reads = world.token(r#"key_prefix "a/" { policy = "read" }"#);
    for (token, reason) in [
        (
            None,
            "Permission denied: anonymous token lacks permission 'key:write' on \"a/9\"",
        ),
        (
            Some(reads.as_str()),
            "lacks permission 'key:write' on \"a/9\"",
        ),
        (Some("unknown"), "ACL not found"),
    ] {
        let refused = propose(&world, token);
        assert!(
            refused.text().contains(reason),
            "{token:?}: {}",
            refused.text()
        );
        assert_eq!(
            world.ask(Some(MANAGEMENT), "GET", "/v1/kv/a/9", "").status,
            404
        );
    }
    assert_eq!(propose(&world, Some(MANAGEMENT)).status, 200);
    assert_eq!(world.root("GET", "/v1/kv/a/9?raw", "").text(), "x");
}

/// A client agent without an `acl` block, beside a server that denies by default and holds secrets.
fn agent_without_acl() -> World {
    World::beside_server(&json!({}), |server| {
        for (method, path) in [("PUT", "/v1/kv/secret"), ("GET", "/v1/connect/ca/roots")] {
            let reply = server.request_as(Some(MANAGEMENT), method, path, b"hidden-value");
            assert_eq!(reply.expect("the server answers").status, 200, "{path}");
        }
    })
}

#[test]
fn an_agent_without_access_control_opens_nothing() {
    let world = agent_without_acl();
    for method in ["GET", "PUT", "DELETE"] {
        let refused = world.ask(None, method, "/v1/kv/secret", "");
        assert_eq!(
            refused.status,
            403,
            "{method} without a token: {}",
            refused.text()
        );
    }
    assert_eq!(
        world.root("GET", "/v1/kv/secret?raw", "").text(),
        "hidden-value"
    );
}

#[test]
fn an_agent_stores_no_secret_of_the_registry() {
    let world = agent_without_acl();
    // The value has passed through the agent.
    assert_eq!(
        world.root("GET", "/v1/kv/secret?raw", "").text(),
        "hidden-value"
    );
    for secret in ["hidden-value", "PRIVATE KEY"] {
        assert!(world.stores("s1", secret), "{secret} at the server");
        assert!(!world.stores("n1", secret), "{secret} at the agent");
    }
}

#[test]
fn services_of_configuration_files_are_registered_with_their_own_tokens() {
    let token = |n: u8| format!("{n:08}-0000-0000-0000-000000000000");
    let own = json!({
        "acl": {"enabled": true, "default_policy": "deny", "tokens": {"config_file_service_registration": token(2)}},
        "services": [
            {"name": "web", "token": token(1)},
            {"name": "db"},
            {"name": "web-2", "token": token(2)},
        ],
    });
    let world = World::beside_server(&own, |server| {
        for (n, service) in [(1, "web"), (2, "db")] {
            let rules = format!("service \"{service}\" {{ policy = \"write\" }}");
            let put = |path: &str, body: &Value| {
                let body = body.to_string();
                let reply = server.request_as(Some(MANAGEMENT), "PUT", path, body.as_bytes());
                assert_eq!(reply.expect("the server answers").status, 200);
            };
            put("/v1/acl/policy", &json!({"Name": service, "Rules": rules}));
            put(
                "/v1/acl/token",
                &json!({"SecretID": token(n), "Policies": [{"Name": service}]}),
            );
        }
    });
    let listed = || {
        let node = world.root("GET", "/v1/catalog/node/n1", "").json();
        node["Services"]
            .as_object()
            .map(|services| services.keys().cloned().collect::<Vec<_>>())
            .unwrap_or_default()
    };
    wait::until_true("the permitted services", START_LIMIT, || {
        listed() == ["db", "web"]
    });
    wait::until_true("the refused service in the log", START_LIMIT, || {
        let log = world.node.process.stderr();
        log.lines().any(|line| {
            line.contains("refused a registration of this agent") && line.contains("web-2")
        })
    });
}
