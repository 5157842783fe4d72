//! The variables of other images of Consul, which a node does not read.

use callboard_tests::node::Node;
use callboard_tests::problems;

const OF_BITNAMI: [(&str, &str); 5] = [
    ("CONSUL_BOOTSTRAP_EXPECT", "3"),
    ("CONSUL_RETRY_JOIN_ADDRESS", "one"),
    ("CONSUL_GOSSIP_KEY", KEY),
    ("CONSUL_ENABLE_UI", "true"),
    ("CONSUL_HTTP_ADDR", "127.0.0.1:1"),
];
const KEY: &str = "MDEyMzQ1Njc4OWFiY2RlZg==";

fn start(flags: &[&str]) -> Node {
    let flags = Vec::from_iter(flags.iter().map(ToString::to_string));
    Node::from_command(Node::command(None, &flags).envs(OF_BITNAMI), None)
}

#[test]
fn each_is_named_and_a_wish_for_a_cluster_or_encryption_is_a_problem() {
    let node = start(&[]);
    let names = "CONSUL_BOOTSTRAP_EXPECT, CONSUL_GOSSIP_KEY, CONSUL_RETRY_JOIN_ADDRESS\"";
    let _ = problems::until_listed(node.http, "setting", names);

    let log = node.process.stderr();
    assert!(log.contains("CONSUL_ENABLE_UI is not read"), "{log}");
    assert!(log.contains("so this node joins no other"), "{log}");
    assert!(
        !log.contains(KEY) && !log.contains("CONSUL_HTTP_ADDR is"),
        "{log}"
    );
}

#[test]
fn a_wish_that_a_flag_meets_is_no_problem() {
    let node = start(&["-encrypt", KEY]);
    let names = ": CONSUL_BOOTSTRAP_EXPECT, CONSUL_RETRY_JOIN_ADDRESS\"";
    let _ = problems::until_listed(node.http, "setting", names);
}
