//! A clock that is wrong for some seconds leaves nothing behind.

use std::time::Duration;

use callboard_proto::rfc3339;
use callboard_tests::http::Http;
use callboard_tests::member::{LONG, text};
use callboard_tests::node::Node;
use callboard_tests::tools::SteppedClock;
use callboard_tests::wait;
use serde_json::Value;

const LEAF: &str = "/v1/agent/connect/ca/leaf/web";

fn start(offset: &str) -> (Node, SteppedClock) {
    let mut command = Node::command(None, &[]);
    let clock = SteppedClock::of(&mut command, offset);
    (Node::from_command(&mut command, None), clock)
}

/// Whether a leaf or a root is valid by the right clock.
fn is_valid(certificate: &Value) -> bool {
    let now = std::time::UNIX_EPOCH.elapsed().expect("it is after 1970");
    let now = rfc3339::format_seconds(now.as_secs().cast_signed());
    let date = |of_leaf, of_root| text(certificate.get(of_leaf).unwrap_or(&certificate[of_root]));
    (date("ValidAfter", "NotBefore")..date("ValidBefore", "NotAfter")).contains(&now)
}

/// Waits for the certificate after `leaf`, as a sidecar does.
fn next_leaf(node: Http, leaf: &Value) -> Value {
    let index = &leaf["ModifyIndex"];
    let path = format!("{LEAF}?index={index}&wait={:?}", Duration::from_secs(8));
    wait::until("another certificate", LONG, || {
        Some(node.get(&path).ok().json()).filter(|next| next["ModifyIndex"] != *index)
    })
}

fn assert_root_is_valid(node: Http) {
    let roots = node.get("/v1/agent/connect/ca/roots").ok().json();
    let mut all = roots["Roots"].as_array().expect("a list").iter();
    let active = all.find(|root| root["Active"] == true).expect("a root");
    assert!(is_valid(active), "{active}");
}

#[test]
#[ignore = "needs libfaketime: cargo verify"]
fn certificates_from_a_start_with_a_wrong_clock_are_replaced() {
    for offset in ["+1d", "-15y"] {
        let (node, clock) = start(offset);
        let leaf = node.http.get(LEAF).ok().json();
        assert!(!is_valid(&leaf), "{offset}");

        clock.set("+0");
        assert!(is_valid(&next_leaf(node.http, &leaf)), "{offset}");
        assert_root_is_valid(node.http);
    }
}

#[test]
#[ignore = "needs libfaketime: cargo verify"]
fn certificates_are_valid_also_while_the_clock_has_stepped() {
    let (node, clock) = start("+0");
    let mut leaf = node.http.get(LEAF).ok().json();

    for offset in ["+1d", "+0", "-10d", "+0"] {
        clock.set(offset);
        leaf = next_leaf(node.http, &leaf);
        assert!(is_valid(&leaf), "{offset}");
        assert_root_is_valid(node.http);
    }
}
