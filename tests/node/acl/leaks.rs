//! Hidden rows reach no caller through blocking queries, cached responses or DNS.

use std::thread;
use std::time::Duration;

use callboard_tests::dns::{RecordType, ResponseCode};
use callboard_tests::http::{Connection, Reply};
use serde_json::json;

use super::world::{Caller, World};

/// Limit of the blocking queries in this file.
const WAIT: &str = "wait=20s";

/// Starts a blocking query in its own thread, and returns once the node counts it as waiting.
fn blocking_query(world: &World, token: Option<&str>, path: String) -> thread::JoinHandle<Reply> {
    let address = world.node.http.address;
    let token = token.map(str::to_owned);
    let before = world
        .node
        .metric("callboard_watch_waiters")
        .unwrap_or_default();
    let read = thread::spawn(move || {
        let headers: Vec<(&str, &str)> = token
            .iter()
            .map(|token| ("X-Consul-Token", token.as_str()))
            .collect();
        let connection = Connection::open(address).expect("the node accepts connections");
        let mut connection = connection
            .timeout(Duration::from_secs(60))
            .expect("the timeout can be set");
        connection
            .request_with(&headers, "GET", &path, b"")
            .expect("the blocking query ends")
    });
    world.node.until_waiters(before as u32 + 1);
    read
}

#[test]
fn a_blocking_query_woken_by_a_hidden_key_does_not_show_it() {
    let world = World::with_rows();
    let token = world.secret(Caller::Reader);
    let first = world.ask(token, "GET", "/v1/kv/?recurse", "");
    assert!(first.text().contains("a/1") && !first.text().contains("b/"));
    let read = blocking_query(
        &world,
        token,
        format!("/v1/kv/?recurse&index={}&{WAIT}", first.index()),
    );
    world.root("PUT", "/v1/kv/b/2", "hidden");
    let woken = read.join().expect("the thread does not panic");
    assert!(woken.index() > first.index());
    assert!(
        woken.text().contains("a/1") && !woken.text().contains("b/"),
        "{}",
        woken.text()
    );
    assert_eq!(
        woken.header("X-Consul-Results-Filtered-By-ACLs"),
        Some("true")
    );
}

#[test]
fn a_blocking_query_for_a_hidden_key_is_refused_at_once() {
    let world = World::with_rows();
    let index = world.root("GET", "/v1/kv/b/1", "").index();
    let refused = world.ask(
        world.secret(Caller::Reader),
        "GET",
        &format!("/v1/kv/b/1?index={index}&{WAIT}"),
        "",
    );
    assert_eq!(refused.status, 403);
    let wrong = world.ask(
        world.secret(Caller::UnknownToken),
        "GET",
        &format!("/v1/catalog/nodes?index=999999&{WAIT}"),
        "",
    );
    assert_eq!(
        (wrong.status, wrong.text().as_str()),
        (403, "ACL not found")
    );
}

#[test]
fn a_blocking_query_ends_with_403_if_its_token_was_deleted() {
    let world = World::with_rows();
    let secret = world.token(r#"key_prefix "a/" { policy = "read" }"#);
    let accessor = world
        .ask(Some(&secret), "GET", "/v1/acl/token/self", "")
        .json()["AccessorID"]
        .clone();
    let index = world.ask(Some(&secret), "GET", "/v1/kv/a/1", "").index();
    let read = blocking_query(
        &world,
        Some(&secret),
        format!("/v1/kv/a/1?index={index}&{WAIT}"),
    );
    world.root(
        "DELETE",
        &format!("/v1/acl/token/{}", accessor.as_str().expect("an id")),
        "",
    );
    world.root("PUT", "/v1/kv/a/1", "news");
    let woken = read.join().expect("the thread does not panic");
    assert_eq!(
        (woken.status, woken.text().as_str()),
        (403, "ACL not found")
    );
}

#[test]
fn permissions_are_checked_again_when_a_blocking_query_wakes() {
    let world = World::with_rows();
    let policy = json!({
        "Name": "shrinks",
        "Rules": r#"service "web" { policy = "read" } node "n1" { policy = "read" }"#,
    });
    let id = world
        .root("PUT", "/v1/acl/policy", &policy.to_string())
        .json()["ID"]
        .clone();
    let token = world
        .root(
            "PUT",
            "/v1/acl/token",
            r#"{"Policies": [{"Name": "shrinks"}]}"#,
        )
        .json();
    let secret = token["SecretID"].as_str().expect("a secret").to_owned();
    let path = "/v1/health/service/web";
    let first = world.ask(Some(&secret), "GET", path, "");
    assert!(first.text().contains("web-2"));
    // Same query, same index: only the permissions have changed.
    let id = id.as_str().expect("an id");
    world.root(
        "PUT",
        &format!("/v1/acl/policy/{id}"),
        r#"{"Name": "shrinks", "Rules": ""}"#,
    );
    let second = world.ask(Some(&secret), "GET", path, "");
    assert_eq!(
        (second.index(), second.text().as_str()),
        (first.index(), "[]")
    );
    world.root(
        "PUT",
        "/v1/agent/service/register",
        r#"{"ID": "web-9", "Name": "web", "Port": 99}"#,
    );
    let after_first = format!("{path}?index={}&{WAIT}", first.index());
    let woken = world.ask(Some(&secret), "GET", &after_first, "");
    assert_eq!(woken.text(), "[]");

    // No row changes from here on, so only the policy can end the waits.
    let service = r#"service "web" { policy = "read" }"#;
    let both = policy["Rules"].as_str().expect("a text");
    for (rules, missing) in [
        (service, Some("node:read")),
        (both, None),
        ("", Some("service:read")),
    ] {
        let path = format!("{path}?index={}&wait=10m", woken.index());
        let read = blocking_query(&world, Some(&secret), path);
        let changed = json!({"Name": "shrinks", "Rules": rules}).to_string();
        world.root("PUT", &format!("/v1/acl/policy/{id}"), &changed);

        let reply = read.join().expect("the thread does not panic");
        assert_eq!(reply.text().contains("web-2"), missing.is_none());
        assert_eq!(reply.header("x-callboard-missing-permission"), missing);
    }
}

#[test]
fn a_cached_response_is_shared_only_between_tokens_that_may_see_the_same() {
    let world = World::with_rows();
    let path = "/v1/health/service/web";
    // The second round is served from the cache.
    for _ in 0..2 {
        assert!(world.root("GET", path, "").text().contains("web-2"));
        let hidden = world.ask(world.secret(Caller::Other), "GET", path, "");
        assert_eq!(hidden.text(), "[]");
        assert_eq!(
            hidden.header("X-Consul-Results-Filtered-By-ACLs"),
            Some("true")
        );
        let shown = world.ask(world.secret(Caller::Reader), "GET", path, "");
        assert!(shown.text().contains("web-2"));
        assert_eq!(shown.header("X-Consul-Results-Filtered-By-ACLs"), None);
    }
}

/// There are more kinds of tokens than the cache has common places, and each kind comes first once.
#[test]
fn each_token_gets_from_the_cache_what_would_be_encoded_for_it_alone() {
    let world = World::with_rows();
    let web = |policy: &str| format!(r#"service "web" {{ policy = "{policy}" }}"#);
    let nodes = |prefix: &str| format!(r#"node_prefix "{prefix}" {{ policy = "read" }}"#);
    let mut tokens = [
        web("read") + &nodes(""),
        web("read") + &nodes("n"),
        web("write") + &nodes(""),
        web("read") + &nodes("n1"),
        web("read") + &nodes("n2"),
        web("read"),
        nodes(""),
    ]
    .map(|rules| world.token(&rules));

    for port in 1..=tokens.len() {
        // Only a token that may write the service sees the password of its check.
        let definition = json!({"HTTP": "http://user:password@127.0.0.1:1/"});
        let instance = json!({
            "Node": "n2", "SkipNodeUpdate": true, "Service": {"Service": "web", "Port": port},
            "Check": {"CheckID": "c", "Name": "c", "ServiceID": "web", "Notes": port.to_string(),
                "Definition": definition},
        });
        world.root("PUT", "/v1/catalog/register", &instance.to_string());
        tokens.rotate_left(1);

        for route in ["health/service", "health/checks", "catalog/service"] {
            for token in &tokens {
                // A read with `near` is not cached, and an unknown node leaves its order alone.
                let [shared, alone] = ["", "?near=none"].map(|query| {
                    let reply =
                        world.ask(Some(token), "GET", &format!("/v1/{route}/web{query}"), "");
                    let missing = reply.header("x-callboard-missing-permission");
                    (reply.text(), missing.map(str::to_owned))
                });
                assert_eq!(shared, alone, "{route}");
            }
        }
    }
}

#[test]
fn dns_answers_hidden_names_like_unknown_ones() {
    let world = World::with_rows();
    // Critical instances have no addresses.
    for check in ["disk", "old", "web-ttl"] {
        world.root("PUT", &format!("/v1/agent/check/pass/{check}"), "");
    }
    let dns = world.node.dns();
    let ask = |name: &str, kind| dns.ask(name, kind).metadata.response_code;
    for (name, kind) in [
        ("web.service.consul", RecordType::A),
        ("web.service.consul", RecordType::SRV),
        ("n1.node.consul", RecordType::A),
        ("n2.node.consul", RecordType::A),
    ] {
        assert_eq!(ask(name, kind), ResponseCode::NXDomain, "{name}");
        assert_eq!(
            ask(name, kind),
            ask(
                &name
                    .replace("web", "nothing")
                    .replace("n1", "n9")
                    .replace("n2", "n9"),
                kind
            )
        );
    }
    let token =
        world.token(r#"service_prefix "web" { policy = "read" } node "n1" { policy = "read" }"#);
    world.root(
        "PUT",
        "/v1/agent/token/dns",
        &json!({"Token": token}).to_string(),
    );
    assert_eq!(
        ask("web.service.consul", RecordType::A),
        ResponseCode::NoError
    );
    assert_eq!(ask("n1.node.consul", RecordType::A), ResponseCode::NoError);
    assert_eq!(ask("n2.node.consul", RecordType::A), ResponseCode::NXDomain);
    assert_eq!(
        ask("db.service.consul", RecordType::A),
        ResponseCode::NXDomain
    );
    // The token may read the service, but not its node.
    assert_eq!(
        ask("web-gone.service.consul", RecordType::A),
        ResponseCode::NXDomain
    );
    world.root(
        "PUT",
        "/v1/agent/token/dns",
        &json!({"Token": "unknown"}).to_string(),
    );
    assert_eq!(
        ask("web.service.consul", RecordType::A),
        ResponseCode::NXDomain
    );
}
