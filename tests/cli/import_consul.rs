//! What a real Consul leaves behind: its data for `import`, its snapshots, and the directory of a
//! server.

use std::fs;

use callboard_tests::consul::Consul;
use callboard_tests::node::{MANAGEMENT, Node};
use callboard_tests::process::Process;
use callboard_tests::wait;
use serde_json::{Value, json};

use crate::run::{LONG, run};

const ANONYMOUS: &str = "/v1/acl/token/00000000-0000-0000-0000-000000000002";

#[test]
#[ignore = "needs Consul: cargo verify"]
#[expect(
    clippy::too_many_lines,
    reason = "one scenario, whose steps build on each other"
)]
fn import_keeps_all_rights_and_lists_what_it_cannot_copy() {
    let acl = format!(
        r#"-hcl=acl {{ enabled = true default_policy = "deny" tokens {{ master = "{MANAGEMENT}" }} }}"#
    );
    let consul = Consul::dev_with(&[&acl]);
    let node = Node::dev_with(&[&acl]);
    let from = consul.http.with_token(MANAGEMENT);
    let to = node.http.with_token(MANAGEMENT);
    wait::until_true("access control", LONG, || from.get(ANONYMOUS).status == 200);
    let post = |path, body: Value| {
        from.request("POST", path, body.to_string().as_bytes())
            .expect("a reply")
            .ok()
            .json()
    };
    let rules = "node_prefix \"\" { policy = \"read\" }\nservice_prefix \"\" { policy = \"read\" }";
    let policy = from
        .put_json("/v1/acl/policy", &json!({"Name": "dns", "Rules": rules}))
        .json();
    let role = from
        .put_json(
            "/v1/acl/role",
            &json!({"Name": "app", "Policies": [{"Name": "dns"}]}),
        )
        .json();
    from.put_json(ANONYMOUS, &json!({"Policies": [{"Name": "dns"}]}));
    from.put_json(
        "/v1/acl/policy",
        &json!({"Name": "audit", "Rules": "acl = \"read\""}),
    );
    let weak = from
        .put_json(
            "/v1/acl/token",
            &json!({"Policies": [{"Name": "audit"}], "ExpirationTTL": "1h"}),
        )
        .json();
    let weak = weak["SecretID"].as_str().expect("a secret");
    from.put_json(
        "/v1/acl/create",
        &json!({"ID": "old", "Type": "client", "Rules": "key \"a\" { policy = \"read\" }"}),
    );
    wait::until_true("an accessor id", LONG, || {
        !from
            .get("/v1/acl/tokens")
            .text()
            .contains(r#""AccessorID": """#)
    });
    let query = post(
        "/v1/query",
        json!({"Name": "near", "Service": {"Service": "db"}}),
    );
    post(
        "/v1/connect/intentions",
        json!({"SourceName": "*", "DestinationName": "db", "Action": "allow"}),
    );
    post(
        "/v1/connect/intentions",
        json!({"SourceName": "web", "DestinationName": "db", "Action": "deny"}),
    );
    from.put_json(
        "/v1/config",
        &json!({"Kind": "service-resolver", "Name": "db", "ConnectTimeout": "90s"}),
    );
    for (name, id, status) in [("up", "db", "passing"), ("dead", "serfHealth", "critical")] {
        let check = json!({"CheckID": id, "Name": id, "Status": status});
        from.put_json(
            "/v1/catalog/register",
            &json!({
                "Node": name,
                "Address": "127.0.0.9",
                "Service": {"Service": "db"},
                "Check": check,
            }),
        );
    }
    for key in ["a/1", "held"] {
        let _ = from.put(&format!("/v1/kv/{key}"), "theirs").ok();
    }
    let session = to.put("/v1/session/create", "").ok().json();
    let _ = to
        .put(
            &format!(
                "/v1/kv/held?acquire={}",
                session["ID"].as_str().expect("an id")
            ),
            "ours",
        )
        .ok();

    let import = |token: &str| {
        run(
            &node,
            &format!(
                "import consul -from {} -from-token {token} -token {MANAGEMENT}",
                from.address
            ),
        )
    };
    let first = import(weak);
    assert!(
        first.code == 9 && first.stderr.contains("secret is not readable"),
        "{first:?}"
    );
    let second = import(MANAGEMENT);
    assert!(
        second.code == 9 && second.stderr.contains("refused: key held: locked"),
        "{second:?}"
    );
    assert!(
        second
            .stderr
            .contains("0 not imported, 1 refused, 0 changed"),
        "{second:?}"
    );
    assert_eq!(to.get("/v1/kv/held?raw").text(), "ours");
    let status = |token, path| {
        to.request_as(Some(token), "GET", path, b"")
            .expect("a reply")
            .status
    };
    assert_eq!(
        [
            status("old", "/v1/kv/a/1"),
            status("old", "/v1/kv/held"),
            status(weak, "/v1/acl/roles")
        ],
        [200, 403, 200]
    );
    assert_eq!(
        node.dns().services("db.service.consul").len(),
        1,
        "the living host, for the anonymous token"
    );
    for (path, object) in [("acl/policy", policy), ("acl/role", role), ("query", query)] {
        let _ = to
            .get(&format!(
                "/v1/{path}/{}",
                object["ID"].as_str().expect("an id")
            ))
            .ok();
    }
    for (source, allowed) in [("web", false), ("api", true)] {
        assert_eq!(
            to.get(&format!(
                "/v1/connect/intentions/check?source={source}&destination=db"
            ))
            .json()["Allowed"],
            allowed
        );
    }
    let _ = to.delete("/v1/kv/held").ok();
    let third = import(MANAGEMENT);
    assert!(
        third.code == 0 && third.stderr.contains("\n1 rows were written"),
        "{third:?}"
    );

    let refusal = to.put("/v1/snapshot", from.get("/v1/snapshot").ok().body);
    assert!(
        refusal.status != 200 && refusal.text().contains("callboard import consul"),
        "{}",
        refusal.text()
    );
}

#[test]
fn a_server_refuses_the_directory_of_a_consul_server() {
    let folder = tempfile::tempdir().expect("a temporary directory can be made");
    fs::create_dir(folder.path().join("raft")).expect("a directory can be made");
    fs::write(folder.path().join("raft/raft.db"), "").expect("a file can be written");
    let mut server = Process::start(&mut Node::command(Some(folder.path()), &[]));
    assert!(!server.wait(LONG).success());
    wait::until_true("the advice", LONG, || {
        server.stderr().contains("callboard bridge consul")
    });
    assert_eq!(
        fs::read_dir(folder.path())
            .expect("the directory exists")
            .count(),
        1
    );
}
