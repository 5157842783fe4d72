//! The sidecar with `--pod`, without Kubernetes: a token with a pod's claims logs in at a `jwt`
//! auth method. `tests/install/kubernetes` runs real pods.
#![allow(clippy::unwrap_used, reason = "a failure in a helper fails the test")]

use std::net::TcpListener;
use std::process::Command;
use std::time::Duration;

use callboard_tests::backend::Backend;
use callboard_tests::http::Http;
use callboard_tests::node::{MANAGEMENT, Node};
use callboard_tests::process::{Process, succeed};
use callboard_tests::{binaries, wait};
use serde_json::{Value, json};
use tempfile::TempDir;

use crate::sidecar::{LIMIT, Sidecar};

/// A key that was made for this test.
const KEY: &str = "-----BEGIN PUBLIC \
                   KEY-----\nMCowBQYDK2VwAyEAaR1Oll/7i5V3Xm6Ab/ZdyWh/fhkLluM8FifPs9B0UNE=\n\
                   -----END PUBLIC KEY-----\n";
/// Signed by it, for the pod `web-1` of the namespace `shop`, with the service account `account`.
const BEARER: &str = "eyJhbGciOiJFZERTQSJ9.\
    eyJpYXQiOjEsImV4cCI6OTk5OTk5OTk5OSwia3ViZXJuZXRlcy5pbyI6eyJuYW1lc3BhY2UiOiJzaG9wIiwicG9kIj\
    p7Im5hbWUiOiJ3ZWItMSJ9LCJzZXJ2aWNlYWNjb3VudCI6eyJuYW1lIjoiYWNjb3VudCJ9fX0.\
    dqk5hMehrstsdKr4TWihA-SIQgA48Lv_es8y_EB_wpFKgrXVe0YBbGjWAoOh53uxauC0-E4WQGcSdxUmrSDEBw";

/// A control node whose binding rules make the pod the service `web`, and the volumes of the pod.
struct Pod {
    node: Node,
    admin: Http,
    volumes: TempDir,
}

impl Pod {
    fn new() -> Pod {
        let tokens = format!(r#"tokens {{ initial_management = "{MANAGEMENT}" }}"#);
        let node = Node::dev_with(&[&format!(
            r#"-hcl=acl {{ enabled = true default_policy = "deny" {tokens} }}"#
        )]);
        let admin = node.http.with_token(MANAGEMENT);
        admin.put_json(
            "/v1/acl/auth-method",
            &json!({"Name": "kubernetes", "Type": "jwt", "Config": {"JWTValidationPubKeys": [KEY]}}),
        );
        for (kind, name) in [("service", "web"), ("node", "web-1_shop")] {
            admin.put_json(
                "/v1/acl/binding-rule",
                &json!({"AuthMethod": "kubernetes", "BindType": kind, "BindName": name}),
            );
        }

        let volumes = tempfile::tempdir().unwrap();
        std::fs::write(volumes.path().join("token"), BEARER).unwrap();
        Pod {
            node,
            admin,
            volumes,
        }
    }

    /// Starts a sidecar, without waiting until it is ready.
    fn sidecar(&self, flags: &str) -> Sidecar {
        let mut command = Command::new(binaries::sidecar());
        command
            .current_dir(&self.volumes)
            .env("KUBERNETES_SERVICE_HOST", "127.0.0.1")
            .env("CALLBOARD_HTTP_ADDR", self.node.http.address.to_string())
            .args(["--pod", "--bearer-token-file=token", "--cache-dir=cache"])
            .args(["--admin=127.0.0.1:0", "--settle=0s"])
            .args(flags.split(' '));

        let process = Process::start(&mut command);
        let said = serde_json::from_str(&process.line(LIMIT)).unwrap();
        Sidecar { process, said }
    }

    fn logins(&self) -> Value {
        let listed = self.admin.get("/v1/acl/tokens?authmethod=kubernetes");
        listed.ok().json()
    }

    fn register_users(&self) -> Backend {
        let users = Backend::start("users");
        self.admin.put_json(
            "/v1/agent/service/register",
            &json!({"Name": "users", "Port": users.address.port()}),
        );
        users
    }
}

fn admin_port(sidecar: &Sidecar) -> Http {
    sidecar.address(&sidecar.said["admin"])
}

fn until_ready(sidecar: &Sidecar) {
    wait::until_true("a sidecar that is ready", LIMIT, || {
        let reply = admin_port(sidecar).request("GET", "/ready", b"");
        reply.is_ok_and(|reply| reply.status == 200)
    });
}

#[test]
fn the_login_names_the_service_and_the_cache_keeps_the_name() {
    let mut pod = Pod::new();
    let _users = pod.register_users();
    let web = Backend::start("web");
    let port = web.address.port();
    let flags = format!("--port={port} --inbound=127.0.0.1:0 --mesh --upstream=users");

    let mut sidecar = pod.sidecar(&flags);
    until_ready(&sidecar);
    let instance = &pod.admin.get("/v1/catalog/service/web").json()[0];
    assert_eq!(instance["Node"], "web-1_shop");
    assert_eq!(instance["ServiceAddress"], "127.0.0.1");
    assert_eq!(pod.logins().as_array().unwrap().len(), 1);

    // An orderly stop writes the cache out.
    sidecar.process.terminate();
    assert!(sidecar.process.wait(LIMIT).success());
    pod.node.process.kill();
    let sidecar = pod.sidecar(&flags);
    assert_eq!(sidecar.upstream("users").get("/").text(), "users");
    let settings = admin_port(&sidecar).get("/config").json();
    assert_eq!(settings["service"]["name"], "web");
}

#[test]
fn a_start_that_fails_or_is_stopped_leaves_no_token() {
    let pod = Pod::new();

    let mut refused = pod.sidecar("--service=other --port=1 --inbound=127.0.0.1:0");
    assert!(!refused.process.wait(LIMIT).success());
    assert_eq!(pod.logins(), json!([]));

    let mut waiting = pod.sidecar("--service=other --mesh --upstream=users");
    wait::until_true("the refusal of the certificate", LIMIT, || {
        waiting.process.stderr().contains("service:write")
    });
    if waiting.process.is_alive() {
        waiting.process.terminate();
    }
    waiting.process.wait(LIMIT);
    assert_eq!(pod.logins(), json!([]));
}

#[test]
fn liveness_depends_on_the_application_alone() {
    let mut pod = Pod::new();
    pod.node.process.kill();
    let web = Backend::start("a secret");
    let port = web.address.port();
    let sidecar = pod.sidecar(&format!(
        "--port={port} --inbound=127.0.0.1:0 --live-http=/live"
    ));
    let admin = admin_port(&sidecar);
    assert_eq!(admin.get("/ready").status, 503);
    assert_eq!(admin.get("/live?application").status, 200);

    web.set_status(500);
    let reply = admin.get("/live?application");
    assert_eq!(reply.status, 503);
    assert!(!reply.text().contains("a secret"), "{}", reply.text());
    assert_eq!(admin.get("/live").status, 200);
}

#[test]
fn after_a_hook_the_upstreams_outlast_the_drain_time() {
    const DRAIN: Duration = Duration::from_millis(200);
    let pod = Pod::new();
    let _users = pod.register_users();
    let application = TcpListener::bind("127.0.0.1:0").unwrap();
    let port = application.local_addr().unwrap().port();
    let mut sidecar = pod.sidecar(&format!(
        "--port={port} --inbound=127.0.0.1:0 --upstream=users --drain={DRAIN:?}"
    ));
    until_ready(&sidecar);

    let admin = admin_port(&sidecar).address.port().to_string();
    succeed(Command::new(binaries::sidecar()).args(["drain", &admin]));
    let ended = wait::within(DRAIN * 5, || (!sidecar.process.is_alive()).then_some(()));
    assert_eq!(ended, None);
    assert_eq!(sidecar.upstream("users").get("/").text(), "users");

    sidecar.process.terminate();
    assert!(sidecar.process.wait(LIMIT).success());
    assert_eq!(pod.admin.get("/v1/catalog/service/web").json(), json!([]));
}

#[test]
fn outside_of_a_pod_the_error_names_what_is_missing() {
    let volumes = tempfile::tempdir().unwrap();
    for (token, named) in [
        ("a.b.c", "it names no pod"),
        (BEARER, "KUBERNETES_SERVICE_HOST"),
    ] {
        std::fs::write(volumes.path().join("token"), token).unwrap();
        let output = Command::new(binaries::sidecar())
            .current_dir(&volumes)
            .env_remove("KUBERNETES_SERVICE_HOST")
            .args(["check", "--pod", "--bearer-token-file=token", "--port=80"])
            .output()
            .unwrap();

        let said = String::from_utf8_lossy(&output.stderr);
        assert!(
            output.status.code() == Some(2) && said.contains(named),
            "{said}"
        );
    }
}
