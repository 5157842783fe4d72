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

#[test]
#[ignore = "needs Chromium: cargo verify"]
fn editors_lose_no_input() {
    run("editors.mjs", Node::dev(), &[]);
}

#[test]
#[ignore = "needs Chromium: cargo verify"]
fn an_overwritten_key_and_a_deleted_tree_name_their_author_and_are_restored() {
    let folder = tempfile::tempdir().expect("creating a temporary directory succeeds");
    let node = Node::guarded(folder.path(), json!({"default_policy": "deny"}));
    run("history.mjs", node, &[MANAGEMENT]);
}

#[test]
#[ignore = "needs Chromium: cargo verify"]
fn pages_offer_a_sign_in_and_a_new_token_shows_its_secret() {
    let folder = tempfile::tempdir().expect("creating a temporary directory succeeds");
    let node = Node::guarded(
        folder.path(),
        json!({"default_policy": "deny", "hide_secrets": true}),
    );
    run("sign-in.mjs", node, &[MANAGEMENT]);
}
