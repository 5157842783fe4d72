//! A restore turns back data, and not the living cluster. It can be undone.

use std::path::Path;
use std::process::Command;

use callboard_tests::http::Http;
use callboard_tests::member::{LONG, text};
use callboard_tests::node::{MANAGEMENT, Node};
use callboard_tests::{binaries, problems, wait};
use serde_json::{Value, json};

fn start(dir: &Path) -> Node {
    Node::guarded(dir, json!({"default_policy": "deny"}))
}

/// Returns all that the command prints.
fn snapshot(node: &Node, arguments: &[&str], file: &Path) -> String {
    let output = Command::new(binaries::control())
        .arg("snapshot")
        .args(arguments)
        .arg(file)
        .env("CALLBOARD_HTTP_ADDR", node.http.address.to_string())
        .env("CALLBOARD_HTTP_TOKEN", MANAGEMENT)
        .output()
        .expect("the program starts");
    let printed = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
    assert!(output.status.success(), "{printed}");
    printed
}

/// Creates a token with a policy of its own, as a new host gets one.
fn token(api: Http, name: &str) -> Value {
    let policy = json!({"Name": name, "Rules": r#"key_prefix "" { policy = "read" }"#});
    _ = api.put_json("/v1/acl/policy", &policy).ok();
    let token = json!({"Policies": [{"Name": name}]});
    api.put_json("/v1/acl/token", &token).ok().json()
}

fn reads(api: Http, token: &Value) -> bool {
    let secret = text(&token["SecretID"]).leak();
    api.with_token(secret).get("/v1/kv/setting").status == 200
}

fn setting(api: Http) -> String {
    api.get("/v1/kv/setting?raw").ok().text()
}

#[test]
fn tokens_denials_and_the_root_stay_as_they_are() {
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("backup.snap");
    let node = start(&dir.path().join("data"));
    let api = node.http.with_token(MANAGEMENT);
    _ = api.put("/v1/kv/setting", "old").ok();
    _ = api.get("/v1/agent/connect/ca/roots").ok();
    let revoked = token(api, "revoked");
    snapshot(&node, &["save"], &file);

    _ = api.put("/v1/kv/setting", "new").ok();
    let accessor = text(&revoked["AccessorID"]);
    _ = api.delete(&format!("/v1/acl/token/{accessor}")).ok();
    let added = token(api, "added");
    let denial = "/v1/connect/intentions/exact?source=web&destination=db";
    _ = api.put_json(denial, &json!({"Action": "deny"})).ok();
    let rotation = json!({"Provider": "consul", "Config": {"PrivateKeyBits": 384}});
    _ = api.put_json("/v1/connect/ca/configuration", &rotation).ok();
    let root = || api.get("/v1/connect/ca/roots").ok().json()["ActiveRootID"].clone();
    let rotated = root();

    let said = snapshot(&node, &["restore", "-yes"], &file);
    let stays = format!("Stays in effect without -revive: the deletion of token {accessor}");
    assert!(said.contains(&stays) && !said.contains("Lost"), "{said}");
    assert_eq!(setting(api), "old");
    assert!(reads(api, &added) && !reads(api, &revoked));
    assert_eq!(api.get(denial).ok().json()["Action"], "deny");
    assert_eq!(root(), rotated);

    snapshot(&node, &["restore", "-yes", "-revive"], &file);
    assert!(reads(api, &added) && reads(api, &revoked));
    assert_eq!(api.get(denial).status, 404);
}

#[test]
fn a_holder_keeps_its_lock_and_no_dead_instance_returns() {
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("backup.snap");
    let node = start(&dir.path().join("data"));
    let api = node.http.with_token(MANAGEMENT);
    let session = || text(&api.put("/v1/session/create", "").ok().json()["ID"]);
    let lock = |query: String| api.put(&format!("/v1/kv/lock?{query}"), "").ok().json() == true;
    let run = |name: &str| {
        let service = json!({"Name": name, "Check": {"TTL": "10m", "Status": "passing"}});
        _ = api.put_json("/v1/agent/service/register", &service).ok();
    };
    let by_hand = |name: &str| {
        let row = json!({"Node": name, "Address": "192.0.2.1", "Service": {"Service": name}});
        _ = api.put_json("/v1/catalog/register", &row).ok();
    };

    let former = session();
    assert!(lock(format!("acquire={former}")));
    run("stopped");
    by_hand("deleted");
    snapshot(&node, &["save"], &file);

    assert!(lock(format!("release={former}")));
    _ = api.put(&format!("/v1/session/destroy/{former}"), "").ok();
    let holder = session();
    assert!(lock(format!("acquire={holder}")));
    _ = api.put("/v1/agent/service/deregister/stopped", "").ok();
    run("started");
    let deleted = json!({"Node": "deleted"});
    _ = api.put_json("/v1/catalog/deregister", &deleted).ok();
    by_hand("later");

    let said = snapshot(&node, &["restore", "-yes"], &file);
    assert!(
        said.contains("Lost in this datacenter: instance later on later"),
        "{said}"
    );
    assert_eq!(api.get("/v1/kv/lock").ok().json()[0]["Session"], holder);
    assert!(!lock(format!("acquire={}", session())));
    assert_eq!(
        api.get("/v1/catalog/services").ok().json(),
        json!({"consul": [], "deleted": [], "started": []})
    );
}

#[test]
fn a_server_saves_snapshots_by_itself_and_a_restore_can_be_undone() {
    let dir = tempfile::tempdir().unwrap();
    let data = dir.path().join("data");
    let node = start(&data);
    let api = node.http.with_token(MANAGEMENT);
    let scheduled = wait::until("a scheduled snapshot", LONG, || {
        let report = api.get("/v1/operator/snapshots").ok().json();
        report["File"].as_str().map(str::to_owned)
    });
    assert!(Path::new(&scheduled).starts_with(data.join("data/snapshots")));
    assert_eq!(problems::listed(api, "snapshots"), None);

    _ = api.put("/v1/kv/setting", "new").ok();
    let said = snapshot(&node, &["restore", "-yes"], scheduled.as_ref());
    assert_eq!(api.get("/v1/kv/setting").status, 404);

    let place = said
        .lines()
        .find_map(|it| it.strip_prefix("To undo this, restore "));
    let (_node, replaced) = place.and_then(|it| it.split_once(':')).unwrap();
    snapshot(&node, &["restore", "-yes"], replaced.as_ref());
    assert_eq!(setting(api), "new");
}

#[test]
fn a_new_cluster_gets_the_tokens_of_a_snapshot_and_keeps_its_own() {
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("backup.snap");
    let lost = start(&dir.path().join("lost"));
    _ = lost
        .http
        .with_token(MANAGEMENT)
        .put("/v1/kv/setting", "old")
        .ok();
    let saved = token(lost.http.with_token(MANAGEMENT), "saved");
    snapshot(&lost, &["save"], &file);

    let node = start(&dir.path().join("new"));
    let api = node.http.with_token(MANAGEMENT);
    let own = token(api, "own");
    let namesake = token(api, "saved");
    let holder = text(&api.put("/v1/session/create", "").ok().json()["ID"]);
    _ = api.put(&format!("/v1/kv/lock?acquire={holder}"), "").ok();

    let said = snapshot(&node, &["restore", "-yes"], &file);
    assert!(said.contains("does not name this cluster"), "{said}");
    assert!(said.contains(&text(&namesake["AccessorID"])), "{said}");
    assert!(reads(api, &saved) && reads(api, &own) && !reads(api, &namesake));
    assert_eq!(api.get("/v1/kv/lock").ok().json()[0]["Session"], holder);
}
