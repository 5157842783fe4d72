//! Locks and sessions: one holder at a time, release with the session, the lock delay, and
//! restarts.

use std::sync::atomic::{AtomicU32, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use callboard_tests::http::Http;
use callboard_tests::node::Node;
use callboard_tests::wait;
use serde_json::{Value, json};

fn session(http: &Http, fields: Value) -> String {
    let made = http.put_json("/v1/session/create", &fields).ok().json();
    made["ID"].as_str().expect("an id").to_owned()
}

fn acquire(http: &Http, key: &str, session: &str) -> bool {
    http.put(&format!("/v1/kv/{key}?acquire={session}"), session)
        .ok()
        .json()
        == json!(true)
}

fn holder(http: &Http, key: &str) -> Option<String> {
    http.get(&format!("/v1/kv/{key}")).ok().json()[0]["Session"]
        .as_str()
        .map(str::to_owned)
}

fn exists(http: &Http, session: &str) -> bool {
    http.get(&format!("/v1/session/info/{session}")).ok().json() != json!([])
}

/// A node that accepts sessions with a TTL of one second.
fn node_with_short_ttl() -> (Node, tempfile::TempDir) {
    let folder = tempfile::tempdir().expect("a temporary directory can be made");
    let file = folder.path().join("short.json");
    std::fs::write(&file, r#"{"session_ttl_min": "1s"}"#).expect("the file can be written");
    let file = file.to_str().expect("the path is UTF-8").to_owned();
    (Node::dev_with(&["-config-file", &file]), folder)
}

#[test]
fn a_lock_has_one_holder_at_a_time() {
    const CONTENDERS: u32 = 8;
    let node = Node::dev();
    let http = node.http;
    let holders = AtomicU32::new(0);
    let acquired = AtomicU32::new(0);
    thread::scope(|scope| {
        for _ in 0..CONTENDERS {
            scope.spawn(|| {
                let session = session(&http, json!({"LockDelay": "0s", "NodeChecks": []}));
                for _ in 0..20 {
                    if !acquire(&http, "race", &session) {
                        continue;
                    }
                    assert_eq!(
                        holders.fetch_add(1, Ordering::SeqCst),
                        0,
                        "two hold the lock"
                    );
                    acquired.fetch_add(1, Ordering::SeqCst);
                    holders.fetch_sub(1, Ordering::SeqCst);
                    assert_eq!(
                        http.put(&format!("/v1/kv/race?release={session}"), "")
                            .json(),
                        json!(true)
                    );
                }
            });
        }
    });
    let acquired = acquired.into_inner();
    assert!(acquired > 0);
    assert_eq!(
        http.get("/v1/kv/race").json()[0]["LockIndex"],
        json!(acquired),
        "LockIndex counts every acquisition"
    );
}

/// Renewing changes no index. Without renewal, the session ends after its TTL, releases its locks,
/// and ends the blocking queries for them.
#[test]
fn a_session_exists_as_long_as_it_is_renewed() {
    let (node, _folder) = node_with_short_ttl();
    let http = node.http;
    let kept = session(&http, json!({"TTL": "1s", "NodeChecks": []}));
    let begun = Instant::now();
    let lost = session(
        &http,
        json!({"TTL": "1s", "NodeChecks": [], "Behavior": "delete"}),
    );
    assert!(acquire(&http, "kept", &kept) && acquire(&http, "lost", &lost));
    let index = http.get("/v1/kv/lost").index();
    let waiter = thread::spawn(move || http.get(&format!("/v1/kv/lost?index={index}&wait=60s")));
    let sessions = http.get("/v1/session/list").index();
    while exists(&http, &lost) {
        assert!(
            begun.elapsed() < Duration::from_secs(20),
            "a session without renewal expires"
        );
        assert_eq!(
            http.put(&format!("/v1/session/renew/{kept}"), "")
                .ok()
                .json()[0]["ID"],
            json!(kept)
        );
        if exists(&http, &lost) {
            assert_eq!(http.get("/v1/session/info/none").json(), json!([]));
        }
    }
    assert!(
        begun.elapsed() >= Duration::from_secs(1),
        "the session does not expire before its TTL"
    );
    assert!(http.get("/v1/session/list").index() > sessions);
    assert_eq!(
        waiter.join().expect("the query gets a response").status,
        404,
        "the key is deleted with its session"
    );
    assert_eq!(
        http.put(&format!("/v1/session/renew/{lost}"), "").status,
        404
    );
    assert_eq!(
        holder(&http, "kept"),
        Some(kept),
        "the renewed session keeps its lock"
    );
}

/// A critical check ends the session that depends on it; then the lock cannot be acquired until the
/// delay has passed.
#[test]
fn a_lost_lock_is_free_after_the_lock_delay() {
    let node = Node::dev();
    let http = node.http;
    http.put_json(
        "/v1/agent/service/register",
        &json!({"Name": "web", "Check": {"TTL": "10m", "Status": "passing"}}),
    );
    let fields = json!({
        "LockDelay": "1500ms",
        "ServiceChecks": [{"ID": "service:web"}],
        "NodeChecks": ["serfHealth"],
    });
    let first = session(&http, fields);
    let second = session(&http, json!({}));
    assert!(acquire(&http, "held", &first));
    let begun = Instant::now();
    let _ = http.put("/v1/agent/check/fail/service:web", "").ok();
    assert!(!exists(&http, &first) && holder(&http, "held").is_none());
    wait::until_true("the lock", Duration::from_secs(20), || {
        acquire(&http, "held", &second)
    });
    assert!(
        begun.elapsed() >= Duration::from_millis(1500),
        "{:?}",
        begun.elapsed()
    );
    // A released lock is free at once.
    let third = session(&http, json!({}));
    assert_eq!(
        http.put(&format!("/v1/kv/held?release={second}"), "")
            .json(),
        json!(true)
    );
    assert!(acquire(&http, "held", &third));
}

#[test]
fn a_session_keeps_its_lock_over_a_crash_of_the_node() {
    let folder = tempfile::tempdir().expect("a temporary directory can be made");
    let node = Node::durable(folder.path());
    let mine = session(&node.http, json!({"TTL": "60s", "NodeChecks": []}));
    assert!(acquire(&node.http, "lock", &mine));
    let node = node.killed_and_started();
    assert_eq!(holder(&node.http, "lock"), Some(mine.clone()));
    let other = session(&node.http, json!({}));
    assert!(!acquire(&node.http, "lock", &other));
    assert_eq!(
        node.http
            .put(&format!("/v1/session/renew/{mine}"), "")
            .status,
        200
    );
    assert_eq!(
        node.http
            .put(&format!("/v1/kv/lock?release={mine}"), "")
            .json(),
        json!(true)
    );
}
