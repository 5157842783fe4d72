//! The releases of services that a released server has stored: in resolvers, or in rows.

use callboard_tests::http::Http;
use callboard_tests::member::LONG;
use callboard_tests::node::Node;
use callboard_tests::stored::{Fixture, KEEP_HISTORY, since};
use callboard_tests::wait;
use serde_json::{Value, json};

use super::start_released;

#[test]
fn releases_survive_in_the_data_directory_and_in_a_snapshot() {
    for release in since("a75944dd") {
        let fixture = Fixture::open(*release, "releases", record);
        let upgraded = Node::durable_with(&fixture.path().join("data"), &[KEEP_HISTORY]);
        check("upgraded", &fixture, upgraded.http);
        check("restarted", &fixture, upgraded.killed_and_started().http);

        let restored = Node::durable_with(&fixture.path().join("empty"), &[KEEP_HISTORY]);
        let snapshot = fixture.read("snapshot");
        let _ = restored.http.put("/v1/snapshot", snapshot).ok();
        check("restored", &fixture, restored.http);
    }
}

fn check(when: &str, fixture: &Fixture, http: Http) {
    let expected = fixture.expected();
    wait::until_true(&format!("{when}: the user's entries"), LONG, || {
        json!(entries(http)) == expected["entries"]
    });
    assert_eq!(decisions(http), expected["decisions"], "{when}");
    until_passing(http, "bad", 1);
    until_passing(http, "slow", 2);

    let splitters = http.get("/v1/config/service-splitter?with-releases");
    let share = splitters.json()[0]["Splits"][1]["Weight"].as_f64();
    assert_eq!(share, Some(25.0), "{when}");
}

fn record(fixture: &Fixture) {
    let old = start_released(fixture.release, &fixture.path().join("data"), &[]);
    let resolver = json!({"Kind": "service-resolver", "Name": "bad", "ConnectTimeout": "3s"});
    old.http.put_json("/v1/config", &resolver);
    let entries = entries(old.http);

    for (service, request) in [("bad", "abort"), ("slow", "pause")] {
        deploy(old.http, service);
        release(old.http, service, request);
    }
    fixture.set_expected(&json!({"entries": entries, "decisions": decisions(old.http)}));
    fixture.write("snapshot", old.http.get("/v1/snapshot").ok().body);
}

/// Registers the versions 1 and 2 of a service.
fn deploy(http: Http, service: &str) {
    for version in [1, 2] {
        let row = json!({
            "ID": format!("{service}-{version}"),
            "Service": service,
            "Port": version,
            "Meta": {"version": version.to_string()},
        });
        let body = json!({"Node": "external", "Address": "127.0.0.1", "Service": row});
        http.put_json("/v1/catalog/register", &body);
    }
}

/// Takes version 2 to 25 %, and then makes a request.
fn release(http: Http, service: &str, request: &str) {
    let path = format!("/v1/release/{service}");
    http.put_json(&path, &json!({"Version": "2", "Steps": [25]}));
    wait::until_true("the first step", LONG, || {
        http.get(&path).json()[0]["Current"]["Percent"] == 25
    });
    let _ = http.put(&format!("{path}?{request}"), "").ok();
}

fn until_passing(http: Http, service: &str, count: usize) {
    wait::until_true(&format!("{count} instances of {service}"), LONG, || {
        let reply = http.get(&format!("/v1/health/service/{service}?passing"));
        reply.status == 200 && reply.json().as_array().map(Vec::len) == Some(count)
    });
}

/// The config entries without their indexes.
fn entries(http: Http) -> Vec<Value> {
    let mut entries = Vec::new();
    for kind in ["resolver", "splitter", "defaults"] {
        let listed = http.get(&format!("/v1/config/service-{kind}")).ok().json();
        entries.extend(listed.as_array().into_iter().flatten().cloned());
    }
    for entry in &mut entries {
        entry["ModifyIndex"].take();
    }
    entries
}

fn decisions(http: Http) -> Value {
    let fields = ["Release", "Label", "State", "Percent", "Reason", "Time"];
    let of_service = |service: &str| {
        let report = http.get(&format!("/v1/release/{service}")).ok().json();
        let earlier = report[0]["Earlier"].as_array().expect("a list");
        let all = earlier.iter().chain([&report[0]["Current"]]);
        Vec::from_iter(all.map(|decision| fields.map(|field| decision[field].clone())))
    };
    json!(["bad", "slow"].map(of_service))
}
