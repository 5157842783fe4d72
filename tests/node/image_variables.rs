//! The variables of other images of Consul, which a node does not read.

use std::process::Command;

use callboard_tests::node::{Node, START_LIMIT};
use callboard_tests::process::Process;

const OF_BITNAMI: [(&str, &str); 5] = [
    ("CONSUL_BOOTSTRAP_EXPECT", "3"),
    ("CONSUL_RETRY_JOIN_ADDRESS", "one"),
    ("CONSUL_GOSSIP_KEY", KEY),
    ("CONSUL_ENABLE_UI", "true"),
    ("CONSUL_HTTP_ADDR", "127.0.0.1:1"),
];
const KEY: &str = "MDEyMzQ1Njc4OWFiY2RlZg==";

fn command(flags: &[&str]) -> Command {
    let flags = Vec::from_iter(flags.iter().map(ToString::to_string));
    let mut command = Node::command(None, &flags);
    command.envs(OF_BITNAMI);
    command
}

#[test]
fn a_wish_for_a_cluster_or_encryption_stops_the_start() {
    let mut process = Process::start(&mut command(&[]));
    assert!(!process.wait(START_LIMIT).success());

    let said = process.stderr();
    for name in ["BOOTSTRAP_EXPECT", "GOSSIP_KEY", "RETRY_JOIN_ADDRESS"] {
        assert!(said.contains(&format!("{name} is not read, so")), "{said}");
    }
    assert!(!said.contains(KEY), "{said}");
}

#[test]
fn a_wish_that_a_flag_meets_is_only_logged() {
    let flags = ["-encrypt", KEY, "-retry-join", "127.0.0.1:1"];
    let node = Node::from_command(&mut command(&flags), None);

    let log = node.process.stderr();
    assert!(log.contains("CONSUL_ENABLE_UI is not read"), "{log}");
    assert!(
        !log.contains(KEY) && !log.contains("CONSUL_HTTP_ADDR is"),
        "{log}"
    );
}
