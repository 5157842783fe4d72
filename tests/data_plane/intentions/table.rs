//! Runs `cases.txt` against each enforcer.

use callboard_tests::node::Node;
use callboard_tests::port::free_port;
use http::Request;
use http_body_util::BodyExt;
use serde_json::{Value, json};

use super::caller::{Caller, Failure};
use super::enforcer::{Enforcer, Kind, until, write_intentions};

const CLIENT_CERT: &str = "x-forwarded-client-cert";

/// Cases with the same config entries.
struct Section {
    mesh: Value,
    entry: Value,
    /// The name of each caller, and its cases.
    callers: Vec<(String, Vec<&'static str>)>,
}

fn sections() -> Vec<Section> {
    let mut sections: Vec<Section> = Vec::new();
    let lines = include_str!("cases.txt").lines().enumerate();
    for (number, line) in lines.filter(|(_, line)| !line.is_empty() && !line.starts_with('#')) {
        let (word, rest) = line.split_once(' ').unwrap();
        let value = || serde_json::from_str::<Value>(rest).unwrap();
        match word {
            "mesh" | "entry" => {
                let (mesh, mut entry) = if word == "mesh" {
                    (value(), json!({}))
                } else {
                    (json!({}), value())
                };
                entry["Sources"] = json!([]);
                sections.push(Section {
                    mesh,
                    entry,
                    callers: Vec::new(),
                });
            }
            "intention" => {
                let section = sections.last_mut().unwrap();
                let name = format!("line-{}", number + 1);
                let mut source = if value().is_array() {
                    json!({"Permissions": value()})
                } else {
                    value()
                };
                if !source.is_null() {
                    source["Name"] = json!(name);
                    section.entry["Sources"]
                        .as_array_mut()
                        .unwrap()
                        .push(source);
                }
                section.callers.push((name, Vec::new()));
            }
            _ => sections
                .last_mut()
                .unwrap()
                .callers
                .last_mut()
                .unwrap()
                .1
                .push(line),
        }
    }
    sections
}

/// Splits one side of a case into its first word, its target and its headers.
fn side(text: &str) -> (&str, Option<&str>, Vec<(&str, &str)>) {
    let mut parts = text.split(" ; ");
    let mut words = parts.next().unwrap().split(' ');
    let headers = parts.map(|header| {
        header
            .split_once(':')
            .map(|(name, value)| (name, value.trim()))
            .unwrap()
    });
    (words.next().unwrap(), words.next(), headers.collect())
}

async fn run_case(
    case: &str,
    caller: &Caller,
    port: u16,
    default: &str,
    http2: bool,
) -> Result<(), Failure> {
    let (sent, expected) = case.split_once(" => ").unwrap();
    let (method, target, headers) = side(sent);
    let (verdict, new_target, new_headers) = side(expected);
    let verdict = if verdict == "default" {
        default
    } else {
        verdict
    };
    let target = target.unwrap();
    let host = headers
        .iter()
        .find(|(name, _)| *name == "host")
        .map_or("users", |(_, value)| value);
    let mut request = if http2 {
        Request::builder().uri(format!("https://{host}{target}"))
    } else {
        Request::builder().uri(target).header("host", host)
    };
    for (name, value) in headers.iter().filter(|(name, _)| *name != "host") {
        request = request.header(
            *name,
            value
                .split(r"\xff")
                .map(str::as_bytes)
                .collect::<Vec<_>>()
                .join(&0xff),
        );
    }
    let request = request.method(method).body(String::new())?;
    let response = if !http2 {
        caller.http1(port, request).await?
    } else {
        match caller.http2(port).await?.send_request(request).await {
            // RFC 9113 section 8.1.1 lets a server reset the stream of a malformed request.
            Err(_) if verdict == "malformed" => return Ok(()),
            response => response?,
        }
    };
    let status = response.status().as_u16();
    let body = response.collect().await?.to_bytes();
    let is_right = match (verdict, status) {
        ("deny", 403) | ("malformed", 400) => true,
        ("allow", 200) => {
            let (received, headers): (String, Vec<(String, String)>) =
                serde_json::from_slice(&body)?;
            let header = |wanted: &str| {
                let values: Vec<&str> = headers
                    .iter()
                    .filter(|(name, _)| name == wanted)
                    .map(|(_, value)| &**value)
                    .collect();
                if values.is_empty() {
                    "-".to_owned()
                } else {
                    values.join(",")
                }
            };
            let identity = header(CLIENT_CERT);
            let names = identity
                .split([';', ','])
                .filter_map(|field| field.strip_prefix("URI="));
            received == new_target.unwrap_or(target)
                && new_headers
                    .iter()
                    .all(|(name, value)| header(name) == *value)
                && (new_headers.contains(&(CLIENT_CERT, "-")) || names.eq([&*caller.spiffe_id]))
        }
        _ => false,
    };
    if is_right {
        Ok(())
    } else {
        Err(format!("{status} {}", String::from_utf8_lossy(&body)).into())
    }
}

async fn differences(
    section: &Section,
    node: &Node,
    enforcer: &Enforcer,
    default: &str,
) -> Vec<String> {
    let mut found = Vec::new();
    for (name, cases) in &section.callers {
        let caller = Caller::new(&node.http, name);
        for (case, http2) in cases.iter().flat_map(|case| [(case, false), (case, true)]) {
            // HTTP/2 has no such header.
            if !(http2 && case.contains("connection:"))
                && let Err(error) = run_case(case, &caller, enforcer.port, default, http2).await
            {
                found.push(format!("{name}, HTTP/2 {http2}: {case}, but got {error}"));
            }
        }
    }
    found
}

async fn run(kind: Kind) {
    for default in ["allow", "deny"] {
        let policy = format!("default_intention_policy = \"{default}\"");
        let node = Node::dev_with(&["-grpc-port", &free_port().to_string(), "-hcl", &policy]);
        let folder = tempfile::tempdir().unwrap();
        for section in sections() {
            node.http
                .put_json("/v1/config", &json!({"Kind": "mesh", "HTTP": section.mesh}));
            write_intentions(&node.http, section.entry.clone());
            let cache = tempfile::tempdir_in(&folder).unwrap().keep();
            let enforcer = Enforcer::start(kind, &[node.http.address], &cache).await;
            let probe = Caller::new(&node.http, "probe");
            until("the enforcer's start", async || {
                matches!(probe.status(enforcer.port).await, Some(200 | 403))
            })
            .await;
            let found = differences(&section, &node, &enforcer, default).await;
            assert!(
                found.is_empty(),
                "{kind:?} with the default {default}:\n{}",
                found.join("\n")
            );
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_axum_server_follows_the_table() {
    run(Kind::Axum).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_tonic_server_follows_the_table() {
    run(Kind::Tonic).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_sidecar_follows_the_table() {
    run(Kind::Sidecar).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs Envoy: cargo verify"]
async fn envoy_follows_the_table() {
    run(Kind::Envoy).await;
}
