//! What a permitted write makes other nodes and readers do: it gives its caller no more than the
//! caller's own permissions.

use std::time::Duration;

use callboard_tests::wait;
use serde_json::{Value, json};

use super::world::World;

const LIMIT: Duration = Duration::from_secs(20);

/// Writes `web` and its proxy, and reads the node.
const WEB: &str = r#"service "web" { policy = "write" } service "web-proxy" { policy = "write" }
    node "n1" { policy = "read" }"#;

/// Registers `db` on the node, with a check whose output only readers of `db` may see.
fn with_secret_output() -> World {
    let world = World::new(json!({}));
    let db = json!({
        "Name": "db",
        "Port": 1,
        "Check": {"TTL": "1h", "CheckID": "db-ttl", "Status": "passing"},
    });
    world.root("PUT", "/v1/agent/service/register", &db.to_string());
    world.root("PUT", "/v1/agent/check/fail/db-ttl?note=hidden-output", "");
    world
}

#[test]
fn an_alias_check_reads_with_the_token_that_registered_it() {
    let world = with_secret_output();
    let sees_db = format!(r#"{WEB} service "db" {{ policy = "read" }}"#);
    for (id, rules, expect) in [
        ("spy", WEB, "Service db could not be found on node n1"),
        (
            "friend",
            sees_db.as_str(),
            "Aliased check \"Service 'db' check\" failing: hidden-output",
        ),
    ] {
        let token = world.token(rules);
        let web = json!({"Name": "web", "ID": id, "Check": {"CheckID": id, "AliasService": "db"}});
        let reply = world.ask(
            Some(&token),
            "PUT",
            "/v1/agent/service/register",
            &web.to_string(),
        );
        assert_eq!(reply.status, 200, "{}", reply.text());
        let output = || {
            let output = world.root("GET", "/v1/agent/checks", "").json()[id]["Output"].clone();
            let shown = output
                .as_str()
                .is_some_and(|output| output.contains("hidden-output"));
            assert!(id != "spy" || !shown, "the alias check shows {output}");
            output
        };
        wait::until_true(&format!("the output of {id}"), LIMIT, || output() == expect);
        let shown = world.root("GET", "/v1/agent/checks", "").json();
        assert_eq!(shown[id]["Definition"], json!({}), "the token is not shown");
    }
}

#[test]
fn a_proxy_needs_the_permission_to_write_the_service_that_it_stands_for() {
    let world = with_secret_output();
    let token = world.token(WEB);
    let proxy = |destination: &str| json!({"DestinationServiceName": destination});
    let agent = |to: &str| {
        json!({
            "Name": "web-proxy",
            "Kind": "connect-proxy",
            "Port": 2,
            "Proxy": proxy(to),
        })
    };
    let service = |to: &str| {
        json!({
            "Service": "web-proxy",
            "Kind": "connect-proxy",
            "Port": 2,
            "Proxy": proxy(to),
        })
    };
    let catalog = |to: &str| json!({"Node": "n1", "SkipNodeUpdate": true, "Service": service(to)});
    let transaction =
        |to: &str| json!([{"Service": {"Verb": "set", "Node": "n1", "Service": service(to)}}]);
    type Body<'a> = &'a dyn Fn(&str) -> Value;
    let ways: [(&str, Body<'_>); 3] = [
        ("/v1/agent/service/register", &agent),
        ("/v1/catalog/register", &catalog),
        ("/v1/txn", &transaction),
    ];
    for (path, body) in ways {
        let refused = world.ask(Some(&token), "PUT", path, &body("db").to_string());
        let text = refused.text().replace('\\', "");
        assert!(
            refused.status != 200 && text.contains(r#"'service:write' on "db""#),
            "{path}: {text}"
        );
        let reply = world.ask(Some(&token), "PUT", path, &body("web").to_string());
        assert_eq!(reply.status, 200, "{path}: {}", reply.text());
    }
    assert_eq!(world.root("GET", "/v1/health/connect/db", "").text(), "[]");
}

#[test]
fn callers_are_sent_only_to_services_that_the_writer_may_read() {
    let world = World::new(json!({}));
    let protocol =
        json!({"Kind": "proxy-defaults", "Name": "global", "Config": {"protocol": "http"}});
    world.root("PUT", "/v1/config", &protocol.to_string());
    let blind = world.token(WEB);
    let reader = world.token(&format!(r#"{WEB} service "db" {{ policy = "read" }}"#));
    let entries = [
        json!({"Kind": "service-resolver", "Redirect": {"Service": "db"}}),
        json!({"Kind": "service-resolver", "Failover": {"*": {"Service": "db"}}}),
        json!({"Kind": "service-resolver", "Failover": {"*": {"Targets": [{"Service": "db"}]}}}),
        json!({
            "Kind": "service-splitter",
            "Splits": [{"Weight": 50}, {"Weight": 50, "Service": "db"}],
        }),
        json!({"Kind": "service-router", "Routes": [{"Destination": {"Service": "db"}}]}),
    ];
    for mut entry in entries {
        entry["Name"] = "web".into();
        let refused = world.ask(Some(&blind), "PUT", "/v1/config", &entry.to_string());
        assert_eq!(refused.status, 403, "{entry}: {}", refused.text());
        assert!(
            refused.text().contains(r#"'service:read' on "db""#),
            "{entry}: {}",
            refused.text()
        );
        let reply = world.ask(Some(&reader), "PUT", "/v1/config", &entry.to_string());
        assert_eq!(reply.status, 200, "{entry}: {}", reply.text());
    }
}

#[test]
fn the_console_hides_what_the_catalog_hides() {
    let world = World::with_rows();
    let token = world.token(r#"service "web" { policy = "read" }"#);
    let ask = |path: &str| world.ask(Some(&token), "GET", path, "");
    assert_eq!(
        ask("/v1/health/service/web").text(),
        "[]",
        "its node is not readable"
    );
    for path in [
        "/v1/internal/ui/services",
        "/v1/internal/ui/nodes",
        "/v1/internal/ui/catalog-overview",
    ] {
        let reply = ask(path);
        let text = reply.text();
        assert!(
            !text.contains("n1") && !text.contains("web"),
            "{path}: {text}"
        );
        assert_eq!(
            reply.header("X-Consul-Results-Filtered-By-ACLs"),
            Some("true"),
            "{path}"
        );
    }
}

#[test]
fn a_hidden_instance_or_check_does_not_give_away_its_node() {
    let world = with_secret_output();
    let blind = world.token(WEB);
    let reader = world.token(&format!(r#"{WEB} service "db" {{ policy = "read" }}"#));
    let nodes_with = |token: &str, id: &str| {
        let path = format!("/v1/internal/ui/nodes?id={id}");
        let nodes = world.ask(Some(token), "GET", &path, "").ok().json();
        nodes.as_array().unwrap().len()
    };

    for id in ["db", "db-ttl"] {
        assert_eq!(nodes_with(&reader, id), 1, "{id}");
        assert_eq!(nodes_with(&blind, id), 0, "{id}");
    }
    assert_eq!(nodes_with(&reader, "none"), 0);
}
