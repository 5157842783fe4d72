//! The state of a move belongs to its cluster: neither a backup nor a write of keys carries or ends
//! it.

use callboard_tests::node::{MANAGEMENT, Node};
use serde_json::json;

use super::pair::{Pair, THEIRS, access_control, get, says, session, set, token};
use crate::run::{finish, run};

#[test]
#[ignore = "needs Consul: cargo verify"]
fn a_restored_move_contacts_consul_only_after_resume() {
    let pair = Pair::start();
    set(pair.old, "a", "1");
    let bridge = pair.bridge();
    pair.ask("status", 0);
    let snapshot = pair.new.get("/v1/snapshot").ok().body;

    let copy = Node::dev();
    _ = copy.http.put("/v1/snapshot", &snapshot).ok();
    assert!(set(copy.http, "a", "copy"));
    assert!(run(&copy, "status").stdout.contains("bridge resume"));
    for (line, code) in [
        ("abort -force", 5),
        ("finish -force", 5),
        ("reset", 0),
        ("reset", 0),
    ] {
        let done = run(&copy, &format!("bridge {line}"));
        assert_eq!(done.code, code, "{line}: {done:?}");
    }
    assert!(!run(&copy, "status").stdout.contains("bridge resume"));
    assert_eq!(get(pair.old, "a"), "1");
    pair.ask("status", 0);

    _ = pair.new.put("/v1/snapshot", &snapshot).ok();
    says(&bridge, "bridge resume");
    pair.ask("resume", 0);
    pair.ask("resume", 0);
    pair.ask("status", 0);
    assert!(set(pair.new, "a", "2") && get(pair.old, "a") == "2");
}

#[test]
#[ignore = "needs Consul: cargo verify"]
fn a_token_for_keys_neither_reads_nor_ends_the_move() {
    let pair = Pair::start();
    let rules = r#"key_prefix "" { policy = "write" }"#;
    pair.old
        .put_json("/v1/acl/policy", &json!({"Name": "keys", "Rules": rules}));
    let app = token(pair.old, &json!({"Policies": [{"Name": "keys"}]}));
    let as_app = pair.new.with_token(app.secret);
    let _bridge = pair.bridge();
    pair.ask("status", 0);

    let board = pair.new.get("/v1/operator/bridge/row/board").ok().text();
    assert!(board.contains("Leading") && !board.contains(THEIRS));
    let keys = pair.new.get("/v1/kv/?keys&bridge=Callboard").text();
    assert!(!keys.contains("state/"), "{keys}");

    for command in ["cutover", "finish"] {
        for prefix in ["callboard", "callboard-bridge/"] {
            _ = as_app.delete(&format!("/v1/kv/{prefix}?recurse")).ok();
        }
        pair.ask("status", 0);
        pair.ask(command, 0);
    }
}

#[test]
fn the_imported_key_of_an_earlier_move_has_no_effect() {
    let node = Node::dev();
    let state = json!({
        "id": "1",
        "phase": {"Leading": "Consul"},
        "consul": {"addresses": ["http://127.0.0.1:1"]},
        "agents": [],
        "forwards": true,
        "own": [],
    });
    set(node.http, "callboard-bridge/state/move", &state.to_string());
    assert!(set(
        node.http,
        &format!("lock?acquire={}", session(node.http)),
        ""
    ));
    assert!(!run(&node, "status").stdout.contains("bridge"));

    let done = finish(&mut crate::run::command(&node, "bridge abort -force"));
    assert!(
        done.code == 5 && done.stderr.contains("bridge reset"),
        "{done:?}"
    );
    assert_eq!(run(&node, "bridge reset").code, 0);
    assert_eq!(get(node.http, "callboard-bridge/state/move"), "");
}

#[test]
fn the_keys_of_an_earlier_bridge_are_guarded_until_the_move_has_a_row() {
    let node = Node::dev_with(&[&access_control(MANAGEMENT)]);
    let operator = node.http.with_token(MANAGEMENT);
    let rules = r#"key_prefix "" { policy = "write" }"#;
    operator.put_json("/v1/acl/policy", &json!({"Name": "keys", "Rules": rules}));
    let app = token(operator, &json!({"Policies": [{"Name": "keys"}]}));
    let as_app = node.http.with_token(app.secret);

    let bridge = json!({"Node": "callboard-bridge", "Address": "127.0.0.1"});
    operator.put_json("/v1/catalog/register", &bridge);
    let state = json!({
        "id": "1",
        "phase": {"Leading": "Callboard"},
        "consul": {"addresses": [], "token": THEIRS},
        "agents": [],
        "forwards": true,
        "own": [],
    });
    let path = "/v1/kv/callboard-bridge/state/move";
    operator.put_json(path, &state);

    let statuses = || {
        let deleted = ["callboard-bridge/", "callboard", ""]
            .map(|prefix| as_app.delete(&format!("/v1/kv/{prefix}?recurse")).status);
        let written = as_app.put(path, "").status;
        (deleted, written, as_app.get(path).status)
    };
    assert_eq!(statuses(), ([403; 3], 403, 403));
    assert!(!as_app.get("/v1/kv/?recurse").text().contains("state/"));
    _ = as_app.delete("/v1/kv/app?recurse").ok();

    assert_eq!(operator.get(path).status, 200);
    let open = json!({"Open": {"force": false}});
    operator.put_json("/v1/operator/bridge/change", &open);
    assert_eq!(operator.get(path).status, 404);
    assert_eq!(statuses(), ([200; 3], 200, 200));
    assert_eq!(operator.get("/v1/operator/bridge").json()["Moving"], true);
}
