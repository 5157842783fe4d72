//! The `acl` commands, `login` and `logout`.

use std::os::unix::fs::PermissionsExt;
use std::process::Command;

use callboard_tests::node::{MANAGEMENT, Node};
use callboard_tests::{needs, wait};
use serde_json::Value;

use crate::run::{CommandOutput, LONG, agent, command, command_at, finish};

/// A node with access control that denies by default.
fn denying_node() -> Node {
    let acl = format!(
        r#"acl {{ enabled = true default_policy = "deny" tokens {{ initial_management = "{MANAGEMENT}" }} }}"#
    );
    Node::dev_with(&["-hcl", &acl])
}

/// Runs a line with a token.
fn run_as(node: &Node, token: &str, line: &str) -> CommandOutput {
    finish(command(node, line).env("CONSUL_HTTP_TOKEN", token))
}

/// Runs a line with the management token; panics unless it succeeds. Returns its standard output.
#[track_caller]
fn manage(node: &Node, line: &str) -> String {
    let found = run_as(node, MANAGEMENT, line);
    assert_eq!(found.code, 0, "{line}: {}", found.stderr);
    found.stdout
}

#[track_caller]
fn json(node: &Node, line: &str) -> Value {
    let printed = manage(node, &format!("{line} -format=json"));
    serde_json::from_str(&printed).unwrap_or_else(|error| panic!("{line}: {error} in {printed}"))
}

#[track_caller]
fn check_contains(text: &str, parts: &[&str]) {
    for part in parts {
        assert!(text.contains(part), "{part:?} in {text}");
    }
}

/// The value of a line `Name:   value`.
fn field(text: &str, name: &str) -> String {
    let line = text
        .lines()
        .find_map(|line| line.trim_start().strip_prefix(name)?.strip_prefix(':'));
    line.unwrap_or_else(|| panic!("{name} in {text}"))
        .trim()
        .to_owned()
}

#[test]
fn acl_bootstrap_creates_one_management_token() {
    let folder = tempfile::tempdir().expect("a temporary directory can be made");
    let acl = r#"acl { enabled = true default_policy = "deny" }"#;
    let (_process, at) = agent(folder.path(), "n1", &["-server", "-bootstrap", "-hcl", acl]);
    let line =
        |token: &str, line: &str| finish(command_at(&at, line).env("CONSUL_HTTP_TOKEN", token));
    let mut made = line("", "acl bootstrap");
    wait::until_true("a leader", LONG, || {
        let leaderless =
            made.stderr.contains("No cluster leader") || made.stderr.contains("ACL system");
        if made.code != 0 && leaderless {
            made = line("", "acl bootstrap");
        }
        made.code == 0 || !leaderless
    });
    assert_eq!(made.code, 0, "{}", made.stderr);
    check_contains(
        &made.stdout,
        &["Bootstrap Token (Global Management)", "global-management"],
    );
    let secret = field(&made.stdout, "SecretID");
    let done = line(&secret, "kv put a b");
    assert_eq!(
        (done.code, done.stdout.as_str()),
        (0, "Success! Data written to: a\n"),
        "{}",
        done.stderr
    );
    let denied = line("", "kv put a b");
    assert!(
        denied.code == 4 && denied.stderr.contains("Permission denied"),
        "{denied:?}"
    );
    let again = line(&secret, "acl bootstrap");
    assert!(
        again.code == 4 && again.stderr.contains("no longer allowed (reset index:"),
        "{again:?}"
    );
}

#[test]
fn policies_are_created_read_updated_and_deleted() {
    let node = denying_node();
    let made = manage(
        &node,
        r#"acl policy create -name agents -description 'for agents' -rules 'node_prefix "" { policy = "write" } service_prefix "" { policy = "read" }'"#,
    );
    check_contains(&made, &["agents", "for agents", "node_prefix"]);
    let id = field(&made, "ID");
    assert_eq!(
        manage(&node, "acl policy read -name agents"),
        manage(&node, &format!("acl policy read -id {id}"))
    );
    // A unique prefix of an id is enough.
    assert_eq!(
        json(&node, &format!("acl policy read -id {}", &id[..8]))["ID"],
        id
    );
    let listed = json(&node, "acl policy list");
    let names: Vec<_> = listed
        .as_array()
        .expect("a list")
        .iter()
        .map(|row| row["Name"].clone())
        .collect();
    assert_eq!(names.len(), 3, "two policies are built in: {names:?}");
    manage(
        &node,
        r#"acl policy update -name agents -rules 'node_prefix "" { policy = "read" }'"#,
    );
    let read = json(&node, "acl policy read -name agents");
    assert_eq!(
        (&read["Description"], &read["Rules"]),
        (
            &"for agents".into(),
            &r#"node_prefix "" { policy = "read" }"#.into()
        )
    );
    let wrong = run_as(
        &node,
        MANAGEMENT,
        r#"acl policy create -name x -rules 'wings "" { policy = "deny" }'"#,
    );
    assert!(
        wrong.code == 1 && wrong.stderr.contains("wings"),
        "{wrong:?}"
    );
    check_contains(
        &manage(&node, "acl policy delete -name agents"),
        &["deleted successfully"],
    );
    assert_eq!(
        run_as(&node, MANAGEMENT, "acl policy read -name agents").code,
        3
    );
}

#[test]
fn tokens_have_the_permissions_of_their_roles_and_policies() {
    let node = denying_node();
    manage(
        &node,
        r#"acl policy create -name keys -rules 'key_prefix "app/" { policy = "write" }'"#,
    );
    let role = manage(
        &node,
        "acl role create -name app -description people -policy-name keys -service-identity web",
    );
    check_contains(&role, &["app", "people", "keys", "web"]);
    let made = json(&node, "acl token create -description one -role-name app");
    let accessor = made["AccessorID"].as_str().expect("an id");
    let secret = made["SecretID"].as_str().expect("a secret");
    assert_eq!(run_as(&node, secret, "kv put app/x 1").code, 0);
    let denied = run_as(&node, secret, "kv put other 1");
    assert!(
        denied.code == 4 && denied.stderr.contains("key"),
        "{denied:?}"
    );
    assert_eq!(run_as(&node, secret, "services register -name web").code, 0);
    check_contains(
        &manage(&node, &format!("acl token read -accessor-id {accessor}")),
        &["one", "app"],
    );
    // The role has a policy, and an identity with rules of its own.
    let expanded = manage(
        &node,
        &format!("acl token read -expanded -accessor-id {accessor}"),
    );
    check_contains(
        &expanded,
        &[
            "key_prefix \"app/\"",
            "service identity \"web\"",
            "service \"web-sidecar-proxy\"",
        ],
    );
    // An update without `-role-name` keeps the roles.
    manage(
        &node,
        &format!(
            "acl token update -accessor-id {accessor} -description two -append-policy-name \
             global-management"
        ),
    );
    let changed = json(&node, &format!("acl token read -accessor-id {accessor}"));
    assert_eq!(
        (&changed["Description"], &changed["Roles"][0]["Name"]),
        (&"two".into(), &"app".into()),
        "{changed}"
    );
    assert_eq!(run_as(&node, secret, "kv put other 1").code, 0);
    let cloned = json(
        &node,
        &format!("acl token clone -accessor-id {accessor} -description three"),
    );
    assert_ne!(cloned["AccessorID"], made["AccessorID"]);
    assert_eq!(
        run_as(
            &node,
            cloned["SecretID"].as_str().expect("a secret"),
            "kv put other 2"
        )
        .code,
        0
    );
    assert_eq!(
        json(&node, "acl token list").as_array().map(Vec::len),
        Some(4),
        "with the anonymous and the management token"
    );
    manage(&node, &format!("acl token delete -accessor-id {accessor}"));
    assert_eq!(run_as(&node, secret, "kv get app/x").code, 4);
    manage(&node, "acl role delete -name app");
    assert_eq!(
        json(&node, "acl role list").as_array().map(Vec::len),
        Some(0)
    );
}

#[test]
fn a_token_has_an_expiration_time() {
    let node = denying_node();
    let made = json(&node, "acl token create -expires-ttl 1h -local");
    assert_eq!(made["Local"], true);
    assert!(
        made["ExpirationTime"]
            .as_str()
            .is_some_and(|time| time.contains('T')),
        "{made}"
    );
    let wrong = run_as(&node, MANAGEMENT, "acl token create -expires-ttl soon");
    assert!(
        wrong.code == 1 && wrong.stderr.contains("ExpirationTTL"),
        "{wrong:?}"
    );
}

#[test]
#[ignore = "needs openssl: cargo verify"]
fn login_needs_a_valid_jwt_and_a_binding_rule_that_matches() {
    let program = needs::program("openssl");
    let node = denying_node();
    let folder = tempfile::tempdir().expect("a temporary directory can be made");
    let file = |name: &str| folder.path().join(name).display().to_string();
    let openssl = |arguments: &[&str]| {
        let output = Command::new(&program)
            .args(arguments)
            .output()
            .expect("openssl runs");
        assert!(
            output.status.success(),
            "openssl {arguments:?}: {}",
            String::from_utf8_lossy(&output.stderr)
        );
        output.stdout
    };
    openssl(&["genrsa", "-out", &file("key"), "2048"]);
    let public =
        String::from_utf8(openssl(&["rsa", "-in", &file("key"), "-pubout"])).expect("PEM is text");
    let config = serde_json::json!({
        "JWTValidationPubKeys": [public],
        "BoundIssuer": "issuer",
        "ClaimMappings": {"team": "team"},
    });
    std::fs::write(file("config"), config.to_string()).expect("the file can be written");
    let made = manage(
        &node,
        &format!(
            "acl auth-method create -name sso -type jwt -max-token-ttl 10m -config @{}",
            file("config")
        ),
    );
    check_contains(&made, &["sso", "jwt"]);
    let rule = "acl binding-rule create -method sso -bind-type service -bind-name '${value.team}' \
                -selector 'value.team == \"web\"'";
    check_contains(&manage(&node, rule), &["sso", "value.team"]);
    std::fs::write(file("jwt"), jwt(&openssl, &file, "web")).expect("the file can be written");
    let login = |jwt: &str, sink: &str| {
        let line = format!(
            "login -method sso -bearer-token-file {} -token-sink-file {}",
            file(jwt),
            file(sink)
        );
        finish(&mut command(&node, &line))
    };
    let done = login("jwt", "sink");
    assert_eq!(done.code, 0, "{}", done.stderr);
    let sink = std::fs::read_to_string(file("sink")).expect("the file exists");
    let mode = std::fs::metadata(file("sink"))
        .expect("the file exists")
        .permissions()
        .mode();
    assert_eq!(
        mode & 0o077,
        0,
        "only the owner may read the file: {mode:o}"
    );
    assert_eq!(
        run_as(&node, sink.trim(), "services register -name web").code,
        0
    );
    assert_eq!(
        run_as(&node, sink.trim(), "services register -name other").code,
        4
    );
    assert_eq!(run_as(&node, sink.trim(), "logout").code, 0);
    assert_eq!(
        run_as(&node, sink.trim(), "services register -name web").code,
        4
    );
    // A valid JWT of a team that no binding rule matches.
    std::fs::write(file("other-team"), jwt(&openssl, &file, "db"))
        .expect("the file can be written");
    let refused = login("other-team", "none");
    assert!(
        refused.code == 4 && !std::path::Path::new(&file("none")).exists(),
        "{refused:?}"
    );
    manage(&node, "acl auth-method delete -name sso");
    assert_eq!(
        json(&node, "acl binding-rule list")
            .as_array()
            .map(Vec::len),
        Some(0),
        "deleting the method deletes its binding rules"
    );
}

/// A JWT (RFC 7519) with this team, signed with RS256.
fn jwt(openssl: &dyn Fn(&[&str]) -> Vec<u8>, file: &dyn Fn(&str) -> String, team: &str) -> String {
    let encode = |bytes: &[u8]| {
        std::fs::write(file("plain"), bytes).expect("the file can be written");
        let text = String::from_utf8(openssl(&["base64", "-A", "-in", &file("plain")]))
            .expect("base64 is text");
        text.trim()
            .trim_end_matches('=')
            .replace('+', "-")
            .replace('/', "_")
    };
    let now = std::time::SystemTime::now()
        .duration_since(std::time::UNIX_EPOCH)
        .expect("after 1970")
        .as_secs();
    let claims = serde_json::json!({
        "iss": "issuer",
        "sub": "me",
        "team": team,
        "iat": now,
        "exp": now + 600,
    });
    let signed = format!(
        "{}.{}",
        encode(br#"{"alg":"RS256","typ":"JWT"}"#),
        encode(claims.to_string().as_bytes())
    );
    std::fs::write(file("signed"), &signed).expect("the file can be written");
    let signature = openssl(&["dgst", "-sha256", "-sign", &file("key"), &file("signed")]);
    format!("{signed}.{}", encode(&signature))
}
