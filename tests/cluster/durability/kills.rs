//! Kills (SIGKILL) under concurrent writers: keys with check-and-set, and registrations with
//! a check each.
//!
//! After each restart, the first default read contains every acknowledged write. A write without a
//! response is present completely or not at all, and no index decreases.

use std::collections::BTreeMap;
use std::io;
use std::sync::atomic::{AtomicU64, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use callboard_tests::http::{Connection, Http};
use callboard_tests::node::Node;
use callboard_tests::wait;
use serde_json::{Value, json};

use crate::durability::ledger::{Entry, Ledger};

const ROUNDS: u32 = 15;

/// The number of writers of keys; each has its own keys.
const KEY_WRITERS: u64 = 4;

/// The number of writers of registrations; each has its own instances.
const SERVICE_WRITERS: u64 = 4;

/// The number of keys or instances per writer.
const THINGS: u64 = 4;

/// The number of rounds with the same instances. Then others are registered for the first time.
const ROUNDS_PER_GROUP: u32 = 5;

/// Reads whose index must not decrease from round to round.
const FOLLOWED: [&str; 5] = [
    "/v1/kv/k/?recurse",
    "/v1/catalog/nodes",
    "/v1/catalog/services",
    "/v1/health/state/any",
    "/v1/health/service/app",
];

#[test]
#[ignore = "slow: cargo verify"]
fn kills_lose_no_acknowledged_write() {
    let seed = callboard_tests::seed::seed();
    let mut dice = fastrand::Rng::with_seed(seed);
    let folder = tempfile::tempdir().expect("creating a temporary directory succeeds");
    let mut node = Node::durable(folder.path());
    let mut ledgers = vec![
        Ledger::new();
        usize::try_from(KEY_WRITERS + SERVICE_WRITERS)
            .expect("the number is small")
    ];
    let mut indexes = BTreeMap::new();
    let mut acknowledged = 0;
    let mut unknown = 0;
    let mut slowest = Duration::ZERO;
    for round in 0..ROUNDS {
        for path in FOLLOWED {
            indexes.insert(path, node.http.get(path).index());
        }
        // The node is killed after a number of acknowledgements, not after a time, so that the
        // machine's speed does not matter.
        let until = dice.u64(20..200);
        let told = AtomicU64::new(0);
        let http = node.http;
        let group = u64::from(round / ROUNDS_PER_GROUP);
        let seeds: Vec<u64> = ledgers.iter().map(|_| dice.u64(..)).collect();
        thread::scope(|scope| {
            for ((number, ledger), seed) in (0_u64..).zip(ledgers.iter_mut()).zip(seeds) {
                let told = &told;
                scope.spawn(move || write(http, number, group, ledger, seed, told));
            }
            wait::until_true(
                "the number of acknowledgements",
                Duration::from_secs(60),
                || told.load(Ordering::Acquire) >= until,
            );
            node.process.kill();
        });
        acknowledged += told.load(Ordering::Acquire);
        unknown += ledgers
            .iter()
            .flat_map(Ledger::values)
            .filter(|entry| entry.unknown.is_some())
            .count();
        let begun = Instant::now();
        node = node.killed_and_started();
        slowest = slowest.max(begun.elapsed());
        let said = format!("seed {seed}, round {round}");
        check_keys(
            &node.http,
            &mut ledgers[..usize::try_from(KEY_WRITERS).expect("the number is small")],
            &said,
        );
        check_services(
            &node.http,
            &mut ledgers[usize::try_from(KEY_WRITERS).expect("the number is small")..],
            &said,
        );
        for (path, before) in &indexes {
            let after = node.http.get(path).index();
            assert!(
                after >= *before,
                "{said}: the index of {path} decreased from {before} to {after}"
            );
        }
    }
    println!(
        "figure: {acknowledged} writes acknowledged in {ROUNDS} rounds, {unknown} interrupted, \
         none lost or partial"
    );
    println!("figure: slowest restart until the first read, debug build: {slowest:?}");
}

/// Writes until the node is killed. The ledger records an interrupted write as unknown.
fn write(
    http: Http,
    number: u64,
    group: u64,
    ledger: &mut Ledger,
    seed: u64,
    acknowledged: &AtomicU64,
) {
    let mut dice = fastrand::Rng::with_seed(seed);
    let Ok(mut connection) = Connection::open(http.address) else {
        return;
    };
    loop {
        let thing = dice.u64(..THINGS);
        let done = if number < KEY_WRITERS {
            write_key(&mut connection, ledger, &format!("k/{number}/{thing}"))
        } else {
            let id = format!("app-{number}-{group}-{thing}");
            let removes = ledger
                .get(&id)
                .is_some_and(|entry| entry.acknowledged.is_some())
                && dice.u8(..8) == 0;
            if removes {
                remove_service(&mut connection, ledger, &id)
            } else {
                write_service(&mut connection, ledger, &id)
            }
        };
        match done {
            Ok(()) => acknowledged.fetch_add(1, Ordering::AcqRel),
            Err(_) => return,
        };
    }
}

/// Writes the next value of a key with check-and-set on its present index, so that a lost or
/// repeated write is detected.
fn write_key(connection: &mut Connection, ledger: &mut Ledger, key: &str) -> io::Result<()> {
    let entry = ledger.entry(key.to_owned()).or_default();
    let next = entry.acknowledged.unwrap_or(0) + 1;
    let found = connection.request("GET", &format!("/v1/kv/{key}"), b"")?;
    let index = if found.status == 404 {
        0
    } else {
        found.json()[0]["ModifyIndex"].as_u64().expect("an index")
    };
    entry.unknown = Some(Some(next));
    // The value is long, so that a partial write would be detected.
    let value = format!("{next} ").repeat(200);
    let reply = connection.request(
        "PUT",
        &format!("/v1/kv/{key}?cas={index}&flags={next}"),
        value.as_bytes(),
    )?;
    assert_eq!(
        (reply.status, reply.text().trim()),
        (200, "true"),
        "{key} has one writer, so check-and-set succeeds"
    );
    entry.settle(Some(next));
    Ok(())
}

/// Registers an instance again with the next number in its port, metadata and check.
fn write_service(connection: &mut Connection, ledger: &mut Ledger, id: &str) -> io::Result<()> {
    let entry = ledger.entry(id.to_owned()).or_default();
    let next = entry.acknowledged.unwrap_or(0) + 1;
    let body = json!({
        "ID": id,
        "Name": "app",
        "Port": next,
        "Meta": {"round": next.to_string()},
        "Check": {
            "CheckID": format!("check-{id}"),
            "Name": "own",
            "Notes": next.to_string(),
            "TTL": "10m",
            "Status": "passing",
        },
    });
    entry.unknown = Some(Some(next));
    let reply = connection.request(
        "PUT",
        "/v1/agent/service/register",
        body.to_string().as_bytes(),
    )?;
    assert_eq!(reply.status, 200, "{}", reply.text());
    entry.settle(Some(next));
    Ok(())
}

fn remove_service(connection: &mut Connection, ledger: &mut Ledger, id: &str) -> io::Result<()> {
    let entry = ledger.entry(id.to_owned()).or_default();
    entry.unknown = Some(None);
    let reply = connection.request("PUT", &format!("/v1/agent/service/deregister/{id}"), b"")?;
    assert_eq!(reply.status, 200, "{}", reply.text());
    entry.settle(None);
    Ok(())
}

fn check_keys(http: &Http, ledgers: &mut [Ledger], said: &str) {
    // The first read after the restart, with default consistency, contains every acknowledged
    // write.
    let reply = http.get("/v1/kv/k/?recurse");
    let rows = if reply.status == 404 {
        Vec::new()
    } else {
        reply.json().as_array().expect("an array").clone()
    };
    let shown: BTreeMap<&str, &Value> = rows
        .iter()
        .map(|row| (row["Key"].as_str().expect("a key"), row))
        .collect();
    for (key, entry) in ledgers.iter_mut().flat_map(|ledger| ledger.iter_mut()) {
        let value = shown
            .get(key.as_str())
            .map(|row| row["Flags"].as_u64().expect("flags"));
        assert!(
            entry.allows(value),
            "{said}: {key} has the value {value:?}, but the ledger {entry:?}"
        );
        if let Some(value) = value {
            let whole = http.get(&format!("/v1/kv/{key}?raw")).ok().text();
            assert_eq!(
                whole,
                format!("{value} ").repeat(200),
                "{said}: {key} was written partially"
            );
        }
        entry.settle(value);
    }
}

fn check_services(http: &Http, ledgers: &mut [Ledger], said: &str) {
    let rows = http.get("/v1/health/service/app").ok().json();
    let known: usize = ledgers
        .iter()
        .flat_map(Ledger::values)
        .filter(|entry| touched(entry))
        .count();
    assert!(
        rows.as_array().expect("an array").len() <= known,
        "{said}: more instances than were registered: {rows}"
    );
    for (id, entry) in ledgers.iter_mut().flat_map(|ledger| ledger.iter_mut()) {
        let row = rows
            .as_array()
            .expect("an array")
            .iter()
            .find(|row| row["Service"]["ID"] == *id.as_str());
        let value = row.map(|row| row["Service"]["Port"].as_u64().expect("a port"));
        assert!(
            entry.allows(value),
            "{said}: {id} has the value {value:?}, but the ledger {entry:?}"
        );
        if let (Some(row), Some(value)) = (row, value) {
            let own = format!("check-{id}");
            let check = row["Checks"]
                .as_array()
                .expect("an array")
                .iter()
                .find(|check| check["CheckID"] == *own.as_str());
            let check = check.unwrap_or_else(|| panic!("{said}: {id} has no check: {row}"));
            let written = (&row["Service"]["Meta"]["round"], &check["Notes"]);
            assert_eq!(
                written,
                (&json!(value.to_string()), &json!(value.to_string())),
                "{said}: {id} was registered partially"
            );
        }
        entry.settle(value);
    }
}

fn touched(entry: &Entry) -> bool {
    entry.acknowledged.is_some() || entry.unknown.is_some()
}
