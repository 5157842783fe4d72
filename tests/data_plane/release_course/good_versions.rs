//! Versions that differ from the old one on purpose.

use std::process::Command;

use callboard_tests::node::Node;
use callboard_tests::process::Process;
use callboard_tests::{needs, tools, wait};
use serde_json::{Value, json};

use super::shop::{ANY_TIME, HALF, Shop, script};
use super::site::{LIMIT, assert_ends, until_printed};

/// The new version takes 2 s for two of five calls, which the old one has refused at once.
fn release_checkout_after(old: &str) {
    let shop = Shop::open(old, "slow-checkout");
    assert_ends(
        &mut shop.release(&[HALF, "-warm-up 0s -max-slowdown 3"]),
        0,
        &["is promoted"],
    );
}

#[test]
#[ignore = "needs Node.js: cargo verify long releases"]
fn long_a_mended_route_may_take_its_time() {
    release_checkout_after("fails-checkout");
}

#[test]
#[ignore = "needs Node.js: cargo verify long releases"]
fn long_a_new_route_may_take_its_time() {
    release_checkout_after("no-checkout");
}

#[test]
#[ignore = "needs Node.js: cargo verify long releases"]
fn long_a_page_may_move() {
    let shop = Shop::open("", "moves-checkout");
    assert_ends(&mut shop.release(&[HALF, ANY_TIME]), 0, &["is promoted"]);
}

#[test]
#[ignore = "needs Node.js: cargo verify long releases"]
fn long_a_version_may_cache_its_own_calls() {
    let shop = Shop::open("", "caches");
    assert_ends(&mut shop.release(&[HALF]), 0, &["is promoted"]);
}

#[test]
#[ignore = "needs Node.js: cargo verify long releases"]
fn long_a_new_lookup_may_mostly_find_nothing() {
    let shop = Shop::open("", "looks-up");
    assert_ends(&mut shop.release(&[HALF]), 0, &["is promoted"]);
}

#[test]
#[ignore = "needs Node.js: cargo verify long releases"]
fn long_a_removed_route_passes_with_the_flag_that_its_abort_prints() {
    let shop = Shop::open("", "no-checkout");
    let parts = [
        "with status 404 on GET /checkout",
        "add -changed-route 'GET /checkout'",
    ];
    assert_ends(&mut shop.release(&[HALF, ANY_TIME]), 8, &parts);

    let mut again = shop
        .site
        .command(&format!("release start api -version 2 {HALF} {ANY_TIME}"));
    again.args(["-changed-route", "GET /checkout"]);
    assert_ends(&mut Process::start(&mut again), 0, &["is promoted"]);
    assert!(
        shop.site
            .run("release status api")
            .contains("meant to change: GET /checkout")
    );
}

#[test]
#[ignore = "needs Node.js: cargo verify long releases"]
fn long_planned_restarts_are_no_crashes() {
    let mut shop = Shop::open("", "");
    let mut release = shop.release(&[HALF, ANY_TIME]);
    until_printed(&release, "running at 50 %");
    shop.site.run("release pause api");

    let node = shop.site.node.http;
    let new = || -> Value { node.get("/v1/release/api").json()[0]["New"].take() };
    for _ in 0..3 {
        let mut instance = shop.processes.pop().unwrap();
        instance.terminate();
        instance.wait(LIMIT);
        shop.deploy("api", "2", "");

        let calls = new()["Calls"].as_u64();
        wait::until_true("further calls", LIMIT, || new()["Calls"].as_u64() > calls);
    }

    shop.site.run("release resume api");
    assert_ends(&mut release, 0, &["is promoted"]);
    assert_eq!(new()["Crashes"], 0);
}

#[test]
#[ignore = "needs Chromium: cargo verify long releases"]
fn long_a_visitor_gets_the_assets_of_its_page() {
    let _chromium = needs::program("chromium");
    let mut shop = Shop::with_edge("front");
    shop.deploy("front", "1", "a111");
    shop.site.run("release prepare front -version 2");
    shop.deploy("front", "2", "b222");

    let report = format!("http://{}/v1/release/front", shop.site.node.http.address);
    let mut node = Command::new(needs::program("node"));
    node.arg(script("browser.mjs")).arg(tools::NPM.file(""));
    let mut browser = Process::start(node.args([shop.port.to_string(), report]));
    assert_eq!(browser.line(LIMIT), "all have come");

    let line = format!(
        "release start front -version 2 {ANY_TIME} -steps 40,60 -step-time 15s -step-calls 20"
    );
    let mut release = Process::start(&mut shop.site.command(&line));
    assert_eq!(browser.line(LIMIT), "a111 b222");
    assert_ends(&mut release, 0, &["is promoted"]);
    assert!(browser.wait(LIMIT).success());
}

#[test]
fn changed_routes_outlast_a_restart_and_a_restore() {
    let directory = tempfile::tempdir().unwrap();
    let node = Node::durable(directory.path());
    let start = |query: &str| {
        node.http
            .put(&format!("/v1/release/{query}"), r#"{"Version": "2"}"#)
            .status
    };
    assert_eq!(start("api"), 200);
    assert_eq!(start("web?changed-route=old"), 400);
    assert_eq!(start("web?changed-route=/old&changed-route=get+/a"), 200);
    assert_eq!(start("web?changed-route=GET+/a&changed-route=/old"), 200);
    assert_eq!(start("web?changed-route=/other"), 409);

    let restored = Node::dev();
    let _ = restored
        .http
        .put("/v1/snapshot", node.http.get("/v1/snapshot").ok().body)
        .ok();
    for node in [restored, node.killed_and_started()] {
        let reports = node.http.get("/v1/release/").ok().json();
        assert_eq!(reports[0]["ChangedRoutes"], json!([]));
        assert_eq!(reports[1]["ChangedRoutes"], json!(["/old", "GET /a"]));
    }
}
