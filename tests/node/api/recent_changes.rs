//! The log of recent changes, and the topics that changed, as lines that do not end and as
//! responses.

use std::time::Instant;

use callboard_tests::change_stream::{ChangeStream, IdentityOf};
use callboard_tests::http::Http;
use callboard_tests::node::{MANAGEMENT, Node, START_LIMIT};
use callboard_tests::wait;
use serde_json::{Value, json};

const ID: IdentityOf = |row| vec![row["Time"].as_str().expect("a row has a time")];

/// Waits until the log records changes: after a start, the server first catches up with earlier
/// ones.
fn until_recording(http: Http, token: Option<&str>) {
    let send = |method: &str, path: &str| {
        http.request_as(token, method, path, b"")
            .unwrap_or_else(|error| panic!("{method} {path}: {error}"))
            .ok()
            .json()
    };
    wait::until_true("a recorded change", START_LIMIT, || {
        send("PUT", &format!("/v1/kv/a/begin/{}", fastrand::u64(..)));
        send("GET", "/v1/changes?kind=key") != json!([])
    });
}

fn register(http: Http, status: &str, output: &str) {
    let check = json!({
        "CheckID": "web:http",
        "Name": "HTTP",
        "ServiceID": "web-1",
        "Status": status,
        "Output": output,
    });
    let service = json!({"ID": "web-1", "Service": "web", "Port": 80});
    http.put_json(
        "/v1/catalog/register",
        &json!({"Node": "h1", "Address": "10.0.0.1", "Service": service, "Check": check}),
    );
}

/// Reads lines until one fulfills a condition.
fn line(stream: &mut ChangeStream, what: &str, mut is_due: impl FnMut(&Value) -> bool) -> Value {
    for _ in 0..40 {
        let line = stream.next_line().expect("a line");
        if is_due(&line) {
            return line;
        }
    }
    panic!("no line {what}");
}

fn actions(rows: &Value) -> Vec<String> {
    let text = |row: &Value, field: &str| row[field].as_str().unwrap_or_default().to_owned();
    let rows = rows.as_array().expect("a list").iter();
    rows.map(|row| format!("{} {}", text(row, "Kind"), text(row, "Action")))
        .collect()
}

#[test]
fn a_service_its_checks_and_its_end_are_in_the_log() {
    let node = Node::dev();
    until_recording(node.http, None);
    let mut stream = ChangeStream::open(node.http, "/v1/changes?node=h1", None, ID);
    assert_eq!(stream.next_line().expect("a line")["All"], json!([]));
    // Each line has the changes of one comparison, so that a later one does not hide an earlier
    // one.
    let mut next = |status: &str, output: &str| {
        register(node.http, status, output);
        line(&mut stream, "with rows", |line| line["Set"].is_array())
    };
    let first = next("passing", "");
    assert_eq!(
        actions(&first["Set"]),
        ["node registered", "instance registered", "check passing"]
    );
    next("critical", "<b>no</b> route");
    next("passing", "fine");
    let history = node.http.get("/v1/changes?node=H1&check=web:http").ok();
    let rows = history.json();
    assert_eq!(
        actions(&rows),
        ["check passing", "check critical", "check passing"]
    );
    assert_eq!(
        (&rows[1]["Before"], &rows[1]["Output"]),
        (&json!("passing"), &json!("<b>no</b> route"))
    );
    // A later row ends a wait.
    let path = format!(
        "/v1/changes?node=h1&kind=instance&kind=node&limit=1&wait=20s&index={}",
        history.index()
    );
    let answer = std::thread::scope(|scope| {
        let waits = scope.spawn(|| node.http.get(&path).ok().json());
        node.http
            .put_json("/v1/catalog/deregister", &json!({"Node": "h1"}));
        waits.join().expect("the response")
    });
    assert_eq!(actions(&answer).len(), 1);
    let refused = node.http.get("/v1/changes?kind=odd");
    assert_eq!(refused.status, 400);
    assert!(
        refused.text().contains("service, instance, node"),
        "{}",
        refused.text()
    );
}

#[test]
fn topics_name_what_to_read_again() {
    let node = Node::dev();
    until_recording(node.http, None);
    let none: IdentityOf = |_| Vec::new();
    let mut stream = ChangeStream::open(node.http, "/v1/changes/topics", None, none);
    let first = stream.next_line().expect("a line");
    assert_eq!(
        (first.get("Topics"), &first["KnownLeader"]),
        (None, &json!(true))
    );
    let before = stream.index;
    register(node.http, "passing", "");
    drop(node.http.put("/v1/kv/app/a", "1").ok());
    let mut topics = Vec::new();
    line(&mut stream, "with the key", |line| {
        topics.extend(line["Topics"].as_array().into_iter().flatten().cloned());
        topics.contains(&json!(["kv", "app/a"]))
    });
    for due in [
        json!(["service", "web"]),
        json!(["node", "h1"]),
        json!(["changes"]),
    ] {
        assert!(topics.contains(&due), "{due} is in {topics:?}");
    }
    // The lines of a second without changes.
    let begun = Instant::now();
    line(&mut stream, "without topics", |line| {
        line.get("Topics").is_none()
    });
    assert!(begun.elapsed().as_secs() < 10);
    // After an interruption, and where there are no streams.
    let missed = node
        .http
        .get(&format!("/v1/changes/topics?index={before}"))
        .ok();
    assert!(
        missed.json()["Topics"]
            .as_array()
            .expect("topics")
            .contains(&json!(["kv", "app/a"])),
        "{}",
        missed.text()
    );
    let path = format!("/v1/changes/topics?wait=20s&index={}", missed.index());
    let answer = std::thread::scope(|scope| {
        let waits = scope.spawn(|| node.http.get(&path).ok().json());
        node.until_waiters(2);
        drop(node.http.put("/v1/kv/app/b", "1").ok());
        waits.join().expect("the response")
    });
    assert_eq!(answer["Topics"], json!([["kv", "app/b"], ["changes"]]));
}

#[test]
fn a_token_learns_only_of_what_it_may_read() {
    let folder = tempfile::tempdir().expect("creating a directory succeeds");
    let node = Node::guarded(folder.path(), json!({"default_policy": "deny"}));
    until_recording(node.http, Some(MANAGEMENT));
    let write = |path: &str, body: Value| {
        let reply =
            node.http
                .request_as(Some(MANAGEMENT), "PUT", path, body.to_string().as_bytes());
        reply.expect("the request succeeds").ok().json()
    };
    write(
        "/v1/acl/policy",
        json!({"Name": "reader", "Rules": "key_prefix \"a/\" { policy = \"read\" }"}),
    );
    let token = write("/v1/acl/token", json!({"Policies": [{"Name": "reader"}]}));
    let secret = token["SecretID"].as_str().expect("a secret");
    let mut stream = ChangeStream::open(node.http, "/v1/changes/topics", Some(secret), |_| {
        Vec::new()
    });
    stream.next_line().expect("a line");
    for key in ["b/secret", "a/open"] {
        write(&format!("/v1/kv/{key}"), json!(1));
    }
    let mut seen = String::new();
    line(&mut stream, "with the readable key", |line| {
        seen.push_str(&line.to_string());
        seen.contains("a/open")
    });
    assert!(!seen.contains("secret"), "{seen}");
    let log = node
        .http
        .request_as(Some(secret), "GET", "/v1/changes", b"")
        .expect("a response")
        .ok();
    let keys: Vec<_> = log
        .json()
        .as_array()
        .expect("a list")
        .iter()
        .map(|row| row["Key"].clone())
        .collect();
    assert!(
        keys.contains(&json!("a/open")) && !keys.contains(&json!("b/secret")),
        "{keys:?}"
    );
    assert_eq!(
        log.header("X-Consul-Results-Filtered-By-ACLs"),
        Some("true")
    );
}
