//! Restarts of the bridge, writes on the wrong side, and moves that do not end as planned.

use std::process::Command;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};

use callboard_tests::http::Http;
use callboard_tests::node::Node;
use callboard_tests::process::Process;
use callboard_tests::{binaries, wait};
use serde_json::json;

use super::pair::{LIMIT, Pair, external, get, port, says, session, set, stop, token};
use super::relay::Relay;
use crate::run::{finish, run};

#[test]
#[ignore = "needs Consul: cargo verify long bridge"]
fn long_restarts_invent_no_conflict_and_forget_none() {
    let pair = Pair::start();
    let mut bridge = pair.bridge();
    for (leader, command) in [(pair.old, "status"), (pair.new, "cutover")] {
        pair.ask(command, 0);
        for restart in 0..4 {
            for write in 0..60 {
                set(
                    leader,
                    &format!("k{}", write % 20),
                    &format!("{command} {restart} {write}"),
                );
            }
            stop(bridge);
            bridge = pair.bridge();
        }
        pair.ask("status", 0);
    }
    assert_eq!(get(pair.old, "k19"), "cutover 3 59");
    stop(bridge);
    set(pair.old, "k1", "theirs");
    set(pair.new, "k1", "ours");
    _ = pair.new.delete("/v1/kv/k2").ok();
    let first = pair.bridge();
    let second = pair.bridge();
    stop(first);
    says(&second, "Callboard leads");
    assert!(
        pair.ask("status", 8)
            .contains("conflict: key k1: written in Consul")
    );
    assert_eq!([get(pair.old, "k1"), get(pair.old, "k2")], ["theirs", ""]);
    pair.ask("finish", 5);
    pair.ask("overwrite", 0);
    assert_eq!(get(pair.old, "k1"), "ours");
    set(pair.old, "k1", "theirs");
    pair.ask("cutover -to consul", 5);
    pair.ask("cutover -to consul -force", 0);
    pair.ask("cutover", 0);
    assert_eq!(get(pair.new, "k1"), "theirs");
}

#[test]
#[ignore = "needs Consul: cargo verify"]
fn a_restarted_bridge_completes_a_cutover() {
    let pair = Pair::start();
    let bridge = pair.bridge();
    pair.ask("status", 0);
    let holder = session(pair.new);
    set(pair.new, &format!("a?acquire={holder}"), "1");
    let mut cutover = Process::start(&mut pair.command("bridge cutover"));
    wait::until_true("the cutover to begin", LIMIT, || {
        !pair
            .new
            .get("/v1/operator/bridge/row/board")
            .ok()
            .text()
            .contains(r#"{"Leading":"Consul"}"#)
    });
    stop(bridge);
    let _bridge = pair.bridge();
    assert!(cutover.wait(LIMIT).success());
    assert_eq!(
        pair.new.get("/v1/kv/a?bridge=Callboard").json()[0]["Session"],
        holder
    );
}

#[test]
#[ignore = "needs Consul: cargo verify"]
fn a_write_to_a_mirrored_node_reaches_its_original_or_is_reported() {
    let pair = Pair::start();
    external(pair.old, "db", 1);
    external(pair.new, "cache", 1);
    let _bridge = pair.bridge();
    assert!(!pair.ask("status", 0).contains("undone"));
    external(pair.new, "db", 2);
    external(pair.old, "cache", 2);
    let status = pair.ask("status", 0);
    assert!(
        status.contains("node cache: a write to its mirror in Consul was undone")
            && !status.contains("node db"),
        "{status}"
    );
    assert_eq!([port(pair.old, "db"), port(pair.new, "db")], [Some(2); 2]);
    let both =
        ["db", "cache"].map(|node| json!({"Node": {"Verb": "delete", "Node": {"Node": node}}}));
    assert!(
        pair.new
            .put("/v1/txn", json!(both).to_string())
            .text()
            .contains("split it")
    );
    assert!(
        pair.new
            .put("/v1/agent/service/register?node=db", r#"{"Name": "a"}"#)
            .text()
            .contains("has not moved")
    );
    pair.new
        .put_json("/v1/catalog/deregister", &json!({"Node": "db"}));
    wait::until_true("the mirror to go", LIMIT, || port(pair.new, "db").is_none());
}

#[test]
#[ignore = "needs Consul: cargo verify"]
fn abort_needs_no_bridge_and_a_second_move_knows_what_was_revoked() {
    let pair = Pair::start();
    let revoked = token(pair.old, &json!({}));
    external(pair.new, "cache", 1);
    let bridge = pair.bridge();
    pair.ask("status", 0);
    pair.ask("cutover", 0);
    let holder = session(pair.new);
    assert!(set(pair.new, &format!("lock?acquire={holder}"), ""));
    stop(bridge);
    pair.ask("reset", 5);
    assert!(pair.ask("abort", 5).contains("cutover -to consul"));
    assert!(pair.ask("abort -force", 0).contains("loses the lock lock"));
    assert!(pair.new.get("/v1/kv/lock").json()[0]["Session"].is_null());
    for path in [
        "internal/ui/nodes",
        "kv/?keys",
        "session/list",
        "agent/checks",
    ] {
        let left = pair.old.get(&format!("/v1/{path}")).ok().text();
        assert!(!left.contains("callboard-bridge"), "{path}: {left}");
    }
    assert!(set(
        pair.old,
        &format!("lock?acquire={}", session(pair.old)),
        ""
    ));
    assert_eq!(pair.new.get("/v1/operator/bridge").json()["Moving"], false);
    _ = pair.old.delete(&revoked.path).ok();
    assert!(
        finish(&mut pair.copying("bridge"))
            .stderr
            .contains("given up")
    );

    pair.ask("reset", 0);
    let holder = session(pair.new);
    assert!(set(pair.new, &format!("late?acquire={holder}"), ""));
    let bridge = Process::start(&mut pair.copying("bridge"));
    says(&bridge, "key late is locked in Callboard");
    _ = pair
        .new
        .put(&format!("/v1/session/destroy/{holder}"), "")
        .ok();
    says(&bridge, "bridge is active");
    pair.ask("status", 0);
    assert_eq!(pair.accept(&revoked), [false; 2]);
}

#[test]
#[ignore = "needs Consul: cargo verify"]
fn a_forced_finish_goes_on_with_the_copy_when_consul_is_lost() {
    let mut pair = Pair::start();
    external(pair.old, "db", 9);
    set(pair.old, "a", "1");
    let mut bridge = pair.bridge();
    pair.ask("status", 0);
    pair.consul.process.kill();
    assert!(get(pair.new, "a").contains("belongs to Consul"));
    pair.ask("status", 8);
    pair.ask("finish", 5);
    assert!(pair.ask("finish -force", 0).contains("not removed"));
    assert!(bridge.wait(LIMIT).success());
    assert_eq!(
        (get(pair.new, "a").as_str(), port(pair.new, "db")),
        ("1", Some(9))
    );
}

#[test]
#[ignore = "needs Consul: cargo verify"]
fn servers_that_cannot_reach_consul_serve_the_copy_and_refuse_writes() {
    let mut pair = Pair::start();
    // After the bridge has written this key, only a server asks for it without `raw`.
    let is_written = AtomicBool::new(false);
    let is_of_server = move |target: &str| {
        target.trim_end_matches('?').ends_with("pairing") && is_written.swap(true, Relaxed)
    };
    pair.from = Relay::start(pair.from, move |target| {
        is_of_server(target).then(|| (403, "no".to_owned()))
    })
    .address;
    let _bridge = pair.bridge();
    assert!(
        pair.ask("status", 0)
            .contains("Callboard refuses the writes")
    );
    set(pair.old, "a", "1");
    wait::until_true("the copy", LIMIT, || get(pair.new, "a") == "1");
    for path in ["/v1/kv/a", "/v1/session/create"] {
        assert!(pair.new.put(path, "").text().contains("cannot reach"));
    }
    pair.ask("cutover", 0);
    assert!(set(pair.new, "a", "2"));
}

#[test]
fn a_callboard_can_take_the_place_of_consul() {
    let [old, new] = [Node::dev(), Node::dev()];
    let line = format!(
        "bridge consul -from {} -http-addr {}",
        old.http.address, new.http.address
    );
    let bridge = Process::start(Command::new(binaries::control()).args(line.split(' ')));
    says(&bridge, "bridge is active");
    for command in ["status", "cutover"] {
        let done = run(&new, &format!("bridge {command}"));
        assert_eq!(done.code, 0, "{done:?}");
        set(new.http, "a", command);
        wait::until_true("the write", LIMIT, || get(old.http, "a") == command);
    }
}

#[test]
#[ignore = "needs Consul: cargo verify"]
fn a_mirror_that_consul_removes_between_two_writes_is_completed() {
    let mut pair = Pair::start();
    let old = pair.old;
    external(pair.new, "db", 9);
    let was_removed = AtomicBool::new(false);
    let relay = Relay::start(pair.from, move |target| {
        let has_node = || !old.get("/v1/catalog/node/db").json().is_null();
        if target.starts_with("/v1/catalog/register")
            && has_node()
            && !was_removed.swap(true, Relaxed)
        {
            old.put_json("/v1/catalog/deregister", &json!({"Node": "db"}));
        }
        None
    });
    pair.from = relay.address;
    let _bridge = pair.bridge();
    pair.ask("status", 0);
    let address = |side: Http| side.get("/v1/catalog/service/db").json()[0]["Address"].take();
    assert_eq!(address(old), address(pair.new));
}
