//! A sidecar that gets its token by a login, and is drained by the hooks of a pod.
#![allow(clippy::unwrap_used, reason = "a failure in a helper fails the test")]

use std::process::Command;

use callboard_tests::backend::Backend;
use callboard_tests::member::text;
use callboard_tests::node::{MANAGEMENT, Node};
use callboard_tests::process::succeed;
use callboard_tests::{binaries, wait};
use serde_json::json;

use crate::sidecar::{LIMIT, Sidecar};

/// A key that was made for this test, and two tokens that it has signed.
const KEY: &str = "-----BEGIN PUBLIC \
                   KEY-----\nMCowBQYDK2VwAyEAhqwxS1ffhJdoF6kyCrinCjfwylGKmFlbFM2HWn8BRF0=\n\
                   -----END PUBLIC KEY-----\n";
const BEARERS: [&str; 2] = [
    "eyJhbGciOiJFZERTQSJ9.eyJpYXQiOjEsImV4cCI6OTk5OTk5OTk5OX0.\
     fFbjhDLlYaMXLGJdj67rHfYk_yjY7BTr4EuKhi-Y4ADNLt6KsAO-XZXFKof1yy0Dc8Vg2niagKxMbqRIOL-YBQ",
    "eyJhbGciOiJFZERTQSJ9.eyJpYXQiOjIsImV4cCI6OTk5OTk5OTk5OX0.\
     QsjoyYj0TOiF0njpTHnBBqc4QLn9HCDbhX-LMZRGuV9BU1Sk_ciLvbScnr71hslhUi6bZqILbdp5vyt6vJWdBg",
];

fn a_login_follows_its_file(start: fn(&[&str]) -> Node) {
    let tokens = format!(r#"tokens {{ initial_management = "{MANAGEMENT}" }}"#);
    let node = start(&[&format!(
        r#"-hcl=acl {{ enabled = true default_policy = "deny" {tokens} }}"#
    )]);
    let admin = node.http.with_token(MANAGEMENT);
    admin.put_json(
        "/v1/acl/auth-method",
        &json!({"Name": "m", "Type": "jwt", "Config": {"JWTValidationPubKeys": [KEY]}}),
    );
    admin.put_json(
        "/v1/acl/binding-rule",
        &json!({"AuthMethod": "m", "BindType": "service", "BindName": "web"}),
    );
    let [web, users] = ["web", "users"].map(Backend::start);
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&file, BEARERS[0]).unwrap();
    let flags = format!(
        "--auth-method m --bearer-token-file {} --service web --port {} --ttl 3s --inbound \
         127.0.0.1:0 --mesh --drain-hooks --upstream users=127.0.0.1:0,start-empty",
        file.path().display(),
        web.address.port()
    );
    let mut sidecar = Sidecar::start(&node, &Vec::from_iter(flags.split(' ')));
    let logins = || admin.get("/v1/acl/tokens?authmethod=m").ok().json();
    let after = |former: &str| {
        let only = || {
            Some(logins())
                .filter(|all| all[1].is_null() && all[0].is_object())
                .map(|all| text(&all[0]["AccessorID"]))
        };
        wait::until("one new token", LIMIT, || {
            only().filter(|accessor| accessor != former)
        })
    };
    let first = after("");
    std::fs::write(&file, BEARERS[1]).unwrap();
    let second = after(&first);
    _ = admin.delete(&format!("/v1/acl/token/{second}")).ok();
    let third = after(&second);
    std::fs::write(&file, "invalid").unwrap();
    wait::until_true("the refusal", LIMIT, || {
        sidecar
            .process
            .stderr()
            .contains("keeping the previous token")
    });
    assert_eq!(after(&second), third);
    admin.put_json(
        "/v1/agent/service/register",
        &json!({"Name": "users", "Port": users.address.port()}),
    );
    wait::until_true("the watch", LIMIT, || {
        sidecar.upstream("users").get("/").status == 200
    });
    wait::until_true("the registration", LIMIT, || {
        admin.get("/v1/health/service/web?passing").json() != json!([])
    });

    let hooks = sidecar.address(&sidecar.said["admin"]);
    succeed(Command::new(binaries::sidecar()).args(["drain", &hooks.address.port().to_string()]));
    _ = hooks.get("/drained").ok();
    assert_eq!(
        admin.get("/v1/health/service/web?passing").json(),
        json!([])
    );
    assert_eq!(sidecar.upstream("users").get("/").text(), "users");
    sidecar.process.terminate();
    assert!(sidecar.process.wait(LIMIT).success());
    assert_eq!(
        [logins(), admin.get("/v1/health/service/web").json()],
        [json!([]), json!([])]
    );
}

#[test]
fn a_login_is_renewed_and_ended_at_a_server() {
    a_login_follows_its_file(Node::dev_with);
}

#[test]
#[ignore = "slow: cargo verify"]
fn a_login_is_renewed_and_ended_at_a_client_agent() {
    a_login_follows_its_file(Node::client_agent);
}
