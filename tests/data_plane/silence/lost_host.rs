//! A host that loses its link, so that no connection to it is closed.
#![allow(clippy::print_stdout, reason = "the tests print figures")]

use std::io::{BufRead as _, ErrorKind, Read as _, Write as _};
use std::time::{Duration, Instant};

use callboard_tests::lan::Lan;
use callboard_tests::needs;
use callboard_tests::node::Node;
use callboard_tests::process::Process;
use serde_json::json;

use super::{application, register, until_critical};
use crate::upstreams::stage::{LIMIT, Lines, Sidecar};

/// A loose bound on the time in which a lost host is noticed.
const END_LIMIT: Duration = Duration::from_secs(50);

/// A silent instance of `web` on another host, and a caller.
struct Stage {
    caller: Sidecar,
    node: Node,
    _server: Process,
    lan: Lan,
}

impl Stage {
    fn start() -> Self {
        let lan = Lan::make("silence", 1);
        let mut python = lan.host(0).inside(&needs::program("python3"));
        python.args(["-c", include_str!("events.py"), &lan.address(0)]);
        let server = Process::start(&mut python);
        let port = server.line(LIMIT).trim().parse().unwrap();

        let node = Node::dev();
        let check = json!({"TTL": "1h", "Status": "passing"});
        let fields = json!({"Address": lan.address(0), "Check": check});
        register(&node.http, "web", "lost", port, fields);
        let settings = "upstreams = ['web=0', 'web=0,name=raw,protocol=tcp']";
        Self {
            caller: Sidecar::start(&node, settings).ready(),
            node,
            _server: server,
            lan,
        }
    }

    fn subscribe(&self) -> Lines {
        let mut events = Lines::tunnel(self.caller.port("web"), "GET / HTTP/1.1").unwrap();
        let mut lines = events.0.by_ref().lines();
        assert!(lines.any(|line| line.unwrap().starts_with("data")));
        events
    }

    fn connect(&self) -> Lines {
        let mut connection = Lines::open(self.caller.port("raw")).unwrap();
        assert_eq!(connection.ask("?").unwrap(), "lost");
        connection
    }

    /// Returns when that was.
    fn lose_host(&self) -> Instant {
        self.lan.set_lost(0, true);
        let lost_at = Instant::now();
        let last_heartbeat = json!({"Name": "beat", "CheckID": "service:lost", "ServiceID": "lost",
            "TTL": "1s", "Status": "passing"});
        let http = &self.node.http;
        http.put_json("/v1/agent/check/register", &last_heartbeat);
        until_critical(http, "web", "lost");
        lost_at
    }
}

fn assert_ends(what: &str, mut connection: Lines, lost_at: Instant) {
    let socket = connection.0.get_ref();
    socket.set_read_timeout(Some(END_LIMIT)).unwrap();
    let read = connection.0.read_to_end(&mut Vec::new());
    let is_open = read.is_err_and(|error| error.kind() == ErrorKind::WouldBlock);
    assert!(!is_open, "{what}");
    let took = lost_at.elapsed();
    println!("figure: {what} ended {took:.0?} after the loss of its host");
}

#[test]
#[ignore = "needs root, nft and Python: cargo verify"]
fn connections_and_streams_leave_a_lost_host_for_another() {
    let stage = Stage::start();
    let events = stage.subscribe();
    let idle = stage.connect();
    let mut writing = stage.connect();
    let peer = application("peer");
    register(&stage.node.http, "web", "peer", peer, json!({}));

    let lost_at = stage.lose_host();
    writing.0.get_mut().write_all(b"?\n").unwrap();
    assert_ends("a connection with a write", writing, lost_at);
    assert_ends("an idle connection", idle, lost_at);
    assert_ends("a stream of events", events, lost_at);
    let logged = ["closed a connection", "its host acknowledges no packet"];
    stage.caller.logs(&logged);
}

#[test]
#[ignore = "needs root, nft and Python: cargo verify long unheard"]
fn long_events_of_the_only_instance_end_with_its_host_and_a_pool_outlasts_a_short_loss() {
    let stage = Stage::start();
    let events = stage.subscribe();
    let mut pooled = stage.connect();

    let lost_at = stage.lose_host();
    assert_ends("a stream of events without a peer", events, lost_at);
    stage.lan.set_lost(0, false);
    assert_eq!(pooled.ask("?").unwrap(), "lost");
}
