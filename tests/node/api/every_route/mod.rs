//! Facts about every route, by the API description, so that a new route without a row fails: the
//! types of durations, the index of reads that Consul can block on, and the weights of services.

mod rows;

use std::collections::BTreeSet;

use callboard_tests::description;
use callboard_tests::http::Reply;
use callboard_tests::node::{MANAGEMENT, Node};
use serde_json::{Value, json};

use Form::{Nanoseconds, Text};
use rows::{DATA, LEFT_OUT, REQUESTS};

/// How a caller can wait for a change of a response.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Wait {
    /// By `?index=` and the header `X-Consul-Index`.
    Index,
    /// By `?hash=` and the header `X-Consul-ContentHash`.
    Hash,
    Never,
}

/// The JSON type of a duration.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Form {
    Nanoseconds,
    Text,
}

/// The form of each duration, by its field, in the structs of Consul's Go client
/// (`github.com/hashicorp/consul/api` 1.35): `time.Duration` reads numbers only, types with a text
/// form read that one. An object before the dot limits a row to it.
const DURATIONS: &[(&str, Form)] = &[
    ("CookieConfig.TTL", Nanoseconds),
    ("JWKSCluster.ConnectTimeout", Nanoseconds),
    ("PassiveHealthCheck.BaseEjectionTime", Nanoseconds),
    ("PassiveHealthCheck.Interval", Nanoseconds),
    ("Remote.CacheDuration", Nanoseconds),
    ("RetryPolicyBackOff.BaseInterval", Nanoseconds),
    ("RetryPolicyBackOff.MaxInterval", Nanoseconds),
    ("TimeoutFilter.IdleTimeout", Nanoseconds),
    ("TimeoutFilter.RequestTimeout", Nanoseconds),
    ("LockDelay", Nanoseconds),
    ("CheckUpdateInterval", Text),
    ("ConnectTimeout", Text),
    ("DeregisterCriticalServiceAfter", Text),
    ("ForgetAfter", Text),
    ("Plan.StepTime", Text),
    ("Plan.WarmUp", Text),
    ("Plan.Deadline", Text),
    ("IdleTimeout", Text),
    ("IntermediateCertTTL", Text),
    ("Interval", Text),
    ("LastContact", Text),
    ("LastContactThreshold", Text),
    ("LeafCertTTL", Text),
    ("MaxTokenTTL", Text),
    ("RequestTimeout", Text),
    ("RootCertTTL", Text),
    ("RotationPeriod", Text),
    ("ServerStabilizationTime", Text),
    ("SessionTTLMin", Text),
    ("TTL", Text),
    ("Timeout", Text),
];

/// The form of a value that is a duration. The data has whole seconds, so that numbers of
/// nanoseconds stand out.
fn form(value: &Value) -> Option<Form> {
    const SECOND: u64 = 1_000_000_000;
    match value {
        Value::Number(number) => {
            let is_duration = |number: u64| {
                (SECOND..SECOND << 26).contains(&number) && number.is_multiple_of(SECOND)
            };
            number
                .as_u64()
                .filter(|number| is_duration(*number))
                .map(|_| Nanoseconds)
        }
        Value::String(text) => {
            let units = text
                .split(|letter: char| letter.is_ascii_digit() || letter == '.')
                .filter(|unit| !unit.is_empty());
            let mut units = units.peekable();
            let is_duration =
                text.starts_with(|letter: char| letter.is_ascii_digit()) && units.peek().is_some();
            (is_duration && units.all(|unit| ["h", "m", "s", "ms", "µs", "ns"].contains(&unit)))
                .then_some(Text)
        }
        _ => None,
    }
}

/// Calls `see` with each duration in a response: the object that contains it, its field, and its
/// form.
fn durations(object: &str, field: &str, value: &Value, see: &mut impl FnMut(&str, &str, Form)) {
    match value {
        Value::Object(fields) => fields
            .iter()
            .for_each(|(name, value)| durations(field, name, value, see)),
        Value::Array(items) => items
            .iter()
            .for_each(|item| durations(object, field, item, see)),
        value => {
            if let Some(form) = form(value) {
                see(object, field, form);
            }
        }
    }
}

/// Whether a response has fields or rows, by its schema.
fn is_structured(operation: &Value) -> bool {
    let schema = &operation["responses"]["200"]["content"]["application/json"]["schema"];
    !schema.is_null()
        && !["boolean", "string"]
            .iter()
            .any(|plain| schema["type"] == *plain)
}

struct World {
    node: Node,
}

impl World {
    fn new() -> Self {
        let acl =
            format!("acl {{ enabled = true tokens {{ initial_management = \"{MANAGEMENT}\" }} }}");
        let key = "encrypt = \"AAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAA=\"";
        Self {
            node: Node::dev_with(&["-hcl", &acl, "-hcl", key]),
        }
    }

    fn send(&self, method: &str, path: &str, body: &str) -> Reply {
        let reply = self
            .node
            .http
            .request_as(Some(MANAGEMENT), method, path, body.as_bytes());
        reply.unwrap_or_else(|error| panic!("{method} {path}: {error}"))
    }
}

/// Consul's Go client reads each duration in one form only, and consul-template asks again at once
/// without an index.
#[test]
fn every_answer_has_the_durations_and_the_index_that_clients_expect() {
    let world = World::new();
    let paths = description::paths(&world.node.http, Some(MANAGEMENT));
    for (path, body) in DATA {
        let reply = world.send("PUT", path, body);
        assert_eq!(reply.status, 200, "{path} {body}: {}", reply.text());
    }
    let mut covered = BTreeSet::new();
    let mut seen = BTreeSet::new();
    let mut wrong = Vec::new();
    let mut id = String::new();
    for (method, path, body, wait) in REQUESTS {
        let path = path.replace("{ID}", &id);
        let reply = world.send(method, &path, body);
        let name = format!("{method} {path}");
        // The status of a service is also that of the response.
        if reply.status != 200 && !(reply.status == 503 && path.contains("/agent/health/")) {
            wrong.push(format!("{name}: {} {}", reply.status, reply.text()));
            continue;
        }
        let template = description::template(&paths, &path).expect("the description has the path");
        let operation = &paths[template][method.to_lowercase()];
        covered.insert(format!("{method} {template}"));
        let parameters = operation["parameters"]
            .as_array()
            .expect("an operation has parameters");
        let takes = |parameter: &str| parameters.iter().any(|known| known["name"] == parameter);
        let (header, described) = match wait {
            Wait::Index => (reply.header("X-Consul-Index"), (true, false)),
            Wait::Hash => (reply.header("X-Consul-ContentHash"), (false, true)),
            Wait::Never => (Some(""), (false, false)),
        };
        // The execution of a query shares its template with reads that can wait.
        if header.is_none()
            || (takes("index"), takes("hash")) != described && !path.ends_with("/execute")
        {
            wrong.push(format!(
                "{name}: callers cannot wait as with Consul: {wait:?}"
            ));
        }
        let answer = reply.json();
        if *method != "GET" {
            let new = ["ID", "AccessorID"]
                .iter()
                .find_map(|field| answer[*field].as_str());
            id = new.map_or(id, str::to_owned);
        }
        if path == "/v1/openapi.json" {
            // Examples in texts are no durations.
            continue;
        }
        durations("", "", &answer, &mut |object, field, form| {
            let row = DURATIONS
                .iter()
                .find(|(known, _)| match known.split_once('.') {
                    Some((parent, known)) => (parent, known) == (object, field),
                    None => *known == field,
                });
            match row {
                Some((known, expected)) if *expected == form => drop(seen.insert(*known)),
                _ => wrong.push(format!(
                    "{name}: {object}.{field} is a duration in {form:?}; the table has {row:?}"
                )),
            }
        });
    }
    for (path, operations) in &paths {
        for (method, operation) in operations.as_object().expect("a path has operations") {
            let name = format!("{} {path}", method.to_uppercase());
            let left_out = LEFT_OUT.iter().any(|(known, _)| *known == name);
            if is_structured(operation) && !left_out && !covered.contains(&name) {
                wrong.push(format!("{name}: no row"));
            }
        }
    }
    let unseen = DURATIONS.iter().filter(|(known, _)| !seen.contains(known));
    wrong.extend(unseen.map(|(known, _)| format!("{known}: in no answer")));
    assert!(
        wrong.is_empty(),
        "{} faults:\n{}",
        wrong.len(),
        wrong.join("\n")
    );
}

/// Whether the body of a request has a field, by its schema with all that it refers to.
fn takes_field(
    document: &Value,
    schema: &Value,
    field: &str,
    known: &mut BTreeSet<String>,
) -> bool {
    match schema {
        Value::Object(parts) => {
            parts.iter().any(
                |(name, part)| match part.as_str().filter(|_| name == "$ref") {
                    Some(reference) if known.insert(reference.to_owned()) => {
                        let target = document
                            .pointer(reference.trim_start_matches('#'))
                            .expect("the reference exists");
                        takes_field(document, target, field, known)
                    }
                    _ => name == field || takes_field(document, part, field, known),
                },
            )
        }
        Value::Array(parts) => parts
            .iter()
            .any(|part| takes_field(document, part, field, known)),
        _ => false,
    }
}

/// Consul's Go client sends zeros for weights that the caller did not set. Only the agent refuses
/// them, as with Consul.
#[test]
fn every_route_for_services_stores_missing_weights_as_one() {
    type Request = fn(Value) -> Value;
    let rows: [(&str, u16, Request); 3] = [
        (
            "/v1/agent/service/register",
            400,
            |service| json!({"Name": service["Service"], "Weights": service["Weights"]}),
        ),
        (
            "/v1/catalog/register",
            200,
            |service| json!({"Node": "n2", "Address": "10.0.0.2", "Service": service}),
        ),
        (
            "/v1/txn",
            200,
            |service| json!([{"Service": {"Verb": "set", "Node": "n2", "Service": service}}]),
        ),
    ];
    let node = Node::dev();
    let _ = node.http.put_json(
        "/v1/catalog/register",
        &json!({"Node": "n2", "Address": "10.0.0.2"}),
    );
    let document = node.http.get("/v1/openapi.json").ok().json();
    let routes = document["paths"]
        .as_object()
        .expect("the document has paths")
        .iter()
        .filter(|(_, operations)| {
            let mut operations = operations
                .as_object()
                .expect("a path has operations")
                .values();
            operations.any(|operation| {
                takes_field(
                    &document,
                    &operation["requestBody"],
                    "Weights",
                    &mut BTreeSet::new(),
                )
            })
        });
    let routes: Vec<&str> = routes.map(|(path, _)| path.as_str()).collect();
    assert_eq!(
        routes,
        rows.map(|(path, ..)| path),
        "the routes whose body has weights, and the rows"
    );
    for (place, (path, zeros, request)) in rows.into_iter().enumerate() {
        let zero = json!({"Passing": 0, "Warning": 0});
        for (name, weights, status) in [("zero", zero, zeros), ("none", Value::Null, 200)] {
            let name = format!("{name}-{place}");
            let body = request(json!({"Service": name, "Weights": weights}));
            let reply = node.http.put(path, body.to_string());
            assert_eq!(reply.status, status, "{path} {name}: {}", reply.text());
            let rows = node
                .http
                .get(&format!("/v1/catalog/service/{name}"))
                .ok()
                .json();
            let stored = if status == 200 {
                json!({"Passing": 1, "Warning": 1})
            } else {
                Value::Null
            };
            assert_eq!(rows[0]["ServiceWeights"], stored, "{path} {name}");
        }
    }
}
