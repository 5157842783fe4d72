//! Requests with a misspelt field or for another datacenter, on every route of the API description.

use callboard_tests::description;
use callboard_tests::http::{Http, Reply};
use callboard_tests::member::{LONG, Member, bootstrapped, text, wait_for_leader};
use callboard_tests::node::{MANAGEMENT, Node};
use callboard_tests::wait;
use serde_json::{Value, json};

const IGNORED: &str = "X-Callboard-Ignored";
const ID: &str = "00000000-0000-4000-8000-0000000000aa";

/// A node with access control, a key, and an external node with two services.
fn world() -> (Node, Http) {
    let node = Node::dev_with(&[
        "-hcl",
        &format!("acl {{ enabled = true tokens {{ initial_management = \"{MANAGEMENT}\" }} }}"),
    ]);
    let http = node.http.with_token(MANAGEMENT);
    fill(&http);
    (node, http)
}

fn fill(http: &Http) {
    let _ = http.put("/v1/kv/kept", "x").ok();
    for name in ["mail", "web"] {
        let check = json!({"CheckID": name, "Name": name, "ServiceID": name});
        let row = json!({
            "Node": "outside",
            "Address": "192.0.2.1",
            "Service": {"Service": name},
            "Check": check,
        });
        http.put_json("/v1/catalog/register", &row);
    }
}

fn data(http: &Http) -> [Value; 3] {
    [
        "/v1/kv/?recurse",
        "/v1/catalog/node/outside",
        "/v1/health/node/outside",
    ]
    .map(|path| http.get(path).ok().json())
}

fn send(http: &Http, method: &str, path: &str, body: &Value) -> Reply {
    let body = if body.is_null() {
        String::new()
    } else {
        body.to_string()
    };
    http.request(method, path, body.as_bytes())
        .unwrap_or_else(|error| panic!("{method} {path}: {error}"))
}

/// Every operation: its method, its path with an argument, and its description. The one that stops
/// the node is last.
fn operations(http: &Http) -> Vec<(String, String, Value)> {
    let mut all = Vec::new();
    for (path, operations) in description::paths(http, Some(MANAGEMENT)) {
        let path = match path.split_once('{') {
            Some((start @ "/v1/acl/templated-policy/preview/", _)) => format!("{start}builtin/dns"),
            Some((start @ "/v1/agent/token/", _)) => format!("{start}default"),
            Some((start @ "/v1/agent/join/", _)) => format!("{start}127.0.0.1:0"),
            Some((start, _)) => format!("{start}{ID}"),
            None if path.ends_with("/intentions/exact") => format!("{path}?source=a&destination=b"),
            None => path,
        };
        for (method, operation) in operations.as_object().expect("a path has operations") {
            all.push((method.to_uppercase(), path.clone(), operation.clone()));
        }
    }
    all.sort_by_key(|(_, path, _)| path == "/v1/agent/leave");
    all
}

#[test]
fn every_write_refuses_or_names_a_misspelt_field() {
    let (_node, http) = world();
    let query = text(
        &send(
            &http,
            "POST",
            "/v1/query",
            &json!({"Service": {"Service": "web"}}),
        )
        .ok()
        .json()["ID"],
    );
    let before = data(&http);
    let mut wrong = Vec::new();
    let mut free = Vec::new();
    for (method, path, operation) in operations(&http)
        .into_iter()
        .filter(|(method, ..)| method != "GET")
    {
        assert_eq!(data(&http), before, "before {method} {path}");
        let content = &operation["requestBody"]["content"];
        // The bodies of the bridge are JSON, although they have no schema.
        let is_of_bridge = path.starts_with("/v1/operator/bridge/");
        if content.is_object() && content["application/json"].is_null() && !is_of_bridge {
            free.push(path.replace(ID, ""));
            continue;
        }
        let body = match path.as_str() {
            "/v1/txn" => json!([{"KV": {"Verb": "delete-tree", "Misspelt": "x"}}]),
            "/v1/catalog/deregister" => json!({"Node": "outside", "Misspelt": "x"}),
            "/v1/config" => json!({"Kind": "service-defaults", "Name": "web", "Misspelt": "x"}),
            "/v1/config-plan" => json!([{"Kind": "mesh", "Misspelt": "x"}]),
            "/v1/coordinate/update" => {
                json!({
                    "Node": "outside",
                    "Coord": {"Vec": vec![0; 8], "Error": 1, "Adjustment": 0, "Height": 1},
                    "Misspelt": "x",
                })
            }
            "/v1/internal/acl/authorize" => json!([{"Misspelt": "x"}]),
            path if path.starts_with("/v1/site/file/") => json!({"Text": "", "Misspelt": "x"}),
            _ => json!({"Misspelt": "x"}),
        };
        let path = if method == "PUT" {
            path.replace(&format!("query/{ID}"), &format!("query/{query}"))
        } else {
            path
        };
        let reply = send(&http, &method, &path, &body);
        let is_refused = reply.status == 400 && reply.text().contains("Misspelt");
        if !is_refused && reply.header(IGNORED) != Some("Misspelt") {
            wrong.push(format!(
                "{method} {path}: {} {}",
                reply.status,
                reply.text()
            ));
        }
    }
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
    assert_eq!(
        free,
        [
            "/v1/acme/row/",
            "/v1/acme/state/",
            "/v1/agent/certificate",
            "/v1/event/fire/",
            "/v1/kv/",
            "/v1/snapshot",
            "/v1/snapshot/check"
        ],
        "the bodies that have no fields"
    );
}

#[test]
fn only_registrations_and_heartbeats_take_effect_with_an_unknown_parameter() {
    let (_node, http) = world();
    let mut tolerant = Vec::new();
    for (method, path, _) in operations(&http) {
        if method == "GET" {
            continue;
        }
        let separator = if path.contains('?') { '&' } else { '?' };
        let reply = send(
            &http,
            &method,
            &format!("{path}{separator}dry-run"),
            &Value::Null,
        );
        if reply.status != 400 || !reply.text().contains("Unknown parameter \"dry-run\"") {
            assert_eq!(reply.header(IGNORED), Some("?dry-run"), "{method} {path}");
            tolerant.push(path.replace(ID, ""));
        }
    }
    assert_eq!(
        tolerant,
        [
            "/v1/acl/login",
            "/v1/agent/check/fail/",
            "/v1/agent/check/pass/",
            "/v1/agent/check/register",
            "/v1/agent/check/update/",
            "/v1/agent/check/warn/",
            "/v1/agent/service/register",
            "/v1/catalog/register",
            "/v1/coordinate/update",
            "/v1/session/create",
            "/v1/session/renew/",
            "/v1/traffic",
        ]
    );
}

#[test]
fn a_flag_that_is_false_is_not_set() {
    let (_node, http) = world();
    let before = data(&http);
    for flag in ["recurse=false", "recurse=0"] {
        let _ = http.delete(&format!("/v1/kv/ke?{flag}")).ok();
        assert_eq!(data(&http), before);
    }
    let _ = http.delete("/v1/kv/ke?recurse=true").ok();
    assert_eq!(http.get("/v1/kv/kept").status, 404);
}

#[test]
fn every_route_that_consul_forwards_refuses_an_unknown_datacenter() {
    const LOCAL: [&str; 6] = [
        "/v1/agent/",
        "/v1/catalog/datacenters",
        "/v1/coordinate/datacenters",
        "/v1/event/list",
        "/v1/openapi.json",
        "/v1/operator/keyring",
    ];
    let (_node, http) = world();
    let before = data(&http);
    let mut wrong = Vec::new();
    for query in ["dc=dc2", "datacenter=dc2", "dc=dc1&dc=dc2"] {
        for (method, path, _) in operations(&http) {
            // These do not end, or end the node.
            if [
                "/v1/agent/monitor",
                "/v1/agent/metrics/stream",
                "/v1/agent/leave",
            ]
            .contains(&path.as_str())
            {
                continue;
            }
            let is_local = LOCAL.iter().any(|start| path.starts_with(start))
                && !path.contains("/connect/ca/")
                || !path.starts_with("/v1/");
            let target = format!(
                "{path}{}{query}",
                if path.contains('?') { '&' } else { '?' }
            );
            let reply = send(&http, &method, &target, &Value::Null);
            if is_local == (reply.status == 500 && reply.text() == "No path to datacenter") {
                wrong.push(format!("{method} {target}: {}", reply.status));
            }
        }
    }
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
    assert_eq!(data(&http), before);
}

#[test]
fn mistakes_widen_no_deletion_and_others_are_named_also_at_a_client_agent() {
    let dir = tempfile::tempdir().expect("creating a temporary directory succeeds");
    let server = bootstrapped("server", dir.path());
    let agent = Member::start("agent", dir.path(), &[]);
    agent.join(&server);
    wait_for_leader(&agent);
    fill(&server.http);
    let before = data(&server.http);
    for http in [server.http, agent.http] {
        for (method, path, body, name) in [
            (
                "PUT",
                "/v1/txn",
                json!([{"KV": {"Verb": "delete-tree", "Prefix": "scratch/"}}]),
                "Prefix",
            ),
            (
                "PUT",
                "/v1/txn",
                json!([{"KVS": {}}, {"KV": {"Verb": "delete", "Key": "kept"}}]),
                "KVS",
            ),
            (
                "PUT",
                "/v1/txn",
                json!([
                    {"Node": {"Verb": "delete", "Node": {"Node": "outside", "ServiceID": "web"}}},
                ]),
                "ServiceID",
            ),
            (
                "PUT",
                "/v1/catalog/deregister",
                json!({"Node": "outside", "ServiceName": "mail"}),
                "ServiceName",
            ),
            (
                "PUT",
                "/v1/catalog/deregister",
                json!({"Node": "outside", "Service": {"ID": "mail"}}),
                "Service",
            ),
            (
                "PUT",
                "/v1/catalog/deregister",
                json!({"Node": "outside", "PeerName": "far"}),
                "PeerName",
            ),
            (
                "DELETE",
                "/v1/kv/?recurse&prefix=scratch/",
                Value::Null,
                "prefix",
            ),
            ("PUT", "/v1/kv/kept?CAS=0", json!("y"), "CAS"),
            (
                "DELETE",
                "/v1/kv/ke?recurse&dry-run",
                Value::Null,
                "dry-run",
            ),
            ("DELETE", "/v1/kv/kept", json!({"cas": 1}), "cas"),
            (
                "DELETE",
                "/v1/kv/?recurse",
                json!({"Key": "scratch/"}),
                "Key",
            ),
            (
                "PUT",
                "/v1/decisions/maintenance/outside?service=mail",
                Value::Null,
                "service",
            ),
        ] {
            let reply = send(&http, method, path, &body);
            assert!(
                reply.status == 400 && reply.text().contains(name),
                "{path} {body}: {}",
                reply.text()
            );
        }
        assert_eq!(data(&http), before);
        let check = json!({"Name": "c", "Definition": {"Intervall": "1s"}});
        let row = json!({
            "Node": "n",
            "Address": "192.0.2.2",
            "Service": {"Service": "s", "Tag": ["a"]},
            "Check": check,
            "a,\r\nü": 1,
        });
        let reply = http.put_json("/v1/catalog/register?cass=1", &row);
        assert_eq!(
            reply.header(IGNORED),
            Some("?cass, a%2C%0D%0A%C3%BC, Service.Tag, Check.Definition.Intervall")
        );
    }
    wait::until_true("the warning", LONG, || {
        server.process.stderr().contains("Service.Tag")
    });
}

#[test]
fn rows_are_accepted_as_clients_read_and_send_them() {
    let (_node, http) = world();
    let entry = &http.get("/v1/health/service/web?slots").ok().json()[0];
    let id = text(&http.put("/v1/session/create", "").ok().json()["ID"]);
    let session = &http.get(&format!("/v1/session/info/{id}")).ok().json()[0];
    let operations = json!([
        {"Node": {"Verb": "cas", "Node": entry["Node"]}},
        {"Service": {"Verb": "cas", "Node": "outside", "Service": entry["Service"]}},
        {"Check": {"Verb": "cas", "Check": entry["Checks"][0]}},
        {"Session": {"Verb": "delete", "Session": session}},
        {"KV": {"Verb": "get", "Key": "kept", "Namespace": "", "Partition": "default"}},
    ]);
    let removal = json!({
        "node": "outside",
        "serviceid": "web",
        "Address": "",
        "WriteRequest": {"Token": "t"},
    });
    for (path, body) in [("/v1/txn", operations), ("/v1/catalog/deregister", removal)] {
        assert_eq!(http.put_json(path, &body).header(IGNORED), None, "{path}");
    }
}

#[test]
fn every_duration_that_is_a_small_number_is_named() {
    let (node, http) = world();
    let definition = json!({"TCP": "127.0.0.1:1", "Interval": 10});
    let keys = json!({"JWKSURL": "http://127.0.0.1:1", "ClockSkewLeeway": 5});
    let cases = [
        (
            "/v1/agent/check/register",
            json!({"Name": "beat", "TTL": 60, "DeregisterCriticalServiceAfter": 90}),
            &["DeregisterCriticalServiceAfter is 90", "TTL is 60"][..],
        ),
        (
            "/v1/agent/check/register",
            json!({"Name": "slow", "TCP": "127.0.0.1:1", "Interval": "1h", "MaxLatency": {"Warning": 200}}),
            &["MaxLatency.Warning is 200"],
        ),
        (
            "/v1/catalog/register",
            json!({"Node": "n", "Address": "n", "Check": {"Name": "c", "Definition": definition}}),
            &["Check.Definition.Interval is 10"],
        ),
        (
            "/v1/config",
            json!({"Kind": "service-resolver", "Name": "web", "ConnectTimeout": 15}),
            &["ConnectTimeout is 15"],
        ),
        (
            "/v1/acl/auth-method",
            json!({"Name": "m", "Type": "jwt", "MaxTokenTTL": 3600, "Config": keys}),
            &["Config.ClockSkewLeeway is 5", "MaxTokenTTL is 3600"],
        ),
        (
            "/v1/operator/autopilot/configuration",
            json!({"LastContactThreshold": 200, "ServerStabilizationTime": "10s"}),
            &["LastContactThreshold is 200"],
        ),
        // These are no mistakes: seconds, a number of a Go client, a unit, and a value.
        ("/v1/session/create", json!({"LockDelay": 15}), &[]),
        (
            "/v1/agent/check/register",
            json!({"Name": "go", "TTL": 60_000_000_000_u64, "Timeout": "500us"}),
            &[],
        ),
        ("/v1/kv/settings", json!({"TTL": 60}), &[]),
    ];

    for (path, body, warnings) in cases {
        let reply = http.put_json(path, &body);
        let header = reply.header("X-Callboard-Warning");
        assert_eq!(header.is_some(), !warnings.is_empty(), "{body}");
        for warning in warnings {
            let text = format!("{warning} nanoseconds");
            assert!(
                header.is_some_and(|header| header.contains(&text)),
                "{header:?}"
            );
            wait::until_true(&text, LONG, || node.process.stderr().contains(&text));
        }
    }
}
