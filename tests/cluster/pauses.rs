//! A leader that wakes from a pause, as after the snapshot of a virtual machine, takes nothing from
//! applications that are alive.

use std::time::{Duration, Instant};

use callboard_tests::http::Http;
use callboard_tests::member::{LONG, bootstrapped, text};
use callboard_tests::wait;
use rustix::process::Signal;
use serde_json::{Value, json};

use crate::leader_failure::servers;

/// The TTL of the check. A session lasts as long, which is twice its own TTL.
const TTL: Duration = Duration::from_secs(20);

/// The paths that renew a check and a session that depends on it.
struct Application([String; 2]);

impl Application {
    fn register(http: Http) -> Self {
        let check = json!({"TTL": format!("{TTL:?}"), "Status": "passing"});
        http.put_json(
            "/v1/agent/service/register",
            &json!({"Name": "web", "Check": check}),
        );
        check_of(http);

        let session = json!({"TTL": format!("{:?}", TTL / 2), "Checks": ["service:web"]});
        let id = text(&http.put_json("/v1/session/create", &session).json()["ID"]);
        Self([
            "/v1/agent/check/pass/service:web".to_owned(),
            format!("/v1/session/renew/{id}"),
        ])
    }

    /// Returns whether both renewals succeeded.
    fn renew(&self, http: Http) -> bool {
        self.0.iter().all(|path| http.put(path, "").status == 200)
    }
}

/// Waits until the catalog has the check, and returns it.
fn check_of(http: Http) -> Value {
    wait::until("the check", LONG, || {
        let reply = Some(http.get("/v1/health/checks/web")).filter(|reply| reply.status == 200)?;
        reply.json().get(0).cloned()
    })
}

#[test]
fn a_replaced_leader_expires_nothing_when_it_wakes() {
    let dir = tempfile::tempdir().expect("creating a temporary directory succeeds");
    let servers = servers(dir.path());
    let http = servers[1].http;
    let application = Application::register(http);
    let before = check_of(http);

    servers[0].process.signal(Signal::STOP);
    let paused = Instant::now();
    while paused.elapsed() < TTL {
        wait::until_true("a renewal", LONG, || application.renew(http));
        std::thread::sleep(TTL / 10);
    }
    servers[0].process.signal(Signal::CONT);

    // This write queues behind those that the server has decided on at its waking.
    wait::until_true("a write through the former leader", LONG, || {
        application.renew(http);
        servers[0].http.put("/v1/kv/awake", "").status == 200
    });
    assert_eq!(check_of(http), before);
    assert!(application.renew(http));
}

#[test]
fn a_single_server_grants_one_more_ttl_after_a_pause() {
    let dir = tempfile::tempdir().expect("creating a temporary directory succeeds");
    let server = bootstrapped("server", dir.path());
    let application = Application::register(server.http);
    let before = check_of(server.http);
    let silent = json!({"Name": "silent", "Check": {"TTL": "3s", "Status": "passing"}});
    server.http.put_json("/v1/agent/service/register", &silent);

    server.process.signal(Signal::STOP);
    std::thread::sleep(TTL);
    server.process.signal(Signal::CONT);

    wait::until_true("the silent instance is critical", LONG, || {
        server.http.get("/v1/health/checks/silent").json()[0]["Status"] == "critical"
    });
    assert_eq!(check_of(server.http), before);
    assert!(application.renew(server.http));
}
