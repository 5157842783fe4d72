//! Auth methods and binding rules that a release stored, and that a write would be refused for.

use callboard_tests::node::{MANAGEMENT, Node};
use serde_json::json;

use super::data::start;

/// A key that was made for tests, and a token without further claims that it has signed.
const KEY: &str = "-----BEGIN PUBLIC KEY-----\n\
                   MCowBQYDK2VwAyEAhqwxS1ffhJdoF6kyCrinCjfwylGKmFlbFM2HWn8BRF0=\n\
                   -----END PUBLIC KEY-----\n";
const BEARER: &str = "eyJhbGciOiJFZERTQSJ9.eyJpYXQiOjEsImV4cCI6OTk5OTk5OTk5OX0.\
    fFbjhDLlYaMXLGJdj67rHfYk_yjY7BTr4EuKhi-Y4ADNLt6KsAO-XZXFKof1yy0Dc8Vg2niagKxMbqRIOL-YBQ";

pub(super) fn stored_mistakes_open_and_admit_nobody(release: &str) {
    let directory = tempfile::tempdir().expect("creating a temporary directory succeeds");
    let acl =
        format!(r#"acl {{ enabled = true tokens {{ initial_management = "{MANAGEMENT}" }} }}"#);
    let flags = ["-hcl", &acl];
    let stored = |node: &Node| {
        ["auth-method/jobs", "auth-method/pods", "binding-rules"].map(|path| {
            let admin = node.http.with_token(MANAGEMENT);
            admin.get(&format!("/v1/acl/{path}")).ok().json()
        })
    };
    let granted = |node: &Node| {
        let body = json!({"AuthMethod": "jobs", "BearerToken": BEARER}).to_string();
        let reply = node.http.request("POST", "/v1/acl/login", body.as_bytes());
        reply.expect("the node responds").ok().json()["ServiceIdentities"].to_string()
    };

    let old = start(release, directory.path(), &flags);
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
    let written = stored(&old);
    drop(old);

    let upgraded = Node::durable_with(directory.path(), &flags);
    assert_eq!(stored(&upgraded), written);
    let services = granted(&upgraded);
    assert!(
        services.contains("open") && !services.contains("guarded"),
        "{services}"
    );
}
