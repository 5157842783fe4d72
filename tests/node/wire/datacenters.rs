//! Replays the recording of several datacenters: HTTP, DNS and commands. `data/datacenters.txt`
//! lists the differences.
//!
//! Fields and headers that Consul 1.7.3 lacks are no difference here; the other recordings check
//! those.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;
use std::process::Command;
use std::time::Duration;

use callboard_tests::dns::Dns;
use callboard_tests::member::{Member, text};
use callboard_tests::node::MANAGEMENT;
use callboard_tests::{binaries, wait};
use serde_json::Value;

use crate::wire::federation::Federation;
use crate::wire::{compare, names, replay};

const RECORDING: &str = include_str!("data/datacenters.jsonl");
const LISTED: &str = include_str!("data/datacenters.txt");
/// How long copies and replication may take to catch up.
const RETRY: Duration = Duration::from_secs(10);

/// Where the responses differ, and how.
type Found = BTreeSet<(String, String)>;

#[test]
#[ignore = "slow: cargo verify"]
fn the_recording_of_open_datacenters_replays() {
    play(1..=193);
}

#[test]
#[ignore = "slow: cargo verify"]
fn the_recording_with_access_control_replays() {
    play(194..=249);
    play(250..=RECORDING.lines().count());
}

fn play(numbers: RangeInclusive<usize>) {
    let mut federation = Federation::new();
    let mut state = String::new();
    let mut unlisted = Vec::new();
    let mut ids: Vec<(String, String)> = Vec::new();
    let mut secrets = BTreeMap::from([("(management)".to_owned(), MANAGEMENT.to_owned())]);
    for (number, line) in (1..)
        .zip(RECORDING.lines())
        .filter(|(number, _)| numbers.contains(number))
    {
        let replaced = ids.iter().chain(&federation.addresses);
        let line = replaced.fold(line.to_owned(), |line, (recorded, ours)| {
            line.replace(recorded, ours)
        });
        let exchange: Value = serde_json::from_str(&line).expect("the recording is JSON");
        if exchange["state"] != state {
            state = text(&exchange["state"]);
            federation.enter(&state);
        }
        // A check had a warning for one exchange.
        if let 64 | 65 = number {
            let verb = if number == 64 { "warn" } else { "pass" };
            federation
                .node("dc2")
                .put(&format!("/v1/agent/check/{verb}/service:web-2"), b"");
        }
        let request = &exchange["request"];
        let node = federation.node(&text(&request["at"]));
        let method = text(&request["method"]);
        let token = request["token"].as_str().map(|name| secrets[name].clone());
        let ask = || {
            let (mut found, body) = match &*method {
                "DNS" => (lookup(node, &exchange), Value::Null),
                "CLI" => (command(node, &exchange), Value::Null),
                _ => call(node, &exchange, token.as_deref()),
            };
            found.retain(|(place, what)| {
                !what.starts_with("ours adds") && !is_listed(number, place, what)
            });
            (found, body)
        };
        let (mut found, body) = ask();
        if !found.is_empty()
            && (method == "GET" || method == "DNS" || text(&request["path"]).starts_with("/v1/kv/"))
        {
            let _ = wait::within(RETRY, || {
                found = ask().0;
                found.is_empty().then_some(())
            });
        }
        for key in ["ID", "AccessorID", "TrustDomain"] {
            let both = exchange["json"][key].as_str().zip(body[key].as_str());
            ids.extend(both.map(|(recorded, ours)| (recorded.to_owned(), ours.to_owned())));
        }
        if let Some((name, secret)) = body["Description"].as_str().zip(body["SecretID"].as_str()) {
            secrets.insert(format!("({name})"), secret.to_owned());
        }
        unlisted.extend(
            found
                .iter()
                .map(|(place, what)| format!("line {number} | {place} | {what}")),
        );
    }
    assert!(
        unlisted.is_empty(),
        "differences that are not listed:\n{}",
        unlisted.join("\n")
    );
}

fn is_listed(number: usize, place: &str, what: &str) -> bool {
    LISTED
        .lines()
        .filter(|line| !line.starts_with('#') && !line.is_empty())
        .any(|line| {
            let [numbers, places, ours] = line.split('|').map(str::trim).collect::<Vec<_>>()[..]
            else {
                panic!("{line}: a difference has three columns")
            };
            (numbers == "*"
                || numbers
                    .split(' ')
                    .any(|listed| listed.parse() == Ok(number)))
                && places.split(", ").any(|listed| {
                    place == listed
                        || listed
                            .strip_prefix('*')
                            .is_some_and(|end| place.ends_with(end))
                })
                && what
                    .split_once("ours ")
                    .is_some_and(|(_, value)| value.contains(ours))
        })
}

fn call(node: &Member, exchange: &Value, token: Option<&str>) -> (Found, Value) {
    let request = &exchange["request"];
    // Our indexes are others, so a blocking read may run to its end.
    let path = text(&request["path"])
        .replace("wait=15s", "wait=1s")
        .replace("wait=10s", "wait=1s");
    let body = request["body"].as_str().unwrap_or_default();
    let reply = node
        .http
        .request_as(token, &text(&request["method"]), &path, body.as_bytes());
    let reply = reply.unwrap_or_else(|error| panic!("{request}: {error}"));
    let mut found = replay::compare_reply(exchange, &reply);
    // After another status, nothing else is comparable; and clients do not read the headers of an
    // error.
    found.retain(|(place, _)| match reply.status {
        status if exchange["status"] != status => place == "status",
        status => status < 400 || !place.starts_with("header"),
    });
    (
        found,
        serde_json::from_slice(&reply.body).unwrap_or_default(),
    )
}

fn lookup(node: &Member, exchange: &Value) -> Found {
    let query = text(&exchange["request"]["path"]);
    let recorded = names::read(&format!(
        "{query}\nstatus: {}\n",
        (text(&exchange["text"]) + "\n").replacen('\n', ",\n", 1)
    ));
    let mut ours = names::ask(Dns::new(node.dns.expect("servers have DNS")), &query);
    ours.sections[2].retain(|record| !record.contains("\"consul-version="));
    let what = format!(
        "recorded {} {:?}, ours {} {:?}",
        recorded.code, recorded.sections, ours.code, ours.sections
    );
    let differs = (recorded.code, recorded.sections) != (ours.code, ours.sections);
    differs
        .then(|| ("dns".to_owned(), what))
        .into_iter()
        .collect()
}

fn command(node: &Member, exchange: &Value) -> Found {
    let mut command = Command::new(binaries::control());
    command
        .args(text(&exchange["request"]["path"]).split(' '))
        .env("CONSUL_HTTP_ADDR", node.http.address.to_string());
    let output = command.output().expect("the command runs");
    // Later columns have versions, and lists are ordered by round trip.
    let shown = |status: Value, printed: &str| {
        let start = |line: &str| {
            line.split_whitespace()
                .take(4)
                .collect::<Vec<_>>()
                .join(" ")
        };
        let lines: BTreeSet<String> = printed.lines().map(start).collect();
        serde_json::json!({"status": status, "output": Vec::from_iter(lines).join("; ")})
    };
    let ours = shown(
        output.status.code().into(),
        &String::from_utf8_lossy(&[output.stdout, output.stderr].concat()),
    );
    compare::differences(
        &shown(exchange["status"].clone(), &text(&exchange["text"])),
        &ours,
    )
}
