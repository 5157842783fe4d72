//! A sidecar of the mesh that starts before its control node or its login.

use std::net::SocketAddr;

use callboard_tests::node::{MANAGEMENT, Node};
use callboard_tests::port::free_port;
use callboard_tests::wait;
use serde_json::json;

use super::{Run, until_passing};
use crate::sidecar::LIMIT;

const WAITING: &str = "waiting for the certificate";

fn assert_waits(run: &mut Run, reason: &str) {
    run.until_logged(WAITING);
    assert!(run.process.is_alive());
    assert_eq!(run.admin().get("/live").status, 200);
    let ready = run.admin().get("/ready");
    let text = ready.text();
    assert_eq!(ready.status, 503);
    assert!(text.contains(WAITING) && text.contains(reason), "{text}");
}

#[test]
fn it_waits_for_a_control_node_and_can_be_stopped_meanwhile() {
    let control = SocketAddr::from(([127, 0, 0, 1], free_port()));
    let mut patient = Run::start(control, "--service web --port auto --mesh");
    let mut stopped = Run::start(control, "--service worker --upstream web --mesh");
    let _application = patient.serve("web");
    assert_waits(&mut patient, &control.to_string());

    stopped.process.terminate();
    assert_eq!(stopped.process.wait(LIMIT).code(), Some(3));

    let node = Node::dev_with(&["-http-port", &control.port().to_string()]);
    until_passing(&node.http, "web", 1);
    wait::until_true("readiness", LIMIT, || {
        patient.admin().get("/ready").status == 200
    });
}

#[test]
fn it_waits_for_a_login() {
    let directory = tempfile::tempdir().unwrap();
    let node = Node::guarded(directory.path(), json!({"default_policy": "deny"}));
    let bearer = directory.path().join("bearer");
    std::fs::write(&bearer, "a.b.c").unwrap();

    let flags = format!(
        "--service web --port auto --mesh --auth-method absent --bearer-token-file {}",
        bearer.display()
    );
    assert_waits(&mut Run::start(node.http.address, &flags), "absent");
}

#[test]
fn it_waits_for_a_token_that_may_have_the_certificate() {
    let directory = tempfile::tempdir().unwrap();
    let node = Node::guarded(directory.path(), json!({"default_policy": "deny"}));
    let file = directory.path().join("token");
    std::fs::write(&file, "00000000-0000-0000-0000-00000000000a").unwrap();

    let flags = format!(
        "--service web --port auto --mesh --token-file {}",
        file.display()
    );
    let mut run = Run::start(node.http.address, &flags);
    let _application = run.serve("web");
    assert_waits(&mut run, "ACL not found");

    std::fs::write(&file, MANAGEMENT).unwrap();
    until_passing(&node.http.with_token(MANAGEMENT), "web", 1);
}
