//! The frame of the console, and the pages of services and nodes.

use callboard_tests::failing_service::FailingService;
use callboard_tests::node::Node;
use serde_json::json;

use crate::harness::run;

#[test]
#[ignore = "needs Chromium: cargo verify"]
fn services_and_nodes_are_shown_and_found() {
    run("pages.mjs", Node::dev(), &[]);
}

#[test]
#[ignore = "needs Chromium: cargo verify"]
fn pages_lead_with_the_success_rate_and_name_failing_instances() {
    let node = Node::dev();
    let _service = FailingService::start(node.http);
    run("failures.mjs", node, &[]);
}

#[test]
#[ignore = "needs Chromium: cargo verify"]
fn routes_single_calls_and_the_story_of_instances_are_shown() {
    run("calls.mjs", Node::dev(), &[]);
}

#[test]
#[ignore = "needs Chromium: cargo verify"]
fn operators_change_instances_and_rules() {
    run("actions.mjs", Node::dev(), &[]);
}

#[test]
#[ignore = "needs Chromium: cargo verify"]
fn text_of_users_stays_text() {
    run("text.mjs", Node::dev(), &[]);
}

#[test]
#[ignore = "needs Chromium: cargo verify"]
fn all_files_together_are_small() {
    run("size.mjs", Node::dev(), &[]);
}

#[test]
#[ignore = "needs Chromium: cargo verify"]
fn the_page_survives_its_server() {
    let folder = tempfile::tempdir().expect("creating a temporary directory succeeds");
    run("restart.mjs", Node::durable(folder.path()), &[]);
}

#[test]
#[ignore = "needs Chromium: cargo verify"]
fn a_token_shows_what_it_may_do() {
    let folder = tempfile::tempdir().expect("creating a temporary directory succeeds");
    let node = Node::guarded(folder.path(), json!({"default_policy": "deny"}));
    run("token.mjs", node, &[callboard_tests::node::MANAGEMENT]);
}
