//! A move that a release has begun goes on. A fixture has the server's data directory, its
//! snapshot, and a snapshot of Consul.

use std::path::Path;
use std::process::Command;

use callboard_tests::consul::Consul;
use callboard_tests::node::{MANAGEMENT, Node};
use callboard_tests::port::{free_port, reserve};
use callboard_tests::process::Process;
use callboard_tests::stored::{Fixture, Release, since};
use serde_json::json;

use super::pair::{
    Pair, THEIRS, Token, access_control, external, get, port, says, session, set, stop, token,
};
use crate::run::{finish, run};

/// Consul refuses a stored node whose name belongs to another id.
const CONSUL_NODE_ID: &str = "-node-id=7f0c8a52-1d4e-4b6a-9c3f-5e2d8b1a6c70";

#[test]
#[ignore = "needs Consul: cargo verify"]
fn a_move_that_consul_leads_goes_on() {
    for release in since("ed799add") {
        let record = |fixture: &Fixture| record(fixture, "status");
        goes_on(&Fixture::open(*release, "move", record), false);
    }
}

#[test]
#[ignore = "needs Consul: cargo verify"]
fn a_move_goes_on_after_its_cutover() {
    for release in since("ed799add") {
        let record = |fixture: &Fixture| record(fixture, "cutover");
        goes_on(&Fixture::open(*release, "cutover", record), true);
    }
}

#[test]
#[ignore = "needs Consul: cargo verify"]
fn a_move_in_a_snapshot_is_suspended() {
    for release in since("a75944dd") {
        let fixture = Fixture::open(*release, "move", |fixture| record(fixture, "status"));
        let copy = Node::dev();
        _ = copy.http.put("/v1/snapshot", fixture.read("snapshot")).ok();

        // Consul is away, so the write would fail if it were forwarded.
        assert!(set(copy.http, "a", "copy"));
        let state = copy.http.get("/v1/kv/callboard-bridge/state/move");
        assert_eq!(state.status, 404);
        assert!(run(&copy, "status").stdout.contains("bridge resume"));
    }
}

fn goes_on(fixture: &Fixture, callboard_leads: bool) {
    // Each side calls the other at the address that it has stored.
    let expected = fixture.expected();
    let [of_consul, of_node]: [u16; 2] = serde_json::from_value(expected["ports"].clone()).unwrap();
    reserve(of_consul);
    reserve(of_node);
    let flags = [
        &access_control(MANAGEMENT),
        "-http-port",
        &of_node.to_string(),
    ];
    let node = Node::durable_with(&fixture.path().join("data"), &flags);
    let pair = Pair::of(start_consul(of_consul), node);
    _ = pair.old.put("/v1/snapshot", fixture.read("consul")).ok();

    // Only the stored ledger tells that this token came from Consul, and so has to go.
    let text = |name: &str| expected[name].as_str().unwrap().to_owned();
    let revoked = Token {
        path: text("path"),
        secret: text("secret").leak(),
    };
    _ = pair.old.delete(&revoked.path).ok();

    let _bridge = pair.bridge();
    let status = pair.ask("status", 0);
    assert_eq!(status.contains("Callboard leads"), callboard_leads);
    assert_eq!(pair.accept(&revoked), [false; 2]);
    for path in ["kv", "history/kv"] {
        let state = format!("/v1/{path}/callboard-bridge/state/move");
        let left = pair.new.get(&state).text();
        assert!(!left.contains("Value"), "{left}");
    }

    assert_eq!(get(pair.new, "a"), "1");
    set(pair.new, "a", "2");
    let contender = session(pair.new);
    assert!(!set(pair.new, &format!("lock?acquire={contender}"), ""));

    pair.ask("cutover", 0);
    pair.ask("finish", 0);
    assert_eq!(get(pair.old, "a"), "2");
    assert_eq!(port(pair.new, "db"), Some(9));
}

/// Begins a move with the released programs, and runs one subcommand of `bridge`.
fn record(fixture: &Fixture, command: &str) {
    let release = fixture.release;
    let node = start_server(release, &fixture.path().join("data"));
    let pair = Pair::of(start_consul(free_port()), node);
    external(pair.old, "db", 9);
    set(pair.old, "a", "1");
    set(pair.old, &format!("lock?acquire={}", session(pair.old)), "");
    let Token { path, secret } = token(pair.old, &json!({}));
    let ports = [pair.old, pair.new].map(|side| side.address.port());
    fixture.set_expected(&json!({"path": path, "secret": secret, "ports": ports}));

    let bridge = Process::start(&mut of_release(release, &pair.copying("bridge")));
    if release.is_since("a75944dd") {
        says(&bridge, "bridge is active");
    }
    let command = pair.command(&format!("bridge {command}"));
    let done = finish(&mut of_release(release, &command));
    assert_eq!(done.code, 0, "{done:?}");
    stop(bridge);

    fixture.write("snapshot", pair.new.get("/v1/snapshot").ok().body);
    fixture.write("consul", pair.old.get("/v1/snapshot").ok().body);
}

fn start_consul(port: u16) -> Consul {
    Consul::at(
        port,
        &["-node=old", CONSUL_NODE_ID, &access_control(THEIRS)],
    )
}

fn start_server(release: Release, data: &Path) -> Node {
    let present = Node::command(Some(data), &[access_control(MANAGEMENT)]);
    Node::from_command(&mut of_release(release, &present), Some(data))
}

/// The same command with the program of a release.
fn of_release(release: Release, present: &Command) -> Command {
    let variables = present.get_envs();
    let mut command = Command::new(release.control());
    command.args(present.get_args());
    command.envs(variables.map(|(name, value)| (name, value.unwrap())));
    command
}
