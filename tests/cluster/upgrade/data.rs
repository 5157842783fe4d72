//! The data directories and snapshots of a released server open whole.

use std::path::Path;
use std::process::Command;

use callboard_tests::http::Http;
use callboard_tests::member::LONG;
use callboard_tests::node::{MANAGEMENT, Node};
use callboard_tests::{binaries, wait};
use serde_json::{Value, json};

use crate::default_address::{advertised, configure, host_with_two_addresses};
use crate::node_port::node_port;

/// The secret of a token that may read keys.
const READER: &str = "5d2f7b0c-3a41-4e8b-9c6d-0f1e2a3b4c5d";

/// Reads that together cover every table that [`fill`] writes.
const READS: [&str; 11] = [
    "/v1/kv/?recurse",
    "/v1/health/service/db",
    "/v1/catalog/connect/db",
    "/v1/session/list",
    "/v1/query",
    "/v1/config/service-defaults",
    "/v1/config/service-intentions",
    "/v1/connect/ca/roots",
    "/v1/acl/policy/name/reader",
    "/v1/acl/roles",
    "/v1/catalog/node/external",
];

pub(super) fn start(release: &str, directory: &Path, flags: &[&str]) -> Node {
    let mut command = Command::new(binaries::released(release));
    command
        .args(Node::command(Some(directory), &[]).get_args())
        .args(flags);
    Node::from_command(&mut command, Some(directory))
}

fn fill(http: Http) {
    let put = |path: &str, body: Value| http.put_json(path, &body);
    let check = json!({
        "CheckID": "db-up",
        "Name": "up",
        "ServiceID": "db",
        "Status": "warning",
        "Output": "slow",
    });
    let db = json!({
        "ID": "db",
        "Service": "db",
        "Port": 5432,
        "Tags": ["primary"],
        "Meta": {"zone": "a"},
    });
    let proxy = json!({
        "Service": "db-proxy",
        "Kind": "connect-proxy",
        "Port": 21000,
        "Proxy": {"DestinationServiceName": "db"},
    });
    put(
        "/v1/catalog/register",
        json!({"Node": "external", "Address": "192.0.2.1", "Service": db, "Check": check}),
    );
    put(
        "/v1/catalog/register",
        json!({"Node": "external", "Address": "192.0.2.1", "Service": proxy}),
    );
    let session = put(
        "/v1/session/create",
        json!({"Node": "external", "Checks": ["db-up"]}),
    )
    .json();
    put(
        &format!(
            "/v1/kv/lock?acquire={}",
            session["ID"].as_str().expect("a session id")
        ),
        json!("holder"),
    );
    put("/v1/kv/app/greeting?flags=7", json!("hello"));
    let query =
        json!({"Name": "primary", "Service": {"Service": "db", "Tags": ["primary"]}}).to_string();
    let _ = http
        .request("POST", "/v1/query", query.as_bytes())
        .expect("the node responds")
        .ok();
    put(
        "/v1/config",
        json!({"Kind": "service-defaults", "Name": "db", "Protocol": "http"}),
    );
    put(
        "/v1/config",
        json!({
            "Kind": "service-intentions",
            "Name": "db",
            "Sources": [{"Name": "web", "Action": "deny"}],
        }),
    );
    put(
        "/v1/acl/policy",
        json!({"Name": "reader", "Rules": r#"key_prefix "app/" { policy = "read" }"#}),
    );
    put(
        "/v1/acl/role",
        json!({"Name": "readers", "Policies": [{"Name": "reader"}]}),
    );
    put(
        "/v1/acl/token",
        json!({"SecretID": READER, "Roles": [{"Name": "readers"}]}),
    );
    wait::until_true("the CA", LONG, || {
        http.get("/v1/connect/ca/roots")
            .text()
            .contains("BEGIN CERTIFICATE")
    });
}

/// Whether `new` has every value of `old`. A later release may add fields.
fn contains(new: &Value, old: &Value) -> bool {
    match (new, old) {
        (Value::Object(_), Value::Object(old)) => {
            old.iter().all(|(name, old)| contains(&new[name], old))
        }
        (Value::Array(new), Value::Array(old)) => {
            new.len() == old.len() && new.iter().zip(old).all(|(new, old)| contains(new, old))
        }
        _ => new == old,
    }
}

pub(super) fn every_table_survives_in_the_data_directory_and_in_a_snapshot(release: &str) {
    survives(release, fill, &READS);
}

pub(super) fn decisions_and_history_survive_in_the_data_directory_and_in_a_snapshot(release: &str) {
    let write = |http: Http| {
        fill(http);
        for path in [
            "weight/external?instance=db&passing=5",
            "maintenance/external?instance=db&reason=repair",
        ] {
            let _ = http.put(&format!("/v1/decisions/{path}"), "").ok();
        }
        let _ = http.put("/v1/kv/app/greeting", "changed").ok();
        http.put_json(
            "/v1/config",
            &json!({"Kind": "service-defaults", "Name": "db", "Protocol": "grpc"}),
        );
    };
    let reads = [
        "/v1/decisions",
        "/v1/health/service/db",
        "/v1/history/kv/app/greeting",
        "/v1/history/config/service-defaults/db",
    ];
    survives(release, write, &reads);
}

/// Writes at a released server, and compares its responses with those after an upgrade, a restart
/// and a restore.
fn survives(release: &str, write: fn(Http), reads: &[&str]) {
    let acl = json!({
        "enabled": true,
        "default_policy": "deny",
        "tokens": {"initial_management": MANAGEMENT},
    });
    let directory = tempfile::tempdir().expect("creating a temporary directory succeeds");
    let [settings, data, empty] =
        ["settings.json", "data", "empty"].map(|name| directory.path().join(name));
    std::fs::write(
        &settings,
        json!({"acl": acl, "connect": {"enabled": true}}).to_string(),
    )
    .expect("writing succeeds");
    let flags = [
        "-config-file",
        settings.to_str().expect("the path is UTF-8"),
    ];
    let read = |node: &Node| -> Vec<Value> {
        reads
            .iter()
            .map(|path| node.http.with_token(MANAGEMENT).get(path).ok().json())
            .collect()
    };

    let old = start(release, &data, &flags);
    write(old.http.with_token(MANAGEMENT));
    let written = read(&old);
    let snapshot = old
        .http
        .with_token(MANAGEMENT)
        .get("/v1/snapshot")
        .ok()
        .body;
    drop(old);

    let check = |when: &str, node: &Node| {
        for ((path, old), new) in reads.iter().zip(&written).zip(read(node)) {
            assert!(
                *old != json!([]) && contains(&new, old),
                "{when}: {path} was {old}, and is {new}"
            );
        }
        let statuses = ["/v1/kv/app/greeting", "/v1/kv/lock"]
            .map(|path| node.http.with_token(READER).get(path).status);
        assert_eq!(
            statuses,
            [200, 403],
            "{when}: the token keeps its permissions"
        );
    };
    let upgraded = Node::durable_with(&data, &flags);
    check("upgraded", &upgraded);
    check("restarted", &upgraded.killed_and_started());
    let restored = Node::durable_with(&empty, &flags);
    let _ = restored
        .http
        .with_token(MANAGEMENT)
        .put("/v1/snapshot", snapshot)
        .ok();
    check("restored", &restored);
}

/// Without its stored address, a node that has data would take that of the default route.
pub(super) fn a_node_keeps_its_stored_address(release: &str) {
    let data = tempfile::tempdir().expect("creating a temporary directory succeeds");
    let host = host_with_two_addresses();
    configure(&host, "route add default dev eth0");

    for program in [binaries::released(release), binaries::control()] {
        assert_eq!(advertised(&program, &host, data.path()), "10.0.0.2");
    }
}

pub(super) fn a_log_with_an_unreadable_entry_opens(release: &str) {
    let folder = tempfile::tempdir().expect("creating a temporary directory succeeds");
    let mut node = start(release, folder.path(), &[]);
    let _ = node.http.put("/v1/kv/before", "x").ok();
    // The released binary writes the entry and ends, because it cannot read it.
    let _ = Http::new(node_port(&node)).request("POST", "/internal/propose", b"hello");
    assert!(!node.process.wait(LONG).success());
    let node = Node::durable(folder.path());
    assert!(
        node.process.stderr().contains("skipping a log entry"),
        "{}",
        node.process.stderr()
    );
    let _ = node.http.put("/v1/kv/after", "x").ok();
    let node = node.killed_and_started();
    for key in ["before", "after"] {
        assert_eq!(node.http.get(&format!("/v1/kv/{key}?raw")).text(), "x");
    }
}
