//! A sidecar follows its token file with everything that it has open: watches, certificate,
//! intentions and registration.

use callboard_tests::node::{MANAGEMENT, Node};
use callboard_tests::port::free_port;
use serde_json::json;

use super::stage::{Sidecar, Stage, until_ends_with, until_greeted};

#[test]
fn a_replaced_token_is_used_at_a_server() {
    let dir = tempfile::tempdir().unwrap();
    let node = Node::guarded(dir.path(), json!({"default_policy": "deny"}));
    rotate(&Stage::at(node.http.with_token(MANAGEMENT)));
}

#[test]
fn a_replaced_token_is_used_at_a_client_agent() {
    let dir = tempfile::tempdir().unwrap();
    rotate(&Stage::guarded(dir.path(), free_port()));
}

fn rotate(stage: &Stage) {
    let file = tempfile::NamedTempFile::new().unwrap();
    let http = stage.http;
    let issue = || {
        let token = http
            .put_json(
                "/v1/acl/token",
                &json!({"ServiceIdentities": [{"ServiceName": "web"}]}),
            )
            .json();
        std::fs::write(&file, token["SecretID"].as_str().unwrap()).unwrap();
        format!("/v1/acl/token/{}", token["AccessorID"].as_str().unwrap())
    };
    let old = issue();
    let port = stage.application("http");
    let settings = format!(
        "token_file = {:?}\nservice = {{ name = 'web', port = {port} }}\ninbound = {{ listen = 0, \
         mesh = true }}
        upstreams = ['web=0', 'later=0,start-empty']",
        file.path()
    );
    let web = Sidecar::at(http.address, &settings, |command| command).ready();
    let new = issue();
    assert_eq!(http.delete(&old).status, 200);
    http.put_json(
        "/v1/agent/service/register",
        &json!({"Name": "later", "Port": port}),
    );
    http.put_json(
        "/v1/connect/intentions/exact?source=web&destination=web",
        &json!({"Action": "allow"}),
    );
    for service in ["later", "web"] {
        until_greeted(service, || stage.call(web.port(service), "http"));
    }
    assert!(
        !web.process.stderr().contains("ACL not found"),
        "{}",
        web.process.stderr()
    );
    assert_eq!(http.delete(&new).status, 200);
    let readiness = || {
        Ok(web
            .admin()
            .get("/ready")
            .text()
            .lines()
            .next()
            .unwrap_or_default()
            .to_owned())
    };
    until_ends_with("the refusal", "ACL not found", readiness);
    issue();
    until_ends_with("the recovery", "ready", readiness);
}
