//! Replays the recordings of a real Consul 1.10 and writes the results to the conformance pages.
//!
//! The HTTP requests come first, since the DNS queries need the data that they write.

use callboard_tests::node::Node;

use crate::wire::{acl_differences, differences, names, replay, table};

const HTTP: &str = include_str!("data/http.jsonl");
const ACL: &str = include_str!("data/acl.jsonl");

#[test]
fn responses_equal_the_recording_or_differ_as_intended() {
    let folder = tempfile::tempdir().expect("a temporary directory can be made");
    let node = Node::durable(folder.path());
    let played = replay::play(HTTP, node.http, differences::all());
    assert!(played.rows.len() > 150, "the recording is complete");
    played.check();
    let (rows, unexplained) = names::ask_all(node.dns());
    assert!(
        unexplained.is_empty(),
        "{} unexplained DNS responses:\n{}",
        unexplained.len(),
        unexplained.join("\n")
    );
    table::write("http", "HTTP API without access control", &played.rows);
    table::write("dns", "DNS", &rows);
}

#[test]
fn responses_with_access_control_equal_the_recording_or_differ_as_intended() {
    let folder = tempfile::tempdir().expect("a temporary directory can be made");
    let node = Node::guarded(folder.path(), serde_json::json!({"default_policy": "deny"}));
    let played = replay::play(ACL, node.http, acl_differences::all());
    assert!(played.rows.len() > 80, "the recording is complete");
    played.check();
    table::write(
        "acl",
        "HTTP API with access control, default policy deny",
        &played.rows,
    );
}
