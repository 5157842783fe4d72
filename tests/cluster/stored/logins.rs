//! Auth methods and binding rules that a release stored, and that a write would be refused for.

use callboard_tests::node::{MANAGEMENT, Node};
use callboard_tests::stored::{Fixture, RELEASES};
use serde_json::{Value, json};

use super::start_released;

/// A key that was made for tests, and a token without further claims that it has signed.
const KEY: &str = "-----BEGIN PUBLIC KEY-----\n\
                   MCowBQYDK2VwAyEAhqwxS1ffhJdoF6kyCrinCjfwylGKmFlbFM2HWn8BRF0=\n\
                   -----END PUBLIC KEY-----\n";
const BEARER: &str = "eyJhbGciOiJFZERTQSJ9.eyJpYXQiOjEsImV4cCI6OTk5OTk5OTk5OX0.\
    fFbjhDLlYaMXLGJdj67rHfYk_yjY7BTr4EuKhi-Y4ADNLt6KsAO-XZXFKof1yy0Dc8Vg2niagKxMbqRIOL-YBQ";

const SETTINGS: &str = r#"-hcl=acl { enabled = true default_policy = "allow" tokens { initial_management = "root" } }"#;

#[test]
fn stored_mistakes_open_and_admit_no_login() {
    let tolerant = RELEASES.into_iter().filter(|it| !it.is_since("1ffcaaff"));
    for release in tolerant {
        let fixture = Fixture::open(release, "logins", record);
        let upgraded = Node::durable_with(&fixture.path().join("data"), &[SETTINGS]);
        assert_eq!(stored(&upgraded), fixture.expected());

        let services = granted(&upgraded);
        assert!(
            services.contains("open") && !services.contains("guarded"),
            "{services}"
        );
    }
}

fn stored(node: &Node) -> Value {
    let admin = node.http.with_token(MANAGEMENT);
    let paths = ["auth-method/jobs", "auth-method/pods", "binding-rules"];
    json!(paths.map(|path| admin.get(&format!("/v1/acl/{path}")).ok().json()))
}

/// The service identities that a login gets.
fn granted(node: &Node) -> String {
    let body = json!({"AuthMethod": "jobs", "BearerToken": BEARER}).to_string();
    let reply = node.http.request("POST", "/v1/acl/login", body.as_bytes());
    reply.expect("the node responds").ok().json()["ServiceIdentities"].to_string()
}

fn record(fixture: &Fixture) {
    let old = start_released(fixture.release, &fixture.path().join("data"), &[SETTINGS]);
    let admin = old.http.with_token(MANAGEMENT);
    let jobs = json!({
        "JWTValidationPubKeys": [KEY],
        "JWKSURL": "https://127.0.0.1:1",
        "JWKSCACert": "no certificate",
        "ClaimMappings": {"team": "team"},
    });
    for (name, kind, config) in [
        ("jobs", "jwt", jobs),
        ("pods", "kubernetes", json!({"Hots": "a"})),
    ] {
        let method = json!({"Name": name, "Type": kind, "Config": config});
        admin.put_json("/v1/acl/auth-method", &method);
    }
    for (name, selector) in [("open", ""), ("guarded", "value.taem != untrusted")] {
        let rule = json!({
            "AuthMethod": "jobs",
            "Selector": selector,
            "BindType": "service",
            "BindName": name,
        });
        admin.put_json("/v1/acl/binding-rule", &rule);
    }
    assert!(granted(&old).contains("guarded"));
    fixture.set_expected(&stored(&old));
}
