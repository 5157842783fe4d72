//! Large and busy registries, and what the bridge costs Consul.
#![allow(clippy::print_stdout, reason = "the suite prints figures")]

use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::thread;
use std::time::{Duration, Instant};

use callboard_tests::process::Process;
use callboard_tests::{usage, wait};
use serde_json::json;

use super::pair::{LIMIT, Pair, get, set, token};
use super::relay::Relay;

fn tokens_arrive(count: usize, rate: u32) {
    let folder = tempfile::tempdir().unwrap();
    let mut pair = Pair::with(&[&format!("-config-dir={}", folder.path().display())], &[]);
    let old = pair.old;
    let mut tokens = Vec::from_iter((0..count).map(|_| token(old, &json!({}))));
    std::fs::write(
        folder.path().join("rate.hcl"),
        format!("limits {{ rpc_rate = {rate} rpc_max_burst = {rate} }}"),
    )
    .unwrap();
    _ = old.put("/v1/agent/reload", "").ok();
    let vanishing = tokens.split_off(count - count / 10);
    let requests = AtomicUsize::new(0);
    let paths = Vec::from_iter(vanishing.iter().map(|token| token.path.clone()));
    // A tenth of the tokens is replaced between the list and their own read, and every 50th request
    // fails.
    let relay = Relay::start(pair.from, move |target| {
        if paths.iter().any(|path| path == target) {
            wait::until_true("a deletion", LIMIT, || old.delete(target).status != 429);
            wait::until_true("a creation", LIMIT, || {
                old.put("/v1/acl/token", "{}").status != 429
            });
        }
        (target.starts_with("/v1/acl/") && requests.fetch_add(1, Relaxed) % 50 == 49)
            .then(|| (503, String::new()))
    });
    pair.from = relay.address;
    let began = Instant::now();
    let _bridge = pair.bridge();
    pair.ask("status", 0);
    println!(
        "figure: {count} changing tokens are copied in {:.1?} with rpc_rate = {rate}",
        began.elapsed()
    );
    assert!(
        tokens
            .iter()
            .all(|token| pair.new.get(&token.path).status == 200)
    );
    assert!(
        vanishing
            .iter()
            .all(|token| pair.new.get(&token.path).status != 200)
    );
}

#[test]
#[ignore = "needs Consul: cargo verify long bridge"]
fn long_tokens_arrive_although_reads_fail_and_are_limited() {
    tokens_arrive(200, 100);
}

/// The requests and bytes of the next seconds.
fn traffic(relay: &Relay, seconds: u64, work: impl FnOnce()) -> (usize, usize) {
    wait::until_true("a quiet second", LIMIT, || {
        relay.take();
        thread::sleep(Duration::from_secs(1));
        relay.take().is_empty()
    });
    work();
    thread::sleep(Duration::from_secs(seconds));
    let requests = relay.take();
    (
        requests.len(),
        requests.iter().map(|(_, bytes)| bytes).sum(),
    )
}

fn costs_stay_small(keys: usize, idle: u64) {
    let mut pair = Pair::start();
    for first in (0..keys).step_by(50) {
        let set = |at| {
            json!({
                "KV": {
                    "Verb": "set",
                    "Key": format!("a-key-with-a-name-of-usual-length-{at}"),
                    "Value": "AAAA",
                },
            })
        };
        pair.old
            .put_json("/v1/txn", &(first..first + 50).map(set).collect());
    }
    for port in 1..=200 {
        let service = json!({"Service": "web", "ID": format!("web-{port}"), "Port": port});
        pair.old.put_json(
            "/v1/catalog/register",
            &json!({"Node": format!("h{}", port % 20), "Address": "127.0.0.9", "Service": service}),
        );
    }
    let relay = Relay::start(pair.from, |_| None);
    pair.from = relay.address;
    let _bridge = pair.bridge();
    pair.ask("status", 0);
    // Its first result is a change of the catalog.
    for side in [pair.old, pair.new] {
        wait::until_true("the watchdog", LIMIT, || {
            side.get("/v1/agent/checks").text().contains("/v1/txn")
        });
    }
    pair.ask("status", 0);
    let (requests, bytes) = traffic(&relay, idle, || ());
    println!(
        "figure: an idle bridge with {keys} keys and 200 instances: {requests} requests and \
         {bytes} bytes in {idle} s"
    );
    assert!(requests as u64 <= 10 + idle);
    for leader in ["consul", "callboard"] {
        let began = Instant::now();
        pair.ask(&format!("cutover -to {leader}"), 0);
        let cutover = began.elapsed();
        pair.ask("status", 0);
        let (requests, bytes) = traffic(&relay, 1, || {
            set(pair.new, "a", leader);
            wait::until_true("the write", LIMIT, || get(pair.old, "a") == leader);
        });
        println!(
            "figure: one write among {keys} keys while {leader} leads: {requests} requests, \
             {bytes} bytes; cutover {cutover:.1?}"
        );
        assert!(bytes < 30_000, "the names of 1,000 keys alone have more");
    }
}

#[test]
#[ignore = "needs Consul: cargo verify long bridge"]
fn long_an_idle_bridge_is_quiet_and_a_write_does_not_cost_the_other_keys() {
    costs_stay_small(1000, 4);
}

#[test]
#[ignore = "cargo verify long bridge"]
fn long_large_registries_are_bridged() {
    tokens_arrive(1500, 100);
    costs_stay_small(1000, 30);
    costs_stay_small(100_000, 30);
}

#[test]
#[ignore = "cargo verify long bridge"]
fn long_500_mb_of_values_are_imported_in_bounded_memory() {
    let pair = Pair::start();
    let value = "x".repeat(500_000);
    for key in 0..1000 {
        set(pair.old, &key.to_string(), &value);
    }
    let mut import = Process::start(&mut pair.copying("import"));
    let mut peak = 0;
    while import.is_alive() {
        peak = peak.max(usage::resident(import.pid()).map_or(0, |resident| resident.own));
        thread::sleep(Duration::from_millis(20));
    }
    assert!(import.wait(LIMIT).success() && get(pair.new, "999") == value);
    println!("figure: an import of 500 MB needs {} MB", peak / 1_000_000);
    assert!((1_000_000..250_000_000).contains(&peak));
}
