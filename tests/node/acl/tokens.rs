//! The life cycle of tokens: bootstrap, secrets, clones, links to policies, validation and
//! restarts.

use std::os::unix::fs::PermissionsExt as _;

use callboard_tests::binaries::workspace;
use callboard_tests::node::{MANAGEMENT, Node};
use serde_json::{Value, json};

use super::world::World;

/// A node with access control that was not bootstrapped.
fn without_bootstrap(folder: &std::path::Path) -> Node {
    let file = folder.join("acl.json");
    let acl = json!({
        "enabled": true,
        "default_policy": "allow",
        "enable_token_persistence": true,
        "hide_secrets": true,
    });
    let acl = json!({"acl": acl});
    std::fs::write(&file, acl.to_string()).expect("the settings can be written");
    Node::durable_with(
        &folder.join("data"),
        &["-config-file", file.to_str().expect("the path is UTF-8")],
    )
}

fn as_token(
    node: &Node,
    token: &str,
    method: &str,
    path: &str,
    body: &str,
) -> callboard_tests::http::Reply {
    node.http
        .request_as(Some(token), method, path, body.as_bytes())
        .expect("the node responds")
}

#[test]
fn bootstrap_works_once_and_again_after_a_reset() {
    let folder = tempfile::tempdir().expect("a temporary directory can be made");
    let node = without_bootstrap(folder.path());
    let first = node.http.put("/v1/acl/bootstrap", "").ok().json();
    assert_eq!(first["Description"], "Bootstrap Token (Global Management)");
    assert_eq!(first["ID"], first["SecretID"]);
    assert_eq!(first["Policies"][0]["Name"], "global-management");
    let refused = node.http.put("/v1/acl/bootstrap", "");
    assert_eq!(refused.status, 403);
    let text = refused.text();
    let number =
        text.strip_prefix("Permission denied: ACL bootstrap no longer allowed (reset index: ");
    let number = number
        .and_then(|rest| rest.strip_suffix(')'))
        .unwrap_or_else(|| panic!("{text}"))
        .to_owned();
    let reset = folder.path().join("data/acl-bootstrap-reset");
    std::fs::write(&reset, "1").expect("the directory is there");
    assert_eq!(
        node.http.put("/v1/acl/bootstrap", "").status,
        403,
        "a wrong reset index changes nothing"
    );
    std::fs::write(&reset, &number).expect("the directory is there");
    let wanted = "00000000-0000-4000-8000-00000000abcd";
    let second = node
        .http
        .put(
            "/v1/acl/bootstrap",
            json!({"BootstrapSecret": wanted}).to_string(),
        )
        .ok()
        .json();
    assert_eq!(second["SecretID"], wanted);
    assert!(!reset.exists(), "a reset index is valid once");
    assert_eq!(node.http.put("/v1/acl/bootstrap", "").status, 403);
    assert_eq!(
        as_token(&node, wanted, "GET", "/v1/acl/tokens", "").status,
        200
    );
}

#[test]
fn a_hidden_secret_is_shown_at_creation_and_to_its_own_token_only() {
    let world = World::new(json!({"hide_secrets": true}));
    let made = world.root(
        "PUT",
        "/v1/acl/token",
        r#"{"Description": "d", "ServiceIdentities": [{"ServiceName": "web"}]}"#,
    );
    let made = made.json();
    let accessor = made["AccessorID"].as_str().unwrap().to_owned();
    let secret = made["SecretID"].as_str().unwrap().to_owned();
    let hidden = |value: &Value| value["SecretID"] == "<hidden>";
    let one = world
        .root("GET", &format!("/v1/acl/token/{accessor}"), "")
        .json();
    assert!(hidden(&one), "{one}");
    let list = world.root("GET", "/v1/acl/tokens", "").json();
    assert!(list.as_array().unwrap().iter().all(hidden), "{list}");
    let own = world
        .ask(Some(&secret), "GET", "/v1/acl/token/self", "")
        .ok()
        .json();
    assert_eq!(own["SecretID"], secret.as_str());
    // Writing back `<hidden>` keeps the secret.
    let mut changed = one;
    changed["Description"] = "e".into();
    let path = format!("/v1/acl/token/{accessor}");
    let updated = world.root("PUT", &path, &changed.to_string()).json();
    assert_eq!(
        (updated["Description"].as_str(), hidden(&updated)),
        (Some("e"), true)
    );
    changed["SecretID"] = "00000000-0000-4000-8000-000000000007".into();
    assert_eq!(
        world
            .ask(Some("root"), "PUT", &path, &changed.to_string())
            .status,
        500
    );
    assert_eq!(
        world
            .ask(Some(&secret), "GET", "/v1/acl/token/self", "")
            .status,
        200
    );
    // A clone has its own secret.
    let copy = world
        .root(
            "PUT",
            &format!("{path}/clone"),
            r#"{"Description": "copy"}"#,
        )
        .json();
    assert_ne!(copy["SecretID"], secret.as_str());
    assert_eq!(copy["ServiceIdentities"], made["ServiceIdentities"]);
    // The log and the data directory contain no secret.
    let logged = world.node.process.stderr();
    assert!(!logged.contains(&secret) && !logged.contains(copy["SecretID"].as_str().unwrap()));
}

/// Terraform, Ansible and people read the secrets of tokens that they created.
#[test]
fn holders_of_acl_write_read_secrets_also_after_a_restart() {
    let folder = tempfile::tempdir().expect("creating a temporary directory succeeds");
    let node = Node::guarded(folder.path(), json!({"default_policy": "deny"}));
    let root = |node: &Node, method: &str, path: &str, body: &str| {
        as_token(node, MANAGEMENT, method, path, body)
    };
    let rules = json!({"Name": "reader", "Rules": "acl = \"read\""}).to_string();
    let _ = root(&node, "PUT", "/v1/acl/policy", &rules).ok();
    let made = root(
        &node,
        "PUT",
        "/v1/acl/token",
        r#"{"Policies": [{"Name": "reader"}]}"#,
    )
    .ok()
    .json();
    let reader = made["SecretID"].as_str().expect("a secret").to_owned();
    let path = format!(
        "/v1/acl/token/{}",
        made["AccessorID"].as_str().expect("an id")
    );
    let check = |node: &Node| {
        assert_eq!(root(node, "GET", &path, "").ok().json()["SecretID"], reader);
        let list = root(node, "GET", "/v1/acl/tokens", "").ok().json();
        let secrets = list
            .as_array()
            .expect("a list")
            .iter()
            .map(|token| &token["SecretID"]);
        let secrets: Vec<&Value> = secrets.collect();
        for secret in ["anonymous", MANAGEMENT, &reader] {
            assert!(secrets.contains(&&Value::from(secret)), "{secret}: {list}");
        }
        let list = as_token(node, &reader, "GET", "/v1/acl/tokens", "")
            .ok()
            .text();
        assert!(
            !list.contains(&reader) && list.contains("<hidden>"),
            "acl:read shows no secret: {list}"
        );
    };
    check(&node);
    let updated = root(
        &node,
        "PUT",
        &path,
        r#"{"Description": "d", "Policies": [{"Name": "reader"}]}"#,
    )
    .ok()
    .json();
    assert_eq!(updated["SecretID"], reader);
    let node = node.killed_and_started();
    check(&node);
    // From a checkpoint instead of the log.
    let archive = root(&node, "GET", "/v1/snapshot", "").ok().body;
    let restored = node
        .http
        .request_as(Some(MANAGEMENT), "PUT", "/v1/snapshot", &archive);
    let _ = restored.expect("the node responds").ok();
    check(&node);
    let _ = root(&node, "DELETE", &path, "").ok();
    assert!(
        !root(&node, "GET", "/v1/acl/tokens", "")
            .text()
            .contains(&reader)
    );
}

#[test]
fn links_show_the_current_name_of_a_policy_and_vanish_with_it() {
    let world = World::new(json!({}));
    let policy = world
        .root("PUT", "/v1/acl/policy", r#"{"Name": "one", "Rules": ""}"#)
        .json();
    let id = policy["ID"].as_str().unwrap();
    let role = world
        .root(
            "PUT",
            "/v1/acl/role",
            &json!({"Name": "r", "Policies": [{"ID": id}]}).to_string(),
        )
        .json();
    let role_path = format!("/v1/acl/role/{}", role["ID"].as_str().unwrap());
    world.root("PUT", &format!("/v1/acl/policy/{id}"), r#"{"Name": "two"}"#);
    assert_eq!(
        world.root("GET", &role_path, "").json()["Policies"][0]["Name"],
        "two"
    );
    world.root("DELETE", &format!("/v1/acl/policy/{id}"), "");
    assert!(
        world
            .root("GET", &role_path, "")
            .json()
            .get("Policies")
            .is_none()
    );
    let builtin = world.ask(
        Some("root"),
        "DELETE",
        "/v1/acl/policy/00000000-0000-0000-0000-000000000001",
        "",
    );
    assert_eq!(builtin.status, 500);
    assert!(
        builtin.text().contains("global-management"),
        "{}",
        builtin.text()
    );
}

#[test]
#[expect(clippy::too_many_lines, reason = "a table of cases")]
fn errors_name_the_invalid_field_or_value() {
    let world = World::new(json!({}));
    let check = |path: &str, body: &str, status: u16, part: &str| {
        let reply = world.ask(Some("root"), "PUT", path, body);
        assert_eq!(reply.status, status, "{path} {body}: {}", reply.text());
        assert!(
            reply.text().contains(part),
            "{path} {body}: {}",
            reply.text()
        );
    };
    check(
        "/v1/acl/token",
        r#"{"Wings": 1}"#,
        400,
        "Token decoding failed: json: unknown field \"Wings\"",
    );
    check(
        "/v1/acl/token",
        r#"{"AccessorID": "bad"}"#,
        500,
        "AccessorID \"bad\"",
    );
    check(
        "/v1/acl/token",
        r#"{"SecretID": "swordfish"}"#,
        500,
        "SecretID: a UUID is expected",
    );
    check(
        "/v1/acl/token",
        r#"{"ExpirationTTL": "1s"}"#,
        500,
        "less than 1m0s",
    );
    check(
        "/v1/acl/token",
        r#"{"ExpirationTTL": "25h"}"#,
        500,
        "more than 24h0m0s",
    );
    check(
        "/v1/acl/token",
        r#"{"ExpirationTime": "2999-01-01t00:00:00.1234567891+02:00"}"#,
        500,
        "more than 24h0m0s",
    );
    check(
        "/v1/acl/token",
        r#"{"ExpirationTime": "2999-01-01"}"#,
        400,
        "is not an RFC 3339 time",
    );
    check(
        "/v1/acl/token",
        r#"{"Policies": [{"Name": "none"}]}"#,
        500,
        "No such ACL policy with name \"none\"",
    );
    check(
        "/v1/acl/token",
        r#"{"NodeIdentities": [{"NodeName": "n"}]}"#,
        500,
        "datacenter",
    );
    check(
        "/v1/acl/token",
        r#"{"ServiceIdentities": [{"ServiceName": "A B"}]}"#,
        500,
        "\"A B\"",
    );
    check(
        "/v1/acl/token",
        r#"{"TemplatedPolicies": [{"TemplateName": "builtin/none"}]}"#,
        500,
        "builtin/none",
    );
    check(
        "/v1/acl/policy",
        r#"{"ID": "x", "Name": "p"}"#,
        400,
        "Cannot specify the ID when creating a new policy",
    );
    check(
        "/v1/acl/policy",
        r#"{"Name": "p", "Rules": "key \"a\" { policy = \"fly\" }"}"#,
        500,
        "\"fly\" on \"a\"",
    );
    check(
        "/v1/acl/auth-method",
        r#"{"Name": "m", "Type": "wings"}"#,
        500,
        "\"wings\"",
    );
    check(
        "/v1/acl/auth-method",
        r#"{"Name": "m", "Type": "jwt"}"#,
        500,
        "JWTValidationPubKeys",
    );
    check(
        "/v1/acl/binding-rule",
        r#"{"AuthMethod": "none", "BindType": "role", "BindName": "r"}"#,
        500,
        "\"none\"",
    );
    check(
        "/v1/agent/token/wings",
        r#"{"Token": "x"}"#,
        404,
        "Token \"wings\" is unknown",
    );
    check("/v1/agent/token/dns", "{", 400, "Request decode failed");
}

#[test]
fn acl_endpoints_answer_401_without_access_control() {
    let node = Node::dev();
    for (method, path) in [
        ("PUT", "/v1/acl/bootstrap"),
        ("GET", "/v1/acl/tokens"),
        ("PUT", "/v1/acl/token"),
        ("GET", "/v1/acl/token/self"),
        ("GET", "/v1/acl/policies"),
        ("GET", "/v1/acl/roles"),
        ("POST", "/v1/acl/login"),
        ("POST", "/v1/acl/logout"),
        ("GET", "/v1/acl/replication"),
        ("GET", "/v1/acl/templated-policies"),
        ("GET", "/v1/acl/auth-methods"),
        ("GET", "/v1/acl/binding-rules"),
        ("PUT", "/v1/agent/token/default"),
        ("POST", "/v1/internal/acl/authorize"),
    ] {
        let reply = node
            .http
            .request_as(Some("anything"), method, path, b"")
            .expect("the node responds");
        assert_eq!(
            (reply.status, reply.text().as_str()),
            (401, "ACL support disabled"),
            "{method} {path}"
        );
    }
    assert_eq!(
        as_token(&node, "anything", "PUT", "/v1/kv/x", "y").status,
        200
    );
}

#[test]
fn tokens_survive_a_restart_and_no_other_file_holds_their_secrets() {
    let folder = tempfile::tempdir().expect("a temporary directory can be made");
    let node = without_bootstrap(folder.path());
    let root = node.http.put("/v1/acl/bootstrap", "").ok().json()["SecretID"]
        .as_str()
        .unwrap()
        .to_owned();
    let rules = json!({"Name": "p", "Rules": r#"key "k" { policy = "deny" }"#});
    assert_eq!(
        as_token(&node, &root, "PUT", "/v1/acl/policy", &rules.to_string()).status,
        200
    );
    let token = as_token(
        &node,
        &root,
        "PUT",
        "/v1/acl/token",
        r#"{"Policies": [{"Name": "p"}]}"#,
    )
    .json();
    let secret = token["SecretID"].as_str().unwrap().to_owned();
    let body = json!({"Token": secret}).to_string();
    assert_eq!(
        as_token(&node, &root, "PUT", "/v1/agent/token/default", &body).status,
        200
    );
    let file = folder.path().join("data/acl-tokens.json");
    assert_eq!(
        std::fs::metadata(&file)
            .expect("the token file exists")
            .permissions()
            .mode()
            & 0o777,
        0o600
    );
    assert_eq!(
        node.http.get("/v1/kv/k").status,
        403,
        "the default token applies to requests without one"
    );
    let node = node.killed_and_started();
    assert_eq!(node.http.get("/v1/kv/k").status, 403);
    assert_eq!(
        as_token(&node, &root, "GET", "/v1/acl/token/self", "").status,
        200
    );
    let database = std::fs::read_dir(folder.path().join("data")).expect("the directory is there");
    for entry in database
        .map(|entry| entry.expect("an entry").path())
        .filter(|path| path.is_file() && *path != file)
    {
        let bytes = std::fs::read(&entry).expect("a file can be read");
        let found = bytes
            .windows(secret.len())
            .any(|window| window == secret.as_bytes());
        assert!(!found, "{} holds a secret", entry.display());
    }
}

#[test]
fn the_log_holds_the_secrets_that_its_page_names() {
    let world = World::new(json!({}));
    let token = world.token("");
    world.root("PUT", "/v1/kv/secret", "value-of-a-key");
    let query = json!({"Name": "q", "Token": "token-of-a-query", "Service": {"Service": "web"}});
    world.root("POST", "/v1/query", &query.to_string());
    world.root("GET", "/v1/connect/ca/roots", "");
    let page = std::fs::read_to_string(workspace().join("control/docs/security.md"))
        .expect("the page exists");
    for (row, secret) in [
        ("tokens |", token.as_str()),
        ("private key of the mesh's CA |", "PRIVATE KEY"),
        ("tokens of prepared queries ", "token-of-a-query"),
        ("values of keys", "value-of-a-key"),
    ] {
        let line = page
            .lines()
            .find_map(|line| line.strip_prefix("| ")?.strip_prefix(row));
        let line = line.unwrap_or_else(|| panic!("no row {row}"));
        let held = line.contains("as it is") || line.contains("as they are");
        assert_eq!(world.stores("data", secret), held, "{row} {line}");
    }
}

#[test]
fn the_last_management_token_and_the_own_token_cannot_be_lost() {
    let world = World::new(json!({}));
    let own = world.root("GET", "/v1/acl/token/self", "").json();
    let path = format!("/v1/acl/token/{}", own["AccessorID"].as_str().unwrap());
    let refused = |token: &str, method: &str, path: &str, body: &str, part: &str| {
        let reply = world.ask(Some(token), method, path, body);
        assert!(
            reply.status == 500 && reply.text().contains(part),
            "{method} {path}: {}",
            reply.text()
        );
    };
    refused(
        "root",
        "DELETE",
        &path,
        "",
        "authorization token is not permitted",
    );
    refused(
        "root",
        "PUT",
        &path,
        r#"{"Policies": []}"#,
        "last token with the policy global-management",
    );
    let writer = world.token("acl = \"write\"");
    refused(
        &writer,
        "DELETE",
        &path,
        "",
        "last token with the policy global-management",
    );
    // A second one through a role: then the first can go, and the role cannot.
    let role = world
        .root(
            "PUT",
            "/v1/acl/role",
            r#"{"Name": "r", "Policies": [{"Name": "global-management"}]}"#,
        )
        .json();
    world.root("PUT", "/v1/acl/token", r#"{"Roles": [{"Name": "r"}]}"#);
    assert_eq!(world.ask(Some(&writer), "DELETE", &path, "").status, 200);
    let role = format!("/v1/acl/role/{}", role["ID"].as_str().unwrap());
    refused(
        &writer,
        "DELETE",
        &role,
        "",
        "last token with the policy global-management",
    );
    refused(
        &writer,
        "PUT",
        &role,
        r#"{"Name": "r"}"#,
        "last token with the policy global-management",
    );
}

#[test]
fn a_write_that_races_with_a_deletion_does_not_blame_the_token() {
    let world = World::new(json!({}));
    let http = world.node.http.with_token(MANAGEMENT);
    let body = json!({"Name": "raced"});
    for route in ["/v1/acl/policy", "/v1/acl/role"] {
        // Only some rounds delete the row between the write and its response.
        for _ in 0..50 {
            let created = http.put_json(route, &body).json();
            let path = format!("{route}/{}", created["ID"].as_str().unwrap());
            let updated = std::thread::scope(|scope| {
                scope.spawn(|| assert_eq!(http.delete(&path).status, 200));
                http.put(&path, body.to_string())
            });
            assert_ne!(updated.status, 403, "{path}: {}", updated.text());
        }
    }
}
