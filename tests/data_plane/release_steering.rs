//! Where a release sends the calls of each kind of caller, and what other writers do to it.
#![allow(clippy::unwrap_used, reason = "a test may end here")]

use std::collections::BTreeSet;
use std::process::Command;

use callboard_tests::http::Http;
use callboard_tests::node::Node;
use callboard_tests::process::{Process, succeed};
use callboard_tests::{binaries, wait};
use serde_json::{Value, json};

use crate::release::{LIMIT, Site, deploy, until_all_reach};

/// A release that stays at 50 %.
fn half(version: &str) -> Value {
    json!({"Version": version, "Steps": [50], "StepTime": "1h", "MaxSlowdown": 1000})
}

fn current(http: Http) -> Value {
    http.get("/v1/release/web").ok().json()[0]["Current"].take()
}

/// The versions in rows of the health API, sorted.
pub(crate) fn versions(rows: &Value) -> Vec<String> {
    let version = |row: &Value| row["Service"]["Meta"]["version"].as_str().unwrap().into();
    let mut versions: Vec<String> = rows.as_array().unwrap().iter().map(version).collect();
    versions.sort();
    versions
}

fn until_both_are_reached(upstream: Http) {
    // Only zeros mean that the caller has missed the step, and not that it avoids an instance.
    let mut counts = BTreeSet::new();
    let reached = wait::within(LIMIT, || {
        let to_new = (0..40).filter(|_| upstream.get("/").text() == "2").count();
        counts.insert(to_new);
        (10..=30).contains(&to_new).then_some(())
    });
    assert!(
        reached.is_some(),
        "of 40 calls, the new version got {counts:?}"
    );
}

fn problems_of_releases(http: Http) -> Vec<Value> {
    let report = http.get("/v1/status/problems").ok().json();
    let mut problems = report["Problems"].as_array().cloned().unwrap_or_default();
    problems.retain(|problem| problem["Service"] == "web");
    problems
}

#[test]
fn a_version_that_is_held_back_gets_the_calls_when_no_other_is_left() {
    let site = Site::start(1);
    let http = site.agent.http;
    for (last_request, state) in [
        ("prepare web -version 2", "prepared"),
        ("abort web", "aborted"),
    ] {
        let _old = deploy(http, "first", "1");
        succeed(&mut site.release("prepare web -version 2"));
        let _new = deploy(http, "second", "2");
        succeed(&mut site.release(last_request));
        until_all_reach(site.upstream, "1");
        wait::until_true("no problem", LIMIT, || {
            problems_of_releases(http).is_empty()
        });

        let _in_place = deploy(http, "first", "2");
        until_all_reach(site.upstream, "2");
        let problem = wait::until("the problem", LIMIT, || problems_of_releases(http).pop());
        let text = problem["Text"].as_str().unwrap();
        assert!(text.contains(&format!("version 2 is {state}")), "{text}");
    }

    // The remedy.
    succeed(&mut site.release("promote web"));
    wait::until_true("the release to end", LIMIT, || {
        http.get("/v1/release/").json() == json!([])
    });
}

#[test]
fn writing_the_entries_of_a_service_neither_fails_nor_changes_its_release() {
    let site = Site::start(1);
    let http = site.agent.http;
    let _instances = [deploy(http, "old", "1"), deploy(http, "new", "2")];
    let resolver = json!({"Kind": "service-resolver", "Name": "web", "ConnectTimeout": "3s"});
    http.put_json("/v1/config", &resolver);
    let read = || {
        ["resolver", "splitter", "defaults"]
            .map(|kind| http.get(&format!("/v1/config/service-{kind}")).json())
    };
    let written = read();

    http.put_json("/v1/release/web", &half("2"));
    wait::until_true("the step", LIMIT, || current(http)["Percent"] == 50);
    http.put_json("/v1/config", &resolver);
    assert_eq!(read(), written);
    until_both_are_reached(site.upstream);
    assert_eq!(current(http)["State"], "running");

    succeed(&mut site.release("abort web"));
    until_all_reach(site.upstream, "1");
    http.put_json("/v1/config", &resolver);
    assert_eq!(read(), written);
    let _ = http.delete("/v1/config/service-resolver/web").ok();
    assert!((0..100).all(|_| site.upstream.get("/").text() == "1"));
    assert_eq!(current(http)["State"], "aborted");
}

#[test]
fn every_way_to_find_a_service_respects_holding_back_and_an_abort_outlasts_a_restore() {
    let node = Node::dev();
    let http = node.http;
    let old = deploy(http, "old", "1");
    let query = json!({"Name": "web", "Service": {"Service": "web"}}).to_string();
    let _ = http
        .request("POST", "/v1/query", query.as_bytes())
        .unwrap()
        .ok();
    let name = "web.service.dc1.consul";
    let sidecar = Process::start(Command::new(binaries::sidecar()).args([
        "--control",
        &format!("http://{}", http.address),
        "--upstream",
        &format!("{name}=127.0.0.1:0"),
        "--admin",
        "127.0.0.1:0",
    ]));
    let ports: Value = serde_json::from_str(&sidecar.line(LIMIT)).unwrap();
    let upstream = Http::new(serde_json::from_value(ports["upstreams"][name].clone()).unwrap());

    let passing = "/v1/health/service/web?passing";
    let assert_only_old = |when: &str| {
        assert_eq!(versions(&http.get(passing).json()), ["1"], "{when}");
        let executed = http.get("/v1/query/web/execute").json();
        assert_eq!(versions(&executed["Nodes"]), ["1"], "{when}");
        for name in ["web.service.consul", name, "web.query.consul"] {
            let found = node.dns().services(name);
            assert_eq!(found, [(old.address.port(), 1)], "{when}: {name}");
        }
        until_all_reach(upstream, "1");
    };
    http.put_json("/v1/release/web?prepare", &half("2"));
    let new = deploy(http, "new", "2");
    assert_only_old("prepared");
    assert_eq!(new.requests(), 0);

    // The first step and the abort each end a blocking query.
    let after = |index: u64| http.get(&format!("{passing}&index={index}&wait=20s"));
    http.put_json("/v1/release/web", &half("2"));
    let mut seen = http.get(passing);
    while versions(&seen.json()) != ["1", "2"] {
        let index = seen.index();
        seen = after(index);
        assert!(seen.index() > index, "the step has woken no query");
    }
    until_both_are_reached(upstream);
    let snapshot = http.get("/v1/snapshot").ok().body;
    let _ = http.put("/v1/release/web?abort", "").ok();
    assert!(after(seen.index()).index() > seen.index());
    assert_only_old("aborted");

    let _ = http.put("/v1/snapshot", snapshot).ok();
    assert_only_old("restored");
    let _ = http.delete("/v1/release/web").ok();
    assert_eq!(versions(&http.get(passing).json()), ["1", "2"]);
}

#[test]
fn a_release_needs_no_old_version_and_a_request_can_name_its_release() {
    let node = Node::dev();
    let http = node.http;
    let prepare = |version: &str| {
        let report = http.put_json("/v1/release/web?prepare", &half(version));
        report.json()["Current"]["Release"].as_u64().unwrap()
    };
    let passing = || versions(&http.get("/v1/health/service/web?passing").json());

    // A first deployment, and a fix while it is down.
    let first = prepare("1");
    let _first = deploy(http, "first", "1");
    assert_eq!(passing(), ["1"]);
    let _ = http
        .put(&format!("/v1/release/web?promote&id={first}"), "")
        .ok();
    let check = json!({"Name": "up", "ServiceID": "first", "Status": "critical"});
    let down = json!({"Node": "first", "SkipNodeUpdate": true, "Check": check});
    http.put_json("/v1/catalog/register", &down);
    let fix = prepare("2");
    let _fix = deploy(http, "fix", "2");
    assert_eq!(passing(), ["2"]);

    // Another pipeline is refused, and cannot end the release with an id of its own.
    http.put_json("/v1/release/web", &half("2"));
    let refused = http.put("/v1/release/web?prepare", half("3").to_string());
    assert_eq!(refused.status, 409, "{}", refused.text());
    let late = http.put(&format!("/v1/release/web?abort&id={first}"), "");
    assert_eq!(late.status, 409, "{}", late.text());
    assert_eq!(
        http.delete(&format!("/v1/release/web?id={first}")).status,
        409
    );
    assert_eq!(current(http)["Release"], fix);
    assert_eq!(current(http)["State"], "running");

    let earlier = http.get(&format!("/v1/release/web?id={first}")).ok().json();
    assert_eq!(earlier[0]["Current"]["State"], "promoted");
    assert_eq!(http.get("/v1/release/web?id=0").status, 404);
    let _ = http
        .put(&format!("/v1/release/web?abort&id={fix}"), "")
        .ok();
}
