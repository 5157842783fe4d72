//! Restarts of the bridge, writes on the wrong side, and moves that do not end as planned.

use std::process::Command;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};

use callboard_tests::consul::Consul;
use callboard_tests::http::Http;
use callboard_tests::member::{Member, wait_for_voters};
use callboard_tests::node::{MANAGEMENT, Node};
use callboard_tests::port::free_port;
use callboard_tests::process::Process;
use callboard_tests::{binaries, wait};
use serde_json::json;

use super::pair::{
    LIMIT, Pair, access_control, external, get, port, says, session, set, stop, token,
};
use super::relay::Relay;
use crate::run::{finish, run};

#[test]
#[ignore = "needs Consul: cargo verify"]
fn restarts_invent_no_conflict_and_forget_none() {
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
    pair.ask("abort -force", 0);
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
    let bridge = Process::start(&mut pair.copying("bridge"));
    says(&bridge, "key lock is locked in Callboard");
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
    let _bridge = Process::start(Command::new(binaries::control()).args(line.split(' ')));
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

/// The same command with the program of a released commit.
fn of_release(commit: &str, present: &Command) -> Command {
    let mut command = Command::new(binaries::released(commit));
    command.args(present.get_args()).envs(
        present
            .get_envs()
            .map(|(name, value)| (name, value.unwrap())),
    );
    command
}

#[test]
#[ignore = "cargo verify long bridge"]
fn long_a_move_goes_on_after_an_upgrade_of_server_and_bridge() {
    for command in ["status", "cutover"] {
        let released = |present| of_release("a75944dd", &present);
        let data = tempfile::tempdir().unwrap();
        // Consul calls the server at the address that it had.
        let http_port = free_port().to_string();
        let flags = [&access_control(MANAGEMENT), "-http-port", &http_port];
        let mut pair = Pair::start();
        let mut server = released(Node::command(Some(data.path()), &flags.map(str::to_owned)));
        pair.node = Node::from_command(&mut server, Some(data.path()));
        external(pair.old, "db", 9);
        set(pair.old, "a", "1");
        let bridge = Process::start(&mut released(pair.copying("bridge")));
        says(&bridge, "bridge is active");
        let done = finish(&mut released(pair.command(&format!("bridge {command}"))));
        assert_eq!(done.code, 0, "{done:?}");
        let snapshot = pair
            .node
            .http
            .with_token(MANAGEMENT)
            .get("/v1/snapshot")
            .ok()
            .body;
        stop(bridge);

        let copy = Node::dev();
        _ = copy.http.put("/v1/snapshot", &snapshot).ok();
        assert!(set(copy.http, "a", "copy") && get(pair.old, "a") == "1");
        assert_eq!(
            copy.http.get("/v1/kv/callboard-bridge/state/move").status,
            404
        );
        assert!(run(&copy, "status").stdout.contains("bridge resume"));

        pair.node.process.kill();
        pair.node = Node::durable_with(data.path(), &flags);
        pair.new = pair.node.http.with_token(MANAGEMENT);
        let _bridge = pair.bridge();
        let leads = pair.ask("status", 0).contains("Callboard leads");
        assert_eq!(leads, command == "cutover");
        for path in ["kv", "history/kv"] {
            let left = pair
                .new
                .get(&format!("/v1/{path}/callboard-bridge/state/move"));
            assert!(!left.text().contains("Value"), "{}", left.text());
        }

        set(pair.new, "a", "2");
        pair.ask("cutover", 0);
        pair.ask("finish", 0);
        assert_eq!(get(pair.old, "a"), "2");
        assert_eq!(port(pair.new, "db"), Some(9));
    }
}

#[test]
#[ignore = "cargo verify long bridge"]
fn long_a_move_that_release_0_3_1_began_goes_on() {
    for command in ["status", "cutover"] {
        let pair = Pair::start();
        let released = |present| of_release("ed799add", &present);
        external(pair.old, "db", 9);
        set(pair.old, "a", "1");
        let holder = session(pair.old);
        set(pair.old, &format!("lock?acquire={holder}"), "");
        let own = token(pair.new, &json!({}));
        let revoked = token(pair.old, &json!({}));
        let bridge = Process::start(&mut released(pair.copying("bridge")));
        assert_eq!(
            finish(&mut released(pair.command(&format!("bridge {command}")))).code,
            0
        );
        stop(bridge);
        // That release copies Callboard's own tokens at its cutover.
        let before = pair.accept(&own);
        _ = pair.old.delete(&revoked.path).ok();
        let _bridge = pair.bridge();
        assert_eq!(
            pair.ask("status", 0).contains("Callboard leads"),
            command == "cutover"
        );
        assert_eq!(
            [pair.accept(&own), pair.accept(&revoked)],
            [before, [false; 2]]
        );
        set(pair.new, "a", "2");
        assert!(!set(
            pair.new,
            &format!("lock?acquire={}", session(pair.new)),
            ""
        ));
        pair.ask("cutover", 0);
        pair.ask("finish", 0);
        assert_eq!(
            (get(pair.old, "a").as_str(), port(pair.new, "db")),
            ("2", Some(9))
        );
    }
}

#[test]
#[ignore = "cargo verify long bridge"]
fn long_a_move_goes_on_while_its_servers_are_upgraded_one_by_one() {
    let directory = tempfile::tempdir().unwrap();
    let consul = Consul::dev();
    let released = binaries::released("a75944dd");
    let ports = [(); 3].map(|()| [(); 3].map(|()| free_port()));
    let start = |program: &std::path::Path, at: usize| {
        let [http, rpc, gossip] = ports[at];
        let flags = format!(
            "-server -bootstrap-expect 3 -http-port {http} -server-port {rpc} -serf-lan-port \
             {gossip} -retry-join 127.0.0.1:{} -retry-interval 1s",
            ports[(at + 1) % 3][2]
        );
        let flags = Vec::from_iter(flags.split(' '));
        Member::at(
            "127.0.0.1",
            Command::new(program),
            &format!("s{at}"),
            directory.path(),
            &flags,
            "{}",
        )
    };
    let mut servers = [0, 1, 2].map(|at| start(&released, at));
    wait_for_voters(&servers);

    let addresses = ports
        .map(|[http, ..]| format!("127.0.0.1:{http}"))
        .join(",");
    let command = |program: &std::path::Path, line: &str| {
        let mut command = Command::new(program);
        command.args(format!("bridge {line} -http-addr {addresses}").split(' '));
        command
    };
    let succeeds = |line: &str| {
        let done = finish(&mut command(&binaries::control(), line));
        assert_eq!(done.code, 0, "{line}: {done:?}");
    };
    let line = format!("consul -from {}", consul.http.address);
    let earlier = Process::start(&mut command(&released, &line));
    says(&earlier, "bridge is active");
    succeeds("status");
    let holder = session(servers[0].http);
    assert!(set(servers[0].http, &format!("lock?acquire={holder}"), ""));

    for at in 0..3 {
        servers[at].process.kill();
        servers[at] = start(&binaries::control(), at);
        wait_for_voters(&servers);
        for server in &servers {
            let value = format!("{at} {}", server.name);
            assert!(set(server.http, "a", &value) && get(consul.http, "a") == value);
        }
    }

    stop(earlier);
    let bridge = Process::start(&mut command(&binaries::control(), &line));
    says(&bridge, "The bridge is active");
    succeeds("status");
    assert_eq!(
        servers[0]
            .http
            .get("/v1/kv/callboard-bridge/state/?keys")
            .text()
            .matches("state/")
            .count(),
        0
    );
    assert_eq!(
        servers[0].http.get("/v1/kv/lock").json()[0]["Session"],
        holder
    );
    let _ = servers[0]
        .http
        .put(&format!("/v1/kv/lock?release={holder}"), "")
        .ok();
    succeeds("cutover");
    succeeds("finish");
}
