//! `callboard-sidecar docker` with a real control node, and the recording of a real engine.
//!
//! The registered container has a `HEALTHCHECK`, so nothing connects to its recorded address.

mod engine;

use std::process::Command;
use std::time::Duration;

use callboard_tests::http::Http;
use callboard_tests::node::{MANAGEMENT, Node};
use callboard_tests::process::Process;
use callboard_tests::{binaries, problems, wait};
use engine::Engine;
use rustix::process::Signal;
use serde_json::{Value, json};

const LIMIT: Duration = Duration::from_secs(60);

fn start(engine: &Engine, node: &Node, address: &str) -> Process {
    Process::start(&mut command(&engine.url(), node, address, "10m"))
}

fn command(engine: &str, node: &Node, address: &str, ttl: &str) -> Command {
    let mut command = Command::new(binaries::sidecar());
    command
        .args(["docker", "--address", address, "--ttl", ttl])
        .args(["--control", &node.http.address.to_string()])
        .env_clear()
        .env("DOCKER_HOST", engine);
    command
}

/// Waits until the checks of `web` have these statuses.
#[track_caller]
fn until_web(node: &Node, statuses: &[&str]) {
    wait::until_true(&format!("web to be {statuses:?}"), LIMIT, || {
        let checks = node.http.get("/v1/health/checks/web").json();
        checks
            .as_array()
            .expect("a list")
            .iter()
            .map(|check| &check["Status"])
            .eq(statuses)
    });
}

fn until_logged(process: &Process, text: &str) {
    wait::until_true(text, LIMIT, || process.stderr().contains(text));
}

fn instance(node: &Node) -> Value {
    node.http.get("/v1/health/service/web").json()[0].clone()
}

#[test]
fn an_instance_follows_its_container() {
    let node = Node::client_agent(&[]);
    let engine = Engine::at("started");
    let process = start(&engine, &node, "10.0.0.5");

    until_web(&node, &["critical"]);
    let service = &instance(&node)["Service"];
    assert_eq!(service["Address"], "10.0.0.5");
    assert_eq!(service["Port"], 18_080);
    assert_eq!(service["Tags"], json!(["v1", "blue"]));

    // If SIGHUP counted as a stop, the instance would not return after the pause.
    for (scene, statuses) in [
        ("healthy", &["passing"][..]),
        ("reloaded", &["passing"]),
        ("paused", &["critical"]),
        ("resumed", &["passing"]),
        ("stopping", &["critical"]),
        ("restarted", &["passing"]),
        ("ended", &[]),
    ] {
        engine.play(scene);
        until_web(&node, statuses);
    }

    let log = process.stderr();
    assert_eq!(log.matches("port 81 is ambiguous").count(), 1, "{log}");
    assert_eq!(engine.unknown_requests(), [""; 0]);
}

#[test]
fn no_restart_takes_a_running_container_out() {
    let node = Node::dev();
    let engine = Engine::at("healthy");
    let mut process = start(&engine, &node, "10.0.0.5");
    until_web(&node, &["passing"]);
    let created = instance(&node)["Service"]["CreateIndex"].clone();

    for signal in [Signal::TERM, Signal::KILL] {
        process.signal(signal);
        process.wait(LIMIT);
        process = start(&engine, &node, "10.0.0.5");
        until_logged(&process, "instance registered");
    }

    engine.set_away(true);
    until_logged(&process, "lost the Docker engine");
    engine.set_away(false);
    until_logged(&process, "the Docker engine is back");

    assert_eq!(instance(&node)["Service"]["CreateIndex"], created);
    assert_eq!(node.metric("callboard_presences"), Some(0.0));
    let changes = node.http.get("/v1/changes?service=web").ok().text();
    assert!(
        changes.contains("web") && !changes.contains("critical"),
        "{changes}"
    );
}

#[test]
fn a_container_that_ended_meanwhile_leaves_no_row() {
    let node = Node::dev();
    let engine = Engine::at("healthy");
    let mut process = start(&engine, &node, "10.0.0.5");
    until_web(&node, &["passing"]);
    let of_other_host = json!({"Name": "db", "Meta": {"callboard-docker": "other"}});
    let _ = node
        .http
        .put_json("/v1/agent/service/register", &of_other_host)
        .ok();

    process.kill();
    engine.play("stopping");
    process = start(&engine, &node, "10.0.0.5");
    until_web(&node, &["critical"]);

    process.kill();
    engine.play("ended");
    let _process = start(&engine, &node, "10.0.0.5");
    until_web(&node, &[]);
    let _ = node.http.get("/v1/agent/service/db").ok();
}

#[test]
fn a_start_without_the_engine_or_an_address_names_the_cause() {
    let node = Node::dev();
    let engine = Engine::at("healthy");
    engine.set_away(true);

    for (address, code, cause) in [
        ("10.0.0.5", 1, "hint: this needs a running engine"),
        ("", 2, "--address"),
    ] {
        let mut process = start(&engine, &node, address);
        assert_eq!(process.wait(LIMIT).code(), Some(code));
        until_logged(&process, cause);
    }
}

#[test]
fn a_row_passes_no_longer_than_its_ttl_without_the_engine() {
    let node = Node::dev();
    let engine = Engine::at("healthy");
    let _process = Process::start(&mut command(&engine.url(), &node, "10.0.0.5", "4s"));
    until_web(&node, &["passing"]);

    engine.set_away(true);
    wait::until_true("the row to say why it is critical", LIMIT, || {
        let checks = node.http.get("/v1/health/state/critical").text();
        checks.contains("the Docker engine has not confirmed")
    });
    engine.set_away(false);
    until_web(&node, &["passing"]);
}

#[test]
fn a_container_for_which_the_engine_hangs_delays_no_other() {
    // A request to the engine may take 20 s.
    const WITHOUT_WAITING: Duration = Duration::from_secs(15);

    let node = Node::dev();
    let engine = Engine::at("started");
    engine.hang_for("several-1");
    let start_time = std::time::Instant::now();
    let _process = start(&engine, &node, "10.0.0.5");

    until_web(&node, &["critical"]);
    engine.play("healthy");
    until_web(&node, &["passing"]);
    engine.play("ended");
    until_web(&node, &[]);
    assert!(start_time.elapsed() < WITHOUT_WAITING);
}

#[test]
#[cfg(target_os = "linux")]
fn a_dead_mounted_socket_ends_the_process_so_that_its_container_is_restarted() {
    use std::os::fd::AsRawFd as _;

    use rustix::fs::{Mode, OFlags, open};

    let node = Node::dev();
    let engine = Engine::at("healthy");
    // Like a mount, such a path stays with its file, and it needs no root.
    let file = open(
        engine.socket(),
        OFlags::PATH | OFlags::CLOEXEC,
        Mode::empty(),
    )
    .unwrap();
    let url = format!(
        "unix:///proc/{}/fd/{}",
        std::process::id(),
        file.as_raw_fd()
    );
    let mut process = Process::start(&mut command(&url, &node, "10.0.0.5", "10m"));
    until_web(&node, &["passing"]);

    engine.set_away(true);
    std::fs::remove_file(engine.socket()).unwrap();
    assert_eq!(process.wait(LIMIT).code(), Some(1));
    until_logged(&process, "the mounted one is dead");
    until_web(&node, &["passing"]);
}

#[test]
fn a_container_with_wrong_labels_is_a_problem_until_it_ends() {
    let node = Node::client_agent(&[]);
    let engine = Engine::at("healthy");
    let _process = start(&engine, &node, "10.0.0.5");

    let problem = problems::until_listed(node.http, "container", "port 81 is ambiguous");
    let subject = problem["Subject"].as_str().unwrap();
    assert!(subject.starts_with("container callboard-trial-several-1 on "));

    engine.play("reloaded");
    wait::until_true("the problem to end", LIMIT, || {
        problems::listed(node.http, "container").is_none()
    });
}

#[test]
fn a_container_that_the_token_may_not_register_is_a_problem() {
    let directory = tempfile::tempdir().unwrap();
    let node = Node::guarded(directory.path(), json!({"default_policy": "deny"}));
    let http = Http::new(node.http.address).with_token(MANAGEMENT);
    let identity = json!({"ServiceIdentities": [{"ServiceName": "twice"}]});
    let token = http.put_json("/v1/acl/token", &identity).ok().json();

    // The port 81 of `several` is ambiguous only among published ports.
    let engine = Engine::at("healthy");
    engine.give_health_check("several-1");
    let _process = Process::start(
        Command::new(binaries::sidecar())
            .args(["docker", "--network", "callboard-trial_default"])
            .args(["--control", &node.http.address.to_string()])
            .env_clear()
            .env("DOCKER_HOST", engine.url())
            .env("CALLBOARD_HTTP_TOKEN", token["SecretID"].as_str().unwrap()),
    );

    let problem = problems::until_listed(http, "container", "service:write");
    assert!(problem.to_string().contains("callboard-trial-web-1"));
}
