//! `exec` ends as its command does. `tests/install/applications` has it with real clients.

use std::process::Command;

use callboard_tests::binaries;
use callboard_tests::node::Node;
use callboard_tests::process::Process;
use serde_json::json;

use super::Run;
use crate::sidecar::LIMIT;

fn exec(node: &Node, flags: &str, script: &str) -> Process {
    let mut command = Command::new(binaries::sidecar());
    command
        .args([
            "exec",
            "--control",
            &format!("http://{}", node.http.address),
        ])
        .args(flags.split(' '))
        .args(["--", "sh", "-c", script]);
    Process::start(&mut command)
}

fn register(node: &Node, service: &str) {
    let instance = json!({"Name": service, "Port": 1});
    let _ = node
        .http
        .put_json("/v1/agent/service/register", &instance)
        .ok();
}

#[test]
fn an_unknown_upstream_is_named_with_the_nearest_service() {
    let node = Node::dev();
    register(&node, "orders");
    let alias =
        json!({"Kind": "service-resolver", "Name": "db", "Redirect": {"Service": "orders"}});
    let _ = node.http.put_json("/v1/config", &alias).ok();

    let flags = "--upstream odrers --upstream db --upstream Orders";
    let mut process = exec(&node, flags, "echo started >&2");
    assert!(process.wait(LIMIT).success());

    // A thread of its own writes the log, so the command's line may come first.
    let said = process.stderr();
    let ([warning, "started"] | ["started", warning]) = said.lines().collect::<Vec<_>>()[..] else {
        panic!("{said}");
    };
    assert!(
        warning.contains("odrers") && warning.contains("did you mean orders?"),
        "{said}"
    );
}

#[test]
fn only_the_command_prints_and_it_gets_sigterm() {
    let node = Node::dev();
    register(&node, "db");
    let script = "trap 'exit 3' TERM; [ {port} = $DB_PORT ] && echo same; while kill -0 $PPID; do sleep 0.05; done";
    let mut process = exec(&node, "--upstream db", script);
    assert_eq!(process.line(LIMIT), "same");

    process.terminate();
    assert_eq!(process.wait(LIMIT).code(), Some(3));
    assert_eq!(process.stdout() + &process.stderr(), "same\n");
}

#[test]
fn run_and_exec_point_to_each_other() {
    let node = Node::dev();
    Run::start(node.http.address, "--upstream db").until_logged("`callboard-sidecar exec`");

    for (flags, reason) in [
        ("--service web --port auto", "with `run`"),
        ("--upstream a --upstream b", "exactly one upstream"),
    ] {
        let mut process = exec(&node, flags, "echo {port}");
        assert_eq!(process.wait(LIMIT).code(), Some(2));
        assert!(process.stderr().contains(reason), "{}", process.stderr());
    }
}
