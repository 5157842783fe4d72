//! The request patterns of consul-template and Fabio. Both react to every response: an
//! unchanged index is ignored, an index that changes without a reason causes a full rebuild, and
//! one that changes continuously causes a busy loop. The tests count the responses.
#![allow(clippy::print_stdout, reason = "the suite prints figures")]

use std::sync::mpsc::{Receiver, channel};
use std::thread::JoinHandle;
use std::time::Duration;

use callboard_tests::http::{Http, Reply};
use callboard_tests::node::Node;
use callboard_tests::wait;
use serde_json::{Value, json};

use crate::page::Client;

const STATE_MAX: Duration = Duration::from_secs(20);

/// A reader like consul-template: it ignores an unchanged index, starts again at a lower one, and
/// treats a 404 as a value.
struct Watcher {
    told: Receiver<Reply>,
    thread: JoinHandle<u64>,
}

impl Watcher {
    /// Watches `path` until a response contains the word `end`.
    fn start(http: Http, path: &'static str, wait: &'static str) -> Self {
        let (tell, told) = channel();
        let thread = std::thread::spawn(move || {
            let mut index = 0;
            let mut answers = 0;
            loop {
                let sign = if path.contains('?') { '&' } else { '?' };
                let reply = http.get(&format!("{path}{sign}stale=&index={index}{wait}"));
                answers += 1;
                assert!(
                    reply.status == 200 || reply.status == 404,
                    "{}",
                    reply.text()
                );
                let contact = reply
                    .header("X-Consul-LastContact")
                    .and_then(|value| value.parse::<u64>().ok());
                assert!(
                    contact.is_some(),
                    "every response contains the last contact"
                );
                assert_eq!(reply.header("X-Consul-KnownLeader"), Some("true"));
                let new = reply.index();
                if new == index {
                    continue;
                }
                index = if new < index { 0 } else { new };
                // As a name, or as the base64 value of a key.
                let over = ["\"end\"", "\"ZW5k\""]
                    .iter()
                    .any(|word| reply.text().contains(word));
                tell.send(reply).expect("the test reads until the end");
                if over {
                    return answers;
                }
            }
        });
        Self { told, thread }
    }

    fn next(&self, what: &str) -> Reply {
        self.told
            .recv_timeout(STATE_MAX)
            .unwrap_or_else(|error| panic!("{what}: {error}"))
    }

    /// Waits for the end and returns the number of responses.
    fn answers(self) -> u64 {
        self.thread
            .join()
            .expect("the watcher ends without a panic")
    }
}

#[test]
fn a_template_is_rendered_once_per_change() {
    let node = Node::dev();
    let http = node.http;
    let register = |tags: &Value| {
        let check = json!({"TTL": "10m", "Status": "passing"});
        http.put_json(
            "/v1/agent/service/register",
            &json!({"Name": "web", "Port": 80, "Tags": tags, "Check": check}),
        );
    };
    let put = |key: &str, value: &str| drop(http.put(&format!("/v1/kv/{key}"), value).ok());
    let instances = Watcher::start(http, "/v1/health/service/web?passing=1", "&wait=60000ms");
    let absent = Watcher::start(http, "/v1/kv/config/colour", "&wait=60000ms");
    let tree = Watcher::start(http, "/v1/kv/config/?recurse=", "&wait=60000ms");
    let services = Watcher::start(http, "/v1/catalog/services", "&wait=60000ms");
    assert_eq!(instances.next("the first response").json(), json!([]));
    assert_eq!(absent.next("an absent key is a value").status, 404);
    assert_eq!(tree.next("an absent key is a value").status, 404);
    assert!(
        services
            .next("the first response")
            .text()
            .contains("consul")
    );

    register(&json!(["v1"]));
    assert!(instances.next("the registration").text().contains("\"v1\""));
    assert!(services.next("the registration").text().contains("web"));
    // Writes without a change, and changes of other keys and services.
    register(&json!(["v1"]));
    let _ = http.put("/v1/agent/check/pass/service:web", "").ok();
    http.put_json(
        "/v1/agent/service/register",
        &json!({"Name": "other", "Port": 81}),
    );
    assert!(services.next("the other service").text().contains("other"));
    put("config/colour", "red");
    assert!(absent.next("the key").text().contains("cmVk"));
    assert!(tree.next("the key").text().contains("cmVk"));
    put("config/colour", "red");
    put("elsewhere", "1");
    // The last change of each.
    put("config/colour", "end");
    register(&json!(["end"]));
    assert!(
        instances
            .next("the change of tags")
            .text()
            .contains("\"end\"")
    );
    let answers = [
        instances.answers(),
        services.answers(),
        absent.answers(),
        tree.answers(),
    ];
    assert_eq!(answers, [3, 4, 3, 3], "one response per change");
    println!(
        "figure: four blocking queries of a template returned {answers:?} times, once per change"
    );
    let mut client = Client::new("consul-template, simulated requests");
    client.did("four blocking queries return once per change");
    client.hold();
}

/// Fabio registers itself with a TTL check and an HTTP check, and verifies its registration.
fn register_fabio(http: Http) {
    let page = format!("http://{}/v1/status/leader", http.address);
    let own = json!({
        "ID": "fabio-1",
        "Name": "fabio",
        "Port": 9998,
        "Address": "127.0.0.1",
        "Tags": [],
        "Checks": [
            {"CheckID": "fabio-1-ttl", "TTL": "2m", "DeregisterCriticalServiceAfter": "1m"},
            {
                "HTTP": page,
                "Interval": "1s",
                "Timeout": "3s",
                "DeregisterCriticalServiceAfter": "1m",
            },
        ],
    });
    http.put_json("/v1/agent/service/register", &own);
    http.put_json(
        "/v1/agent/check/update/fabio-1-ttl",
        &json!({"Status": "passing"}),
    );

    wait::until_true("the checks of Fabio to pass", STATE_MAX, || {
        let checks = http.get("/v1/health/checks/fabio").ok().json();
        checks.as_array().is_some_and(|checks| {
            checks.len() == 2 && checks.iter().all(|check| check["Status"] == "passing")
        })
    });
    assert!(http.get("/v1/agent/services").ok().json()["fabio-1"].is_object());
}

#[test]
fn fabio_rebuilds_once_per_change() {
    let node = Node::dev();
    let http = node.http;
    let myself = http.get("/v1/agent/self").ok().json();
    assert!(myself["Config"]["Datacenter"].is_string() && myself["Config"]["NodeName"].is_string());
    register_fabio(http);

    // Fabio sends no `wait` parameter, and every response rebuilds its whole table.
    let states = Watcher::start(http, "/v1/health/state/any", "");
    let first = states.next("the first response").json();
    let serf = first.as_array().and_then(|checks| {
        checks
            .iter()
            .find(|check| check["CheckID"] == "serfHealth")
            .cloned()
    });
    let serf = serf.expect("the list contains the node's check");
    assert!(
        ["ServiceTags", "ServiceID", "ServiceName", "Node"]
            .iter()
            .all(|field| serf.get(field).is_some()),
        "{serf}"
    );
    let web = json!({
        "ID": "web-1",
        "Name": "web",
        "Port": 80,
        "Tags": ["urlprefix-/web"],
        "Check": {"TTL": "10m"},
    });
    http.put_json("/v1/agent/service/register", &web);
    let check = |answer: &Value, id: &str| -> Option<Value> {
        answer
            .as_array()?
            .iter()
            .find(|check| check["CheckID"] == id)
            .cloned()
    };
    let told = states.next("the registration").json();
    let seen = check(&told, "service:web-1").expect("the list contains the check");
    assert_eq!(
        (seen["ServiceTags"][0].as_str(), seen["Status"].as_str()),
        (Some("urlprefix-/web"), Some("critical"))
    );
    // Heartbeats with the same status, and writes of keys, are no change.
    for _ in 0..20 {
        http.put_json(
            "/v1/agent/check/update/fabio-1-ttl",
            &json!({"Status": "passing"}),
        );
        let _ = http.put("/v1/kv/fabio/other", "x").ok();
    }
    let _ = http.put("/v1/agent/check/pass/service:web-1", "").ok();
    let told = states.next("the status").json();
    assert_eq!(
        check(&told, "service:web-1").expect("the list contains the check")["Status"],
        "passing"
    );
    let rows = http.get("/v1/catalog/service/web").ok().json();
    assert_eq!(
        (
            rows[0]["ServicePort"].as_u64(),
            rows[0]["ServiceTags"][0].as_str()
        ),
        (Some(80), Some("urlprefix-/web"))
    );
    let _ = http
        .put(
            "/v1/agent/service/maintenance/web-1?enable=true&reason=end",
            "",
        )
        .ok();
    let told = states.next("the maintenance").json();
    let closed = check(&told, "_service_maintenance:web-1").expect("maintenance mode adds a check");
    assert_eq!(
        (closed["Status"].as_str(), closed["Notes"].as_str()),
        (Some("critical"), Some("end"))
    );
    assert_eq!(states.answers(), 4, "one response for each of four states");
    println!(
        "figure: Fabio's query for all checks returned 4 times for 4 states, despite 20 \
         heartbeats and 20 writes of keys"
    );
    let mut client = Client::new("Fabio, simulated requests");
    client.did("registers itself and sends heartbeats");
    client.did("a blocking query for all checks returns once per change of a check");
    client.hold();
}
