//! A lock has one holder, whichever side its contenders ask and whichever side leads.

use std::time::Duration;

use callboard_tests::http::Http;
use callboard_tests::process::Process;
use callboard_tests::wait;
use serde_json::json;

use super::pair::{LIMIT, Pair, get, session, set, stop};

#[test]
#[ignore = "needs Consul: cargo verify"]
fn a_lock_keeps_its_one_holder_through_both_cutovers() {
    let pair = Pair::start();
    let bridge = pair.bridge();
    pair.ask("status", 0);
    let [theirs, ours] = [pair.old, pair.new].map(|side| (side, session(side)));
    let lock = |(side, session): &(Http, String), key: &str| {
        set(*side, &format!("{key}?acquire={session}"), "")
    };
    let unlock = |(side, session): &(Http, String), key: &str| {
        set(*side, &format!("{key}?release={session}"), "")
    };
    assert!(lock(&theirs, "theirs") && !lock(&ours, "theirs"));
    assert!(lock(&ours, "ours") && !lock(&theirs, "ours"));
    let mut holder = Process::start(&mut pair.command("lock job 'echo held; exec sleep 600'"));
    assert_eq!(holder.line(LIMIT), "held");
    wait::until_true("the watchdog to run", LIMIT, || {
        pair.old.get("/v1/agent/checks").text().contains("/v1/txn")
    });
    // Its failed transaction has left no lock delay.
    assert!(lock(&ours, "ours"));

    pair.ask("cutover", 0);
    assert_eq!(pair.new.get("/v1/kv/ours").json()[0]["Session"], ours.1);
    assert!(!lock(&ours, "theirs") && !lock(&theirs, "ours"));
    let transaction = json!([{"KV": {"Verb": "lock", "Key": "theirs", "Session": ours.1}}]);
    assert_eq!(pair.new.put("/v1/txn", transaction.to_string()).status, 409);
    assert!(unlock(&theirs, "theirs") && lock(&ours, "theirs") && !lock(&theirs, "theirs"));
    _ = pair.new.delete("/v1/kv/ours").ok();
    pair.ask("status", 0);
    stop(bridge);
    assert!(
        !lock(&theirs, "ours") && lock(&ours, "ours"),
        "a claim needs no bridge once it is made"
    );
    assert!(
        pair.new
            .put(&format!("/v1/kv/new?acquire={}", ours.1), "")
            .text()
            .contains("no bridge runs")
    );
    assert!(holder.is_alive(), "{}", holder.stderr());
    holder.terminate();
    holder.wait(LIMIT);

    let _bridge = pair.bridge();
    assert!(pair.ask("cutover -to consul", 5).contains("is locked"));
    assert!(unlock(&ours, "ours") && unlock(&ours, "theirs"));
    pair.ask("cutover -to consul", 0);
    assert!(lock(&theirs, "ours") && !lock(&(pair.new, session(pair.new)), "ours"));
    pair.ask("status", 0);
}

#[test]
#[ignore = "needs Consul: cargo verify"]
fn an_abort_without_a_bridge_names_the_locks_that_it_takes_and_grants_no_more() {
    let pair = Pair::start();
    let bridge = pair.bridge();
    pair.ask("status", 0);
    // With an index that Callboard has issued too, a holder's query could wait there.
    for value in 0..200 {
        set(pair.new, "callboard-bridge/filler", &value.to_string());
    }
    let theirs = session(pair.old);
    assert!(set(pair.old, &format!("theirs?acquire={theirs}"), ""));
    let holders = ["job", "-n 2 slots"].map(|subject| {
        let line = format!("lock {subject} 'echo held; exec sleep 600'");
        let holder = Process::start(&mut pair.command(&line));
        assert_eq!(holder.line(LIMIT), "held");
        holder
    });
    stop(bridge);

    let said = pair.ask("abort", 0);
    assert!(
        said.contains("loses the lock job/.lock")
            && said.contains("loses its place in the semaphore slots")
            && !said.contains("theirs"),
        "{said}"
    );
    for mut holder in holders {
        assert!(!holder.is_alive(), "{}", holder.stderr());
    }
    assert_eq!(pair.old.get("/v1/kv/theirs").json()[0]["Session"], theirs);

    let ours = session(pair.new);
    let transaction = json!([{"KV": {"Verb": "lock", "Key": "theirs", "Session": ours}}]);
    for path in [
        &format!("/v1/kv/theirs?acquire={ours}"),
        "/v1/kv/slots/.lock?cas=0",
        "/v1/txn",
    ] {
        let refusal = pair.new.put(path, transaction.to_string()).text();
        assert!(refusal.contains("locks belong to Consul"), "{refusal}");
    }
    assert!(set(pair.new, "other?cas=0", "1"));

    pair.import();
    assert!(set(pair.new, &format!("theirs?acquire={ours}"), ""));
}

#[test]
#[ignore = "needs Consul: cargo verify"]
fn a_counter_and_its_watcher_lose_no_write_in_cutovers() {
    let pair = Pair::start();
    set(pair.old, "count", "0");
    let _bridge = pair.bridge();
    pair.ask("status", 0);
    let watcher = Process::start(&mut pair.command("watch -type key -key signal 'cat; echo'"));
    let side = pair.new;
    let mut count = 0;
    for (to, value) in [("callboard", "Y2FsbGJvYXJk"), ("consul", "Y29uc3Vs")] {
        let mut cutover = Process::start(&mut pair.command(&format!("bridge cutover -to {to}")));
        while cutover.is_alive() {
            let seen = side.get("/v1/kv/count?raw").ok();
            assert_eq!(seen.text(), count.to_string());
            count += u32::from(set(
                side,
                &format!("count?cas={}", seen.index()),
                &(count + 1).to_string(),
            ));
        }
        assert!(cutover.wait(LIMIT).success(), "{}", cutover.stderr());
        set(side, "signal", to);
        wait::until_true("the watcher", Duration::from_secs(30), || {
            watcher.stdout().contains(value)
        });
    }
    assert!(count > 0 && get(pair.old, "count") == count.to_string());
}
