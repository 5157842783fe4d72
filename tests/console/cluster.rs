//! The pages of keys, sessions, events, the cluster and access control.

use callboard_tests::node::{MANAGEMENT, Node};
use serde_json::json;

use crate::harness::run;

#[test]
#[ignore = "needs Chromium: cargo verify"]
fn keys_are_found_edited_and_moved() {
    run("keys.mjs", Node::dev(), &[]);
}

#[test]
#[ignore = "needs Chromium: cargo verify"]
fn operators_see_and_change_the_cluster() {
    run("cluster.mjs", Node::dev(), &[]);
}

#[test]
#[ignore = "needs Chromium: cargo verify"]
fn tokens_roles_and_policies_are_managed() {
    let folder = tempfile::tempdir().expect("creating a temporary directory succeeds");
    let node = Node::guarded(folder.path(), json!({"default_policy": "deny"}));
    run("access.mjs", node, &[MANAGEMENT]);
}
