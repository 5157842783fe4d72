//! Numbered test vectors: requests with the responses that Consul's clients expect.
//!
//! Vectors that consist of one request and its response are in a table; the others have a test of
//! their own. Each test writes its section of the conformance page.

use std::thread;
use std::time::{Duration, Instant};

use callboard_tests::conformance::Section;
use callboard_tests::dns::{RData, RecordType, ResponseCode};
use callboard_tests::node::Node;
use serde_json::{Value, json};

/// The expected body of a response.
enum Body {
    Any,
    Empty,
    Text(&'static str),
    Starts(&'static str),
    Json(&'static str),
}

/// A section of the page of test vectors.
struct Part(Section);

impl Part {
    fn new(title: &str) -> Self {
        Self(Section::new(
            "vectors",
            title,
            &["Vector", "Request", "Response"],
        ))
    }

    /// Adds a vector, after its assertions have passed.
    fn add(&mut self, number: u8, request: &str, response: &str) {
        self.0.row([&number.to_string(), request, response]);
    }

    fn hold(self) {
        self.0.hold();
    }
}

use Body::{Any, Empty, Json, Starts, Text};

/// Number, method, path, body, status and expected body. They run in this order on one new node.
const TABLE: &[(u8, &str, &str, &str, u16, Body)] = &[
    (40, "GET", "/v1/agent/services", "", 200, Json("{}")),
    (2, "GET", "/v1/kv/foo", "", 404, Empty),
    (9, "GET", "/v1/kv/?keys", "", 200, Json("[]")),
    (9, "GET", "/v1/kv/x?keys", "", 404, Empty),
    (3, "PUT", "/v1/kv/foo", "bar", 200, Json("true")),
    (5, "PUT", "/v1/kv/foo", "bar", 200, Json("true")),
    (6, "PUT", "/v1/kv/foo?cas=0", "bar", 200, Json("false")),
    (
        8,
        "PUT",
        "/v1/kv/foo?cas=1&acquire=x",
        "bar",
        400,
        Starts("Conflicting flags: "),
    ),
    (10, "GET", "/v1/kv/", "", 400, Text("Missing key name")),
    (
        21,
        "PUT",
        "/v1/agent/service/register",
        r#"{"name":"web","port":80,"check":{"ttl":"10s"}}"#,
        200,
        Empty,
    ),
    (
        23,
        "GET",
        "/v1/health/service/web?passing",
        "",
        200,
        Json("[]"),
    ),
    (28, "GET", "/v1/catalog/node/nope", "", 200, Json("null")),
    (
        29,
        "GET",
        "/v1/catalog/services?dc=dc2",
        "",
        500,
        Text("No path to datacenter"),
    ),
    (
        30,
        "PUT",
        "/v1/agent/service/deregister/nope",
        "",
        404,
        Text(
            "Unknown service ID \"nope\". Ensure that the service ID is passed, not the service \
             name.",
        ),
    ),
    (
        31,
        "PUT",
        "/v1/agent/check/register",
        r#"{"name":"c","ttl":"1s","service_id":"nope"}"#,
        404,
        Text("ServiceID \"nope\" does not exist"),
    ),
    (
        32,
        "POST",
        "/v1/agent/service/register",
        "",
        405,
        Text("method POST not allowed"),
    ),
    (
        33,
        "GET",
        "/v1/nope",
        "",
        404,
        Starts("Invalid URL path: not a recognized HTTP API endpoint"),
    ),
    (
        34,
        "GET",
        "/v1/kv/foo?index=abc",
        "",
        400,
        Text("Invalid index"),
    ),
    (
        35,
        "GET",
        "/v1/catalog/nodes?stale&consistent",
        "",
        400,
        Text("Cannot specify ?stale with ?consistent, conflicting semantics."),
    ),
    (
        36,
        "GET",
        "/v1/acl/tokens",
        "",
        401,
        Text("ACL support disabled"),
    ),
    (
        37,
        "PUT",
        "/v1/txn",
        r#"[{"KV": {"Verb": "cas", "Key": "foo", "Value": "", "Index": 1}}]"#,
        409,
        Json(
            r#"{"Results": null, "Errors": [{"OpIndex": 0, "What": "failed to set key \"foo\", index is stale"}]}"#,
        ),
    ),
    (39, "PUT", "/v1/event/fire/e", "x", 200, Any),
    (
        46,
        "PUT",
        "/v1/kv/a?flags=18446744073709551615",
        "x",
        200,
        Json("true"),
    ),
    (47, "OPTIONS", "/v1/kv/x", "", 200, Any),
];

#[test]
fn single_requests_have_the_expected_response() {
    let node = Node::dev();
    let mut part = Part::new("Single requests");
    for (number, method, path, body, status, expected) in TABLE {
        let reply = node
            .http
            .request(method, path, body.as_bytes())
            .unwrap_or_else(|error| panic!("vector {number}: {method} {path}: {error}"));
        let found = format!(
            "vector {number}: {method} {path} answered {} {}",
            reply.status,
            reply.text()
        );
        assert_eq!(reply.status, *status, "{found}");
        match expected {
            Any => {}
            Empty => assert!(reply.body.is_empty(), "{found}"),
            Text(text) => assert_eq!(reply.text(), *text, "{found}"),
            Starts(text) => assert!(reply.text().starts_with(text), "{found}"),
            Json(text) => assert_eq!(
                reply.json(),
                serde_json::from_str::<Value>(text).expect("JSON"),
                "{found}"
            ),
        }
        let request = if body.is_empty() {
            format!("{method} {path}")
        } else {
            format!("{method} {path} with `{body}`")
        };
        let response = match expected {
            Any => status.to_string(),
            Empty => format!("{status}, empty"),
            Starts(text) => format!("{status}, begins with `{text}`"),
            Text(text) | Json(text) => format!("{status} `{text}`"),
        };
        part.add(*number, &request, &response);
    }
    assert_eq!(
        node.http.get("/v1/kv/a").json()[0]["Flags"],
        json!(u64::MAX),
        "vector 46: flags have 64 bits"
    );
    let events = node.http.get("/v1/event/list?name=e").ok().json();
    assert_eq!(events[0]["Payload"], json!("eA=="), "vector 39: {events}");
    let options = node
        .http
        .request("OPTIONS", "/v1/kv/x", b"")
        .expect("OPTIONS gets a response");
    assert_eq!(
        options.header("Allow"),
        Some("OPTIONS,GET,PUT,DELETE"),
        "vector 47"
    );
    let refused = node
        .http
        .request("POST", "/v1/agent/service/register", b"")
        .expect("POST gets a response");
    assert_eq!(refused.header("Allow"), Some("OPTIONS,PUT"), "vector 32");
    part.add(32, "header Allow of the response", "`OPTIONS,PUT`");
    part.add(39, "GET /v1/event/list?name=e", "Payload `eA==`");
    part.add(46, "GET /v1/kv/a", "Flags 18446744073709551615");
    part.add(
        47,
        "header Allow of the response",
        "`OPTIONS,GET,PUT,DELETE`",
    );
    part.hold();
}

/// Vectors 1, 48 and 50.
#[test]
fn a_new_node_has_a_leader_and_one_passing_check() {
    let node = Node::dev();
    let leader = node.http.get("/v1/status/leader").ok().json();
    assert!(
        leader
            .as_str()
            .is_some_and(|text| text.starts_with("127.0.0.1:")),
        "vector 1: {leader}"
    );
    let agent = node.http.get("/v1/agent/self").ok().json();
    for (key, value) in agent.as_object().expect("an object") {
        assert!(value.is_object(), "vector 48: {key} is {value}");
    }
    let checks = node.http.get("/v1/health/state/any").ok().json();
    assert_eq!(
        checks.as_array().map(Vec::len),
        Some(1),
        "vector 50: {checks}"
    );
    assert_eq!(
        (&checks[0]["CheckID"], &checks[0]["Status"]),
        (&json!("serfHealth"), &json!("passing")),
        "vector 50"
    );
    let mut part = Part::new("New node");
    part.add(1, "GET /v1/status/leader", "the address of the node");
    part.add(48, "GET /v1/agent/self", "every value is an object");
    part.add(50, "GET /v1/health/state/any", "only `serfHealth`, passing");
    part.hold();
}

/// Vectors 2, 4, 5, 7 and 38.
#[test]
fn indexes_of_a_key_change_only_with_its_value() {
    let node = Node::dev();
    assert!(node.http.get("/v1/kv/foo").index() >= 1, "vector 2");
    let _ = node.http.put("/v1/kv/foo", "bar").ok();
    let reply = node.http.get("/v1/kv/foo").ok();
    let entry = reply.json()[0].clone();
    let created = entry["CreateIndex"].as_u64().expect("a number");
    let expected = json!({
        "LockIndex": 0,
        "Key": "foo",
        "Flags": 0,
        "Value": "YmFy",
        "CreateIndex": created,
        "ModifyIndex": created,
    });
    assert_eq!(entry, expected, "vector 4");
    assert_eq!(reply.index(), created, "vector 4");
    let _ = node.http.put("/v1/kv/foo", "bar").ok();
    assert_eq!(node.http.get("/v1/kv/foo").json()[0], expected, "vector 5");
    let swapped = node
        .http
        .put(&format!("/v1/kv/foo?cas={created}"), "baz")
        .ok();
    assert_eq!(swapped.json(), json!(true), "vector 7");
    let entry = node.http.get("/v1/kv/foo").json()[0].clone();
    assert!(
        entry["ModifyIndex"].as_u64() > Some(created) && entry["CreateIndex"] == json!(created),
        "vector 7: {entry}"
    );
    assert_eq!(
        node.http.put("/v1/kv/big", vec![b'x'; 524_289]).status,
        413,
        "vector 38"
    );
    let mut part = Part::new("Keys and indexes");
    part.add(
        2,
        "GET /v1/kv/foo, key does not exist",
        "the response has an index",
    );
    part.add(
        4,
        "PUT and GET /v1/kv/foo",
        "ModifyIndex equals the index of the response; no Session",
    );
    part.add(
        5,
        "PUT /v1/kv/foo with the same value",
        "indexes do not change",
    );
    part.add(
        7,
        "PUT /v1/kv/foo?cas= with the current index",
        "`true`; ModifyIndex rises",
    );
    part.add(38, "PUT /v1/kv/big with 524289 bytes", "413");
    part.hold();
}

/// Vectors 11, 12 and 13.
#[test]
fn blocking_queries_of_a_key_wake_for_this_key_only() {
    let node = Node::dev();
    let _ = node.http.put("/v1/kv/foo", "bar").ok();
    let before = node.http.get("/v1/kv/foo").ok();
    let begun = Instant::now();
    let after = node
        .http
        .get(&format!("/v1/kv/foo?index={}&wait=50ms", before.index()))
        .ok();
    assert!(
        begun.elapsed() >= Duration::from_millis(50),
        "vector 11: the query lasts for the whole wait time"
    );
    assert_eq!(
        (after.index(), after.body),
        (before.index(), before.body),
        "vector 11"
    );

    let http = node.http;
    let missing = http.get("/v1/kv/zzz").index();
    let begun = Instant::now();
    let waiter = thread::spawn(move || http.get(&format!("/v1/kv/zzz?index={missing}&wait=2s")));
    node.until_waiters(1);
    let _ = http.put("/v1/kv/other", "1").ok();
    assert_eq!(
        waiter.join().expect("the waiter gets a response").status,
        404,
        "vector 12"
    );
    assert!(
        begun.elapsed() >= Duration::from_secs(2),
        "vector 12: another key does not wake it"
    );

    let missing = node.http.get("/v1/kv/zzz").index();
    let begun = Instant::now();
    let waiter = thread::spawn(move || http.get(&format!("/v1/kv/zzz?index={missing}&wait=20s")));
    node.until_waiters(1);
    let _ = node.http.put("/v1/kv/zzz", "1").ok();
    assert_eq!(
        waiter.join().expect("the waiter gets a response").status,
        200,
        "vector 13"
    );
    assert!(
        begun.elapsed() < Duration::from_secs(10),
        "vector 13: the write ends the query"
    );
    let mut part = Part::new("Blocking queries");
    part.add(
        11,
        "GET /v1/kv/foo?index=…&wait=50ms",
        "same body and index after 50 ms",
    );
    part.add(
        12,
        "GET /v1/kv/zzz?index=…&wait=2s, during a PUT of another key",
        "404 after 2 s",
    );
    part.add(
        13,
        "GET /v1/kv/zzz?index=…&wait=20s, during a PUT of this key",
        "200 at once",
    );
    part.hold();
}

/// Vectors 14 to 20.
#[test]
fn sessions_hold_and_release_locks() {
    let node = Node::dev();
    let http = node.http;
    let refused = http.put("/v1/session/create", r#"{"TTL":"5s"}"#);
    assert_eq!(refused.status, 500, "vector 14");
    let expected = "Invalid Session TTL '5000000000', must be between [10s=24h0m0s]";
    assert!(
        refused.text().starts_with(expected),
        "vector 14: {}",
        refused.text()
    );
    let create = || {
        http.put("/v1/session/create", "").ok().json()["ID"]
            .as_str()
            .expect("vector 15: an id")
            .to_owned()
    };
    let one = create();
    let two = create();
    assert_eq!(one.len(), 36, "vector 15");
    assert_eq!(
        http.put(&format!("/v1/kv/l?acquire={one}"), "me").json(),
        json!(true),
        "vector 16"
    );
    let entry = http.get("/v1/kv/l").ok().json()[0].clone();
    assert_eq!(
        (&entry["Session"], &entry["LockIndex"]),
        (&json!(one), &json!(1)),
        "vector 16: {entry}"
    );
    assert_eq!(
        http.put(&format!("/v1/kv/l?acquire={two}"), "me").json(),
        json!(false),
        "vector 17"
    );
    let refused = http.put("/v1/kv/l?acquire=nope", "me");
    assert!(
        refused.status == 500 && refused.text().contains("invalid session"),
        "vector 18: {}",
        refused.text()
    );
    assert_eq!(
        http.put(&format!("/v1/session/destroy/{one}"), "")
            .ok()
            .json(),
        json!(true),
        "vector 19"
    );
    assert_eq!(
        http.put(&format!("/v1/kv/l?acquire={two}"), "me").json(),
        json!(false),
        "vector 19: the lock delay"
    );
    let entry = http.get("/v1/kv/l").ok().json()[0].clone();
    assert_eq!(
        (entry.get("Session"), &entry["Value"]),
        (None, &json!("bWU=")),
        "vector 19: {entry}"
    );
    let unknown = "11111111-1111-1111-1111-111111111111";
    let refused = http.put(&format!("/v1/session/renew/{unknown}"), "");
    let expected = (404, format!("Session id '{unknown}' not found"));
    assert_eq!((refused.status, refused.text()), expected, "vector 20");
    let mut part = Part::new("Locks and sessions");
    part.add(
        14,
        "PUT /v1/session/create with a TTL of 5s",
        "500; the text names the valid range",
    );
    part.add(15, "PUT /v1/session/create", "a UUID");
    part.add(
        16,
        "PUT /v1/kv/l?acquire=one",
        "`true`; Session one, LockIndex 1",
    );
    part.add(17, "PUT /v1/kv/l?acquire=two", "`false`");
    part.add(18, "PUT /v1/kv/l?acquire=nope", "500 `invalid session`");
    part.add(
        19,
        "PUT /v1/session/destroy/one, then PUT /v1/kv/l?acquire=two",
        "`false`, because of the lock delay; the key has no Session",
    );
    part.add(
        20,
        "PUT /v1/session/renew/ with an unknown id",
        "404 `Session id … not found`",
    );
    part.hold();
}

/// Vectors 22, 24, 25, 26, 27 and 45.
#[test]
#[expect(
    clippy::too_many_lines,
    reason = "one scenario, whose steps build on each other"
)]
fn the_index_of_a_service_changes_only_with_this_service() {
    let node = Node::dev();
    let http = node.http;
    let register = json!({"name": "web", "port": 80, "check": {"ttl": "10m"}});
    http.put_json("/v1/agent/service/register", &register);
    let found = http.get("/v1/health/service/web").ok().json();
    let mut checks: Vec<(&str, &str)> = found[0]["Checks"]
        .as_array()
        .expect("a list")
        .iter()
        .map(|check| {
            (
                check["CheckID"].as_str().unwrap_or_default(),
                check["Status"].as_str().unwrap_or_default(),
            )
        })
        .collect();
    checks.sort_unstable();
    assert_eq!(
        checks,
        [("serfHealth", "passing"), ("service:web", "critical")],
        "vector 22"
    );

    let _ = http
        .put("/v1/agent/check/pass/service:web?note=ok", "")
        .ok();
    let passing = http.get("/v1/health/service/web?passing").ok().json();
    let noted = passing[0]["Checks"]
        .as_array()
        .expect("a list")
        .iter()
        .any(|check| check["Output"] == "ok");
    assert!(noted, "vector 24: {passing}");
    let index = http.get("/v1/health/service/web").index();
    let _ = http
        .put("/v1/agent/check/pass/service:web?note=ok", "")
        .ok();
    assert_eq!(
        http.get("/v1/health/service/web").index(),
        index,
        "vector 25"
    );
    http.put_json("/v1/agent/service/register", &json!({"name": "db"}));
    assert_eq!(
        http.get("/v1/health/service/web").index(),
        index,
        "vector 26"
    );

    let waiter =
        thread::spawn(move || http.get(&format!("/v1/health/service/web?index={index}&wait=20s")));
    node.until_waiters(1);
    let _ = http.put("/v1/agent/service/deregister/web", "").ok();
    let gone = waiter.join().expect("the waiter gets a response").ok();
    assert_eq!(gone.json(), json!([]), "vector 27");
    assert!(gone.index() > index, "vector 27");

    let external = json!({"Node": "e1", "Address": "1.2.3.4", "Service": {"Service": "x"}});
    assert_eq!(
        http.put_json("/v1/catalog/register", &external).json(),
        json!(true),
        "vector 45"
    );
    let before = (
        http.get("/v1/catalog/nodes").index(),
        http.get("/v1/health/service/x").index(),
    );
    assert_eq!(
        http.put_json("/v1/catalog/register", &external).json(),
        json!(true),
        "vector 45"
    );
    let after = (
        http.get("/v1/catalog/nodes").index(),
        http.get("/v1/health/service/x").index(),
    );
    assert_eq!(before, after, "vector 45: the second write changes nothing");
    let mut part = Part::new("Services and indexes");
    part.add(
        22,
        "GET /v1/health/service/web",
        "`serfHealth` passing and `service:web` critical",
    );
    part.add(
        24,
        "PUT /v1/agent/check/pass/service:web?note=ok, GET /v1/health/service/web?passing",
        "Output `ok`",
    );
    part.add(
        25,
        "the same check update again",
        "the index does not change",
    );
    part.add(
        26,
        "PUT /v1/agent/service/register of db",
        "the index of web does not change",
    );
    part.add(
        27,
        "blocking query for web while web is deregistered",
        "`[]` and a higher index",
    );
    part.add(
        45,
        "PUT /v1/catalog/register twice",
        "`true` twice; the second does not change the index",
    );
    part.hold();
}

/// Vectors 41 to 44.
#[test]
fn dns_returns_services_and_nodes() {
    let node = Node::dev();
    let http = node.http;
    let dns = node.dns();
    http.put_json(
        "/v1/agent/service/register",
        &json!({"name": "web", "port": 80, "check": {"ttl": "10m"}}),
    );
    let critical = dns.ask("web.service.consul", RecordType::SRV);
    assert_eq!(
        critical.metadata.response_code,
        ResponseCode::NXDomain,
        "vector 42"
    );
    assert!(
        critical
            .authorities
            .iter()
            .any(|record| record.record_type() == RecordType::SOA),
        "vector 42"
    );

    let _ = http.put("/v1/agent/check/pass/service:web", "").ok();
    for answer in [
        dns.ask("web.service.consul", RecordType::SRV),
        dns.ask_tcp("web.service.consul", RecordType::SRV),
    ] {
        let RData::SRV(service) = &answer.answers.first().expect("vector 41: one answer").data
        else {
            panic!("vector 41: {answer:?}");
        };
        let found = (
            service.priority,
            service.weight,
            service.port,
            service.target.to_utf8(),
        );
        assert_eq!(
            found,
            (1, 1, 80, "n1.node.dc1.consul.".to_owned()),
            "vector 41"
        );
        let address = answer
            .additionals
            .iter()
            .any(|record| record.record_type() == RecordType::A);
        assert!(address, "vector 41: {answer:?}");
    }

    let mail = dns.ask("n1.node.consul", RecordType::MX);
    assert_eq!(
        mail.metadata.response_code,
        ResponseCode::NoError,
        "vector 43"
    );
    assert!(mail.answers.is_empty(), "vector 43");
    assert!(
        mail.authorities
            .iter()
            .any(|record| record.record_type() == RecordType::SOA),
        "vector 43"
    );
    let loopback = dns.addresses("7f000001.addr.dc1.consul");
    assert_eq!(
        loopback,
        [std::net::IpAddr::from([127, 0, 0, 1])],
        "vector 44"
    );
    let mut part = Part::new("DNS");
    part.add(
        41,
        "web.service.consul SRV, over UDP and TCP",
        "`1 1 80 n1.node.dc1.consul.`, with an address record",
    );
    part.add(
        42,
        "web.service.consul SRV, check critical",
        "NXDOMAIN with SOA",
    );
    part.add(43, "n1.node.consul MX", "NOERROR without answers, with SOA");
    part.add(44, "7f000001.addr.dc1.consul A", "127.0.0.1");
    part.hold();
}

/// Vector 49.
#[test]
fn a_check_with_a_short_interval_is_accepted() {
    let node = Node::dev_with(&["-enable-script-checks"]);
    let check = json!({"name": "s", "args": ["sh", "-c", "/bin/true"], "interval": 10});
    let reply = node.http.put_json("/v1/agent/check/register", &check);
    assert!(reply.body.is_empty(), "vector 49");
    let mut part = Part::new("Checks");
    part.add(
        49,
        "PUT /v1/agent/check/register with an interval of 10 nanoseconds",
        "200, empty",
    );
    part.hold();
}
