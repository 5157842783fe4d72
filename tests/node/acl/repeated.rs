//! A read that a client repeats follows every change of data and of permissions.

use callboard_tests::http::Reply;
use serde_json::json;

use super::world::World;

const READS: [&str; 5] = [
    "/v1/kv/a/1",
    "/v1/health/service/web",
    "/v1/health/service/web?stale",
    "/v1/catalog/service/web",
    "/v1/catalog/services",
];

/// Reads several times, and checks that the response stays the same.
fn repeat(world: &World, token: &str, path: &str) -> Reply {
    let seen = |reply: &Reply| {
        let headers = [
            "x-consul-index",
            "x-consul-effective-consistency",
            "x-consul-results-filtered-by-acls",
        ];
        (
            reply.status,
            reply.text(),
            headers.map(|name| reply.header(name).map(str::to_owned)),
        )
    };
    let first = world.ask(Some(token), "GET", path, "");
    for _ in 0..3 {
        assert_eq!(
            seen(&world.ask(Some(token), "GET", path, "")),
            seen(&first),
            "{path}"
        );
    }
    first
}

#[test]
fn a_repeated_read_follows_data_and_permissions() {
    let world = World::with_rows();
    let rules = r#"key_prefix "" { policy = "read" } service_prefix "" { policy = "read" } node_prefix "" { policy = "read" }"#;
    let policy = world
        .root(
            "PUT",
            "/v1/acl/policy",
            &json!({"Name": "reader", "Rules": rules}).to_string(),
        )
        .json();
    let token = world
        .root(
            "PUT",
            "/v1/acl/token",
            r#"{"Policies": [{"Name": "reader"}]}"#,
        )
        .json();
    let text = |value: &serde_json::Value| value.as_str().expect("it is a text").to_owned();
    let secret = text(&token["SecretID"]);
    let stranger = world.token(r#"operator = "read""#);
    let is_hidden =
        |reply: Reply| reply.status == 403 || matches!(reply.text().trim(), "[]" | "{}");
    let before = READS.map(|path| repeat(&world, &secret, path).ok());
    assert!(
        READS
            .iter()
            .all(|path| is_hidden(repeat(&world, &stranger, path)))
    );

    world.root("PUT", "/v1/kv/a/1", "changed");
    world.root(
        "PUT",
        "/v1/agent/service/register",
        r#"{"ID": "web-3", "Name": "web", "Tags": ["new"]}"#,
    );
    for (path, before) in READS.iter().zip(before) {
        let after = repeat(&world, &secret, path).ok();
        assert!(
            after.index() > before.index() && after.text() != before.text(),
            "{path}"
        );
    }

    let narrower = json!({"Name": "reader", "Rules": r#"operator = "read""#}).to_string();
    world.root(
        "PUT",
        &format!("/v1/acl/policy/{}", text(&policy["ID"])),
        &narrower,
    );
    assert!(
        READS
            .iter()
            .all(|path| is_hidden(repeat(&world, &secret, path)))
    );
    world.root(
        "DELETE",
        &format!("/v1/acl/token/{}", text(&token["AccessorID"])),
        "",
    );
    assert!(
        READS
            .iter()
            .all(|path| repeat(&world, &secret, path).status == 403)
    );
}
