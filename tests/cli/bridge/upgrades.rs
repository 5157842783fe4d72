//! Moves that an earlier release has begun, and its programs after this one has taken over.

use std::process::Command;

use callboard_tests::binaries;
use callboard_tests::consul::Consul;
use callboard_tests::member::{Member, wait_for_voters};
use callboard_tests::node::{MANAGEMENT, Node};
use callboard_tests::port::free_port;
use callboard_tests::process::Process;
use serde_json::json;

use super::pair::{
    LIMIT, Pair, access_control, external, get, port, says, session, set, stop, token,
};
use crate::run::{finish, run};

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

/// Checks that the bridge and the commands of `a75944dd` say what to do, and change nothing.
fn assert_earlier_programs_are_refused(pair: &Pair) {
    let advice = "with the release of the servers";
    let stored = || {
        let keys = "/v1/kv/callboard-bridge/?keys";
        let report = pair.new.get("/v1/operator/bridge");
        [pair.old.get(keys), pair.new.get(keys), report].map(|reply| reply.text())
    };
    let before = stored();

    let bridge = Process::start(&mut of_release("a75944dd", &pair.copying("bridge")));
    for line in [
        "status",
        "move old",
        "overwrite",
        "cutover",
        "finish -force",
        "abort -force",
        "reset",
    ] {
        let command = pair.command(&format!("bridge {line}"));
        let done = finish(&mut of_release("a75944dd", &command));
        assert!(
            done.code == 5 && done.stdout.is_empty() && done.stderr.contains(advice),
            "{line}: {done:?}"
        );
    }
    says(&bridge, advice);
    stop(bridge);
    assert_eq!(stored(), before);
}

#[test]
#[ignore = "cargo verify long bridge"]
fn long_the_commands_of_this_release_end_the_move_of_an_earlier_bridge() {
    for lines in [["status", "abort"], ["cutover", "finish"]] {
        let pair = Pair::start();
        let mut bridge = Process::start(&mut of_release("a75944dd", &pair.copying("bridge")));
        says(&bridge, "bridge is active");
        for line in lines {
            pair.ask(line, 0);
        }
        assert!(bridge.wait(LIMIT).success());
        assert_eq!(pair.old.get("/v1/kv/callboard-bridge/?keys").status, 404);
    }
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

        assert_earlier_programs_are_refused(&pair);
        set(pair.new, "a", "2");
        pair.ask("cutover", 0);
        pair.ask("finish", 0);
        assert_earlier_programs_are_refused(&pair);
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
