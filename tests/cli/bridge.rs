//! `bridge` on bad days, with a second Callboard in the place of Consul. `tests/install/migration` has the real one.

use std::process::Command;

use callboard_tests::http::Http;
use callboard_tests::node::{MANAGEMENT, Node};
use callboard_tests::process::Process;
use callboard_tests::{binaries, wait};
use serde_json::json;

use crate::run::{LONG, run};

fn bridge(old: &Node, new: &Node, token: &str) -> Process {
    let line = format!(
        "bridge consul -from {} -from-token {token} -http-addr {} -token {MANAGEMENT}",
        old.http.address, new.http.address
    );
    Process::start(Command::new(binaries::control()).args(line.split(' ')))
}

#[track_caller]
fn ask(node: &Node, line: &str, code: i32) -> String {
    let done = run(node, &format!("bridge {line} -token {MANAGEMENT}"));
    assert_eq!(done.code, code, "{done:?}");
    done.stdout
}

fn says(bridge: &Process, text: &str) {
    wait::until_true(text, LONG, || bridge.stderr().contains(text));
}

fn set(http: Http, key: &str, value: &str) -> bool {
    http.put(&format!("/v1/kv/{key}"), value).ok().json() == true
}

fn get(http: Http, key: &str) -> String {
    http.get(&format!("/v1/kv/{key}?raw")).text()
}

#[test]
fn conflicts_locks_and_the_direction_outlast_a_bridge() {
    let (old, new) = (Node::dev(), Node::dev());
    let [holder, rival] = [&old, &new]
        .map(|node| node.http.put("/v1/session/create", "").json()["ID"].as_str().expect("an id").to_owned());
    for key in ["a", "b", &format!("lock?acquire={holder}")] {
        set(old.http, key, "1");
    }
    let mut first = bridge(&old, &new, MANAGEMENT);
    ask(&new, "status", 0);
    first.terminate();
    assert!(first.wait(LONG).success());
    assert!(!set(new.http, &format!("lock?acquire={rival}"), "1"));
    set(new.http, "a", "ours");
    set(old.http, "a", "2");
    set(old.http, &format!("lock?release={holder}"), "1");
    let _ = old.http.delete("/v1/kv/b").ok();

    let second = bridge(&old, &new, MANAGEMENT);
    assert!(ask(&new, "status", 8).contains("conflict: key a: written in Callboard"));
    assert_eq!([get(new.http, "a"), get(new.http, "b")], ["ours", ""]);
    assert!(set(new.http, &format!("lock?acquire={rival}"), "1"));
    let third = bridge(&old, &new, MANAGEMENT);
    says(&third, "another bridge is active");
    ask(&new, "cutover", 5);
    ask(&new, "cutover -force", 0);
    second.terminate();
    says(&third, "Callboard leads");
    set(old.http, "late", "1");
    ask(&new, "overwrite", 0);
    assert_eq!([get(old.http, "a"), get(old.http, "late")], ["ours", ""]);
    assert!(!set(old.http, &format!("lock?acquire={holder}"), "1"));
}

#[test]
fn a_weak_token_or_an_emptied_side_deletes_nothing() {
    let acl = format!(
        r#"-hcl=acl {{ enabled = true default_policy = "deny" tokens {{ initial_management = "{MANAGEMENT}" }} }}"#
    );
    let (old, new) = (Node::dev_with(&[&acl]), Node::dev_with(&[&acl, "-hcl=acl { hide_secrets = true }"]));
    let (from, to) = (old.http.with_token(MANAGEMENT), new.http.with_token(MANAGEMENT));
    assert_eq!(bridge(&old, &new, "anonymous").wait(LONG).code(), Some(4));
    let strong = json!({"Policies": [{"Name": "global-management"}]});
    let token = from.put_json("/v1/acl/token", &strong).json();
    let policy = from.put_json("/v1/acl/policy", &json!({"Name": "before"})).json();
    let policy = format!("/v1/acl/policy/{}", policy["ID"].as_str().expect("an id"));
    from.put_json("/v1/catalog/register", &json!({"Node": "db", "Address": "127.0.0.9", "Service": {"Service": "db"}}));
    set(from, "a", "1");
    let bridge = bridge(&old, &new, token["SecretID"].as_str().expect("a secret"));
    ask(&new, "status", 0);
    from.put_json(&policy, &json!({"Name": "after"}));
    ask(&new, "status", 0);
    assert_eq!(to.get(&policy).ok().json()["Name"], "after");

    let path = format!("/v1/acl/token/{}", token["AccessorID"].as_str().expect("an id"));
    from.put_json(&path, &json!({}));
    says(&bridge, "global-management");
    let _ = from.delete("/v1/kv/?recurse").ok();
    from.put_json(&path, &strong);
    says(&bridge, "has lost its data");
    assert_eq!(get(to, "a"), "1");
    assert_eq!(to.get("/v1/catalog/service/db").json()[0]["Node"], "db");
}
