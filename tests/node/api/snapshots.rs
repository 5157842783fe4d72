//! Snapshots over the API: a restore replaces all data and ends all blocking queries; a damaged
//! file changes nothing.

use std::thread;
use std::time::Duration;

use callboard_tests::http::Http;
use callboard_tests::node::{MANAGEMENT, Node};
use callboard_tests::wait;
use serde_json::json;

fn value(http: &Http, key: &str) -> Option<String> {
    let reply = http.get(&format!("/v1/kv/{key}?raw"));
    (reply.status == 200).then(|| reply.text())
}

#[test]
fn a_restore_replaces_the_data_and_ends_all_blocking_queries() {
    let node = Node::dev();
    let http = node.http;
    let _ = http.put("/v1/kv/a", "then").ok();
    let _ = http
        .put_json("/v1/session/create", &json!({"Name": "kept"}))
        .ok();
    let saved = http.get("/v1/snapshot").ok();
    assert_eq!(saved.header("content-type"), Some("application/x-gzip"));
    assert_eq!(saved.body[..2], [0x1f, 0x8b]);
    for n in 0..20 {
        let _ = http.put(&format!("/v1/kv/later/{n}"), "x").ok();
    }
    let now = http.put("/v1/kv/a", "now");
    assert_eq!(now.status, 200);
    let key = http.get("/v1/kv/a").index();
    let nodes = http.get("/v1/catalog/nodes").index();
    let (woken, listed) = thread::scope(|scope| {
        let key = scope.spawn(move || http.get(&format!("/v1/kv/a?index={key}&wait=25s")));
        let nodes =
            scope.spawn(move || http.get(&format!("/v1/catalog/nodes?index={nodes}&wait=25s")));
        node.until_waiters(2);
        let mut damaged = saved.body.clone();
        let middle = damaged.len() / 2;
        // More than one byte: a single one may only change from which run of zeros the padding is
        // copied.
        damaged[middle..][..32]
            .iter_mut()
            .for_each(|byte| *byte ^= 0x55);
        for broken in [&damaged[..], &saved.body[..middle], b"junk"] {
            let refused = http
                .request("PUT", "/v1/snapshot", broken)
                .expect("the node responds");
            assert_eq!(refused.status, 500, "{}", refused.text());
            assert_eq!(
                value(&http, "a").as_deref(),
                Some("now"),
                "a damaged snapshot changes nothing"
            );
        }
        let restored = http
            .request("PUT", "/v1/snapshot", &saved.body)
            .expect("the node responds");
        assert_eq!((restored.status, restored.text().as_str()), (200, ""));
        assert_eq!(value(&http, "a").as_deref(), Some("then"));
        assert_eq!(value(&http, "later/0"), None);
        (
            key.join().expect("the thread does not panic"),
            nodes.join().expect("the thread does not panic"),
        )
    });
    assert!(
        woken.index() > key,
        "indexes only rise: {} after {key}",
        woken.index()
    );
    assert_eq!(woken.json()[0]["Value"], "dGhlbg==");
    assert_eq!(listed.status, 200);
    assert_eq!(http.get("/v1/session/list").ok().json()[0]["Name"], "kept");
    // Another node can restore the same file.
    let _ = http.put("/v1/kv/a", "after").ok();
    assert!(http.get("/v1/kv/a").index() > woken.index());
    let other = Node::dev();
    let _ = other
        .http
        .request("PUT", "/v1/snapshot", &saved.body)
        .expect("the node responds")
        .ok();
    assert_eq!(value(&other.http, "a").as_deref(), Some("then"));
}

/// The first scheduled snapshot of a cluster can be such a one too.
#[test]
fn after_the_restore_of_a_snapshot_without_tokens_the_initial_token_is_valid() {
    // With another id in its row, the node would repeat all its first writes anyway.
    const SAME_ID: &str = "-node-id=11111111-2222-3333-4444-555555555555";
    let open = Node::dev_with(&[SAME_ID]);
    let _ = open.http.put("/v1/kv/a", "then").ok();
    let saved = open.http.get("/v1/snapshot").ok();

    let tokens = format!(r#"tokens {{ initial_management = "{MANAGEMENT}" }}"#);
    let acl = format!(r#"-hcl=acl {{ enabled = true default_policy = "deny" {tokens} }}"#);
    let guarded = Node::dev_with(&[SAME_ID, &acl]);
    let admin = guarded.http.with_token(MANAGEMENT);
    let _ = admin.put("/v1/snapshot", &saved.body).ok();

    let restored = wait::until("a valid token", Duration::from_secs(30), || {
        value(&admin, "a")
    });
    assert_eq!(restored, "then");
    assert_eq!(guarded.http.get("/v1/kv/a").status, 403);
}
