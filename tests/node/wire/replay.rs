//! Replays recorded HTTP requests on a new node and compares each response with the recorded one.
//!
//! A difference that is not listed is an error, and so is a listed one that does not occur. Ids in
//! recorded responses are replaced by the ids of our responses in all later requests.

use std::collections::BTreeSet;
use std::time::Duration;

use callboard_tests::description;
use callboard_tests::http::{Http, Reply};
use callboard_tests::node::MANAGEMENT;
use callboard_tests::wait;
use serde_json::Value;

use crate::wire::compare::{self, is_uuid};
use crate::wire::differences::Difference;
use crate::wire::table::{Row, describe};

/// How long a read is repeated until its response equals the recorded one.
const RETRY: Duration = Duration::from_millis(500);

/// The result of a replay.
pub(crate) struct Replay {
    pub(crate) rows: Vec<Row>,
    /// Differences that are not listed.
    unexplained: Vec<String>,
    /// Listed differences that did not occur.
    unused: Vec<Difference>,
}

impl Replay {
    /// # Panics
    /// If a difference is not listed, or a listed difference did not occur.
    pub(crate) fn check(&self) {
        assert!(
            self.unexplained.is_empty(),
            "{} differences are not listed:\n{}",
            self.unexplained.len(),
            self.unexplained.join("\n")
        );
        assert!(
            self.unused.is_empty(),
            "listed differences that did not occur: {:#?}",
            self.unused
        );
    }
}

/// A secret that belongs to no token.
const UNKNOWN_SECRET: &str = "00000000-0000-4000-8000-0000000000ff";

/// Sends the recorded requests to a node, in order.
#[expect(
    clippy::too_many_lines,
    reason = "each exchange uses the IDs and secrets of those before it"
)]
pub(crate) fn play(recording: &str, http: Http, listed: Vec<Difference>) -> Replay {
    let paths = description::paths(&http, None);
    let mut used = BTreeSet::new();
    let mut unexplained = Vec::new();
    let mut rows = Vec::new();
    let mut ids: Vec<(String, String)> = Vec::new();
    // The secret of the token with the description "limited".
    let mut limited = None;
    for line in recording.lines() {
        let line = ids.iter().fold(line.to_owned(), |line, (recorded, ours)| {
            line.replace(recorded, ours)
        });
        let exchange: Value = serde_json::from_str(&line).expect("the recording is JSON");
        let method = exchange["request"]["method"]
            .as_str()
            .expect("a request has a method");
        let path = exchange["request"]["path"]
            .as_str()
            .expect("a request has a path");
        // The recording shows checks before their first run. A long interval keeps them from
        // running here, too.
        let body = exchange["request"]["body"].as_str().unwrap_or_default();
        let body = ["10s", "5s"].iter().fold(body.to_owned(), |body, time| {
            ["\"Interval\": ", "\"interval\": "]
                .iter()
                .fold(body, |body, key| {
                    body.replace(&format!("{key}\"{time}\""), &format!("{key}\"1000h\""))
                })
        });
        let request = format!("{method} {path}");
        let recorded_token = exchange["request"]["token"].as_str();
        let token: Option<String> = match recorded_token {
            None => None,
            Some("(management)") => Some(MANAGEMENT.to_owned()),
            Some("(limited)") => Some(
                limited
                    .clone()
                    .expect("an earlier request created the limited token"),
            ),
            Some(_) => Some(UNKNOWN_SECRET.to_owned()),
        };
        let explained = |place: &str| {
            listed
                .iter()
                .position(|difference| difference.explains(&request, &body, place))
        };
        let ask = || {
            let reply = http.request_as(token.as_deref(), method, path, body.as_bytes());
            let reply = reply.unwrap_or_else(|error| panic!("{request}: {error}"));
            (
                compare_reply(&exchange, &reply),
                serde_json::from_slice::<Value>(&reply.body).unwrap_or_default(),
            )
        };
        let (mut found, given) = ask();
        for key in ["ID", "AccessorID", "TrustDomain"] {
            if let (Some(recorded), Some(ours)) =
                (exchange["json"][key].as_str(), given[key].as_str())
            {
                ids.push((recorded.to_owned(), ours.to_owned()));
            }
        }
        if given["Description"] == "limited" && method == "PUT" {
            limited = given["SecretID"].as_str().map(str::to_owned);
        }
        if method == "GET" {
            // Alias checks change a moment after the service they follow, so a read that differs is
            // repeated.
            let _ = wait::within(RETRY, || {
                if found.iter().any(|(place, _)| explained(place).is_none()) {
                    found = ask().0;
                    return None;
                }
                Some(())
            });
        }
        let mut reasons = BTreeSet::new();
        for (place, what) in found {
            match explained(&place) {
                Some(at) => {
                    used.insert(at);
                    reasons.insert(listed[at].reason);
                }
                None => unexplained.push(format!(
                    "{request} {} {body}\n    {place}: {what}",
                    recorded_token.unwrap_or_default()
                )),
            }
        }
        let status = exchange["status"]
            .as_u64()
            .expect("a response has a status");
        rows.push(Row {
            endpoint: format!(
                "{method} {}",
                description::template(&paths, path).unwrap_or("unknown path")
            ),
            request: describe(path, recorded_token, status),
            explained: reasons,
        });
    }
    let unused = listed
        .into_iter()
        .enumerate()
        .filter(|(at, _)| !used.contains(at))
        .map(|(_, listed)| listed)
        .collect();
    Replay {
        rows,
        unexplained,
        unused,
    }
}

/// The differences from the recorded response, each at `status`, `header X`, `text`, `json` or a
/// path in the JSON.
pub(crate) fn compare_reply(exchange: &Value, reply: &Reply) -> BTreeSet<(String, String)> {
    let mut found = BTreeSet::new();
    let status = exchange["status"]
        .as_u64()
        .expect("a response has a status");
    if status != u64::from(reply.status) {
        found.insert((
            "status".to_owned(),
            format!("recorded {status}, ours {} {}", reply.status, reply.text()),
        ));
    }
    compare_headers(&exchange["headers"], reply, &mut found);
    if let Some(text) = exchange.get("text").and_then(Value::as_str) {
        if text != reply.text() {
            found.insert((
                "text".to_owned(),
                format!("recorded {text:?}, ours {:?}", reply.text()),
            ));
        }
    } else if let Some(recorded) = exchange.get("json") {
        match serde_json::from_slice::<Value>(&reply.body) {
            Ok(ours) => {
                let path = exchange["request"]["path"].as_str().unwrap_or_default();
                found.extend(compare::differences(
                    &normalized(path, recorded),
                    &normalized(path, &ours),
                ));
            }
            Err(error) => {
                found.insert((
                    "json".to_owned(),
                    format!("{error} in ours: {}", reply.text()),
                ));
            }
        }
    }
    found
}

/// Compares the names of the headers, and the values that do not vary.
fn compare_headers(recorded: &Value, reply: &Reply, found: &mut BTreeSet<(String, String)>) {
    // Headers of the transport may differ.
    let compared =
        |name: &str| !["content-length", "transfer-encoding", "date", "connection"].contains(&name);
    let recorded: Vec<(String, String)> = recorded
        .as_object()
        .expect("headers are an object")
        .iter()
        .map(|(name, value)| {
            (
                name.to_lowercase(),
                value.as_str().unwrap_or_default().to_owned(),
            )
        })
        .filter(|(name, _)| compared(name))
        .collect();
    for (name, value) in &recorded {
        let place = format!("header {name}");
        match reply.header(name) {
            None => {
                found.insert((place, format!("recorded {value}, ours lacks it")));
            }
            Some(ours) if name == "x-consul-index" => {
                if !ours.parse().is_ok_and(|index: u64| index > 0) {
                    found.insert((place, format!("ours {ours}")));
                }
            }
            Some(ours) if name == "x-consul-contenthash" => {
                if ours.is_empty() {
                    found.insert((place, "ours is empty".to_owned()));
                }
            }
            Some(ours) if ours != value => {
                found.insert((place, format!("recorded {value}, ours {ours}")));
            }
            Some(_) => {}
        }
    }
    for (name, value) in &reply.headers {
        let name = name.to_lowercase();
        if compared(&name) && !recorded.iter().any(|(other, _)| *other == name) {
            found.insert((format!("header {name}"), format!("ours adds {value}")));
        }
    }
}

/// The value without parts that differ between processes, such as addresses and the details of
/// `agent/self`.
fn normalized(path: &str, value: &Value) -> Value {
    match path {
        "/v1/status/leader" => is_address(value),
        "/v1/status/peers" => Value::Array(
            value
                .as_array()
                .into_iter()
                .flatten()
                .map(is_address)
                .collect(),
        ),
        "/v1/agent/self" => {
            let mut kept = value.clone();
            for part in ["Coord", "Stats", "Member", "DebugConfig"] {
                if let Some(inside) = kept.get_mut(part) {
                    *inside = Value::String(
                        if inside.is_object() {
                            "an object"
                        } else {
                            "no object"
                        }
                        .to_owned(),
                    );
                }
            }
            for name in ["NodeID", "Version", "Revision"] {
                if let Some(inside) = kept["Config"].get_mut(name) {
                    *inside = Value::Bool(inside.is_string());
                }
            }
            kept
        }
        // Figures of the machine: only names and types are compared.
        path if path.starts_with("/v1/agent/host") => {
            // Other systems tell less about their processors and memory.
            if cfg!(all(target_os = "linux", target_arch = "x86_64")) {
                types(value)
            } else {
                types(&value["Host"])
            }
        }
        path if path.starts_with("/v1/operator/") => servers(value),
        // Later versions add the partition to ids.
        path if path.starts_with("/v1/discovery-chain/") => {
            let text = (1..=3).fold(value.to_string(), |text, n| {
                text.replace(
                    &format!(".default.default.dc{n}\""),
                    &format!(".default.dc{n}\""),
                )
            });
            serde_json::from_str(&text).expect("the text is still JSON")
        }
        // Sessions are listed by id, which is random; compare them by age.
        path if path.starts_with("/v1/session/") => sorted(value, &|value| {
            format!("{:020}", value["CreateIndex"].as_u64().unwrap_or_default())
        }),
        // These are ordered by round trip, or not at all.
        "/v1/catalog/datacenters" | "/v1/agent/members?wan=1" => {
            sorted(value, &|value| value.to_string())
        }
        path if path.contains("/execute") => sorted(value, &|value| {
            format!("{}{}", value["Service"]["ID"], value["CheckID"])
        }),
        path if path.starts_with("/v1/catalog/services") => {
            sorted(value, &|value| value.to_string())
        }
        _ => sorted(value, &|value| {
            format!("{}{}", value["ServiceID"], value["CheckID"])
        }),
    }
}

/// The value with every list sorted by `key`: Consul does not guarantee the order of checks and
/// tags.
fn sorted(value: &Value, key: &dyn Fn(&Value) -> String) -> Value {
    match value {
        Value::Object(map) => Value::Object(
            map.iter()
                .map(|(name, value)| (name.clone(), sorted(value, key)))
                .collect(),
        ),
        Value::Array(list) => {
            let mut list: Vec<Value> = list.iter().map(|value| sorted(value, key)).collect();
            list.sort_by_key(|value| key(value));
            Value::Array(list)
        }
        _ => value.clone(),
    }
}

/// The value with type names instead of texts and numbers, and the first element of each list only.
fn types(value: &Value) -> Value {
    match value {
        Value::Object(map) => Value::Object(
            map.iter()
                .map(|(name, value)| (name.clone(), types(value)))
                .collect(),
        ),
        Value::Array(list) => Value::Array(list.iter().take(1).map(types).collect()),
        Value::String(_) => Value::from("text"),
        Value::Number(_) => Value::from("number"),
        Value::Bool(_) | Value::Null => value.clone(),
    }
}

/// The value without parts that differ between servers: address, version, log position, and ids
/// used as keys.
fn servers(value: &Value) -> Value {
    let own = |name: &str, value: &Value| match name {
        "Address" => is_address(value),
        "LastIndex" | "LastTerm" => Value::Bool(value.as_u64().is_some_and(|number| number > 0)),
        "StableSince" => Value::Bool(
            value
                .as_str()
                .is_some_and(|time| time.ends_with('Z') && time.len() >= 20),
        ),
        "Version" => types(value),
        "Leader" | "Voters" if !value.is_boolean() => types(value),
        _ => servers(value),
    };
    match value {
        Value::Object(map) => {
            let name = |name: &String| {
                if is_uuid(name) {
                    "an id".to_owned()
                } else {
                    name.clone()
                }
            };
            Value::Object(
                map.iter()
                    .map(|(key, value)| (name(key), own(key, value)))
                    .collect(),
            )
        }
        Value::Array(list) => Value::Array(list.iter().map(servers).collect()),
        _ => value.clone(),
    }
}

fn is_address(value: &Value) -> Value {
    Value::Bool(
        value
            .as_str()
            .is_some_and(|text| text.parse::<std::net::SocketAddr>().is_ok()),
    )
}
