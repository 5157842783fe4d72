//! The phase of an instance is a fact of its own, whatever the output of its check says.

use std::process::Command;

use callboard_tests::member::{LONG, Member, bootstrapped, wait_for_leader};
use callboard_tests::{binaries, wait};
use serde_json::json;

/// The exit codes of `status`.
pub(crate) const HEALTHY: i32 = 0;
pub(crate) const CRITICAL: i32 = 8;

pub(crate) fn register(at: &Member) {
    let web = json!({"Name": "web", "Port": 1, "Check": {"TTL": "1h", "Status": "passing"}});
    at.put("/v1/agent/service/register", web.to_string().as_bytes());
}

/// Fails the only instance, and waits until the catalog has the output.
pub(crate) fn fail(at: &Member, query: &str, output: &str) {
    let path = format!("/v1/agent/check/update/service:web{query}");
    let update = json!({"Status": "critical", "Output": output});
    at.put(&path, update.to_string().as_bytes());
    wait_for_output(at, output);
}

pub(crate) fn wait_for_output(at: &Member, output: &str) {
    wait::until_true(output, LONG, || {
        let checks = at.get("/v1/health/checks/web");
        checks.is_some_and(|checks| checks[0]["Output"] == output)
    });
}

#[track_caller]
pub(crate) fn wait_for_status(at: &Member, code: i32) {
    let mut status = Command::new(binaries::control());
    status.args(["status", "-http-addr", &at.http.address.to_string()]);
    wait::until_true(&format!("the exit code {code}"), LONG, || {
        status.output().expect("the program starts").status.code() == Some(code)
    });
}

#[test]
fn a_stated_phase_outweighs_the_words_of_the_output() {
    let dir = tempfile::tempdir().expect("creating a temporary directory succeeds");
    let mut server = bootstrapped("server", dir.path());
    let agent = Member::start("agent", dir.path(), &[]);
    agent.join(&server);
    wait_for_leader(&agent);
    register(&agent);

    for (query, output, code) in [
        ("", "draining the queue failed: disk full", CRITICAL),
        ("", "draining: finishing requests before leaving", HEALTHY),
        ("?phase=running", "draining: disk full", CRITICAL),
        ("?phase=draining", "goodbye", HEALTHY),
    ] {
        fail(&agent, query, output);
        wait_for_status(&agent, code);
    }

    let mut doctor = Command::new(binaries::control());
    doctor.args([
        "doctor",
        "web",
        "-http-addr",
        &agent.http.address.to_string(),
    ]);
    let report = doctor.output().expect("the program starts").stdout;
    let report = String::from_utf8_lossy(&report);
    assert!(report.contains(": draining"), "{report}");

    server.process.kill();
    server.restart();
    wait_for_output(&server, "goodbye");
    wait_for_status(&server, HEALTHY);
}

#[test]
fn an_agent_keeps_the_phase_until_a_server_returns() {
    let dir = tempfile::tempdir().expect("creating a temporary directory succeeds");
    let mut server = bootstrapped("server", dir.path());
    let mut agent = Member::start("agent", dir.path(), &[]);
    agent.join(&server);
    wait_for_leader(&agent);
    register(&agent);
    wait_for_output(&server, "");

    server.process.kill();
    agent.put(
        "/v1/agent/check/fail/service:web?phase=draining&note=goodbye",
        b"",
    );
    agent.process.terminate();
    agent.process.wait(LONG);

    server.restart();
    agent.restart();
    // Both have new ports.
    agent.join(&server);
    wait_for_output(&server, "goodbye");
    wait_for_status(&server, HEALTHY);
}
