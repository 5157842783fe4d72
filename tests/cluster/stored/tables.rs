//! The data directories and snapshots of a released server open whole.

use std::path::Path;

use callboard_tests::http::Http;
use callboard_tests::member::LONG;
use callboard_tests::node::{MANAGEMENT, Node};
use callboard_tests::stored::{Fixture, KEEP_HISTORY, RELEASES, Release};
use callboard_tests::wait;
use serde_json::{Value, json};

use super::start_released;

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

/// Reads of what [`decide_and_change`] adds.
const LATER_READS: [&str; 3] = [
    "/v1/decisions",
    "/v1/history/kv/app/greeting",
    "/v1/history/config/service-defaults/db",
];

const SETTINGS: &str = r#"-hcl=acl { enabled = true default_policy = "deny" tokens { initial_management = "root" } } connect { enabled = true }"#;

#[test]
fn every_table_survives_in_the_data_directory_and_in_a_snapshot() {
    let flags = [SETTINGS, KEEP_HISTORY];
    for release in RELEASES {
        let fixture = Fixture::open(release, "tables", record);
        let upgraded = Node::durable_with(&fixture.path().join("data"), &flags);
        check("upgraded", &fixture, &upgraded);
        check("restarted", &fixture, &upgraded.killed_and_started());

        let restored = Node::durable_with(&fixture.path().join("empty"), &flags);
        let admin = restored.http.with_token(MANAGEMENT);
        let _ = admin.put("/v1/snapshot", fixture.read("snapshot")).ok();
        check("restored", &fixture, &restored);
    }
}

fn check(when: &str, fixture: &Fixture, node: &Node) {
    let expected = fixture.expected();
    let responses = expected.as_object().expect("responses by path");
    assert!(READS.iter().all(|path| responses.contains_key(*path)));
    for (path, old) in responses {
        let new = node.http.with_token(MANAGEMENT).get(path).ok().json();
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
}

/// The rows are written after a checkpoint. So the log has their commands, and the snapshot has
/// them in the format of a checkpoint.
fn record(fixture: &Fixture) {
    let data = fixture.path().join("data");
    let node = start_released(fixture.release, &data, &[SETTINGS]);
    let admin = node.http.with_token(MANAGEMENT);
    write_until_checkpoint(admin, fixture.release, &data);

    fill(admin);
    let mut reads = READS.to_vec();
    if fixture.release.is_since("ed799add") {
        decide_and_change(admin);
        reads.extend(LATER_READS);
    }

    let responses = reads
        .iter()
        .map(|path| (*path, admin.get(path).ok().json()));
    fixture.set_expected(&responses.collect());
    fixture.write("snapshot", admin.get("/v1/snapshot").ok().body);
}

/// The first releases count only entries. Later ones count bytes too, and zeros take next to no room
/// in the archive.
fn write_until_checkpoint(http: Http, release: Release, data: &Path) {
    let (bytes, writes) = if release.is_since("ed799add") {
        (500_000, 1)
    } else {
        (1, 100)
    };
    let is_checkpoint = |file: std::fs::DirEntry| file.path().extension() == Some("ckpt".as_ref());
    wait::until_true("a checkpoint", 4 * LONG, || {
        for _ in 0..writes {
            let _ = http.put("/v1/kv/filler", vec![0; bytes]).ok();
        }
        let files = std::fs::read_dir(data).expect("the directory is readable");
        files.flatten().any(is_checkpoint)
    });
    let _ = http.put("/v1/kv/filler", "small").ok();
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

fn decide_and_change(http: Http) {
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
