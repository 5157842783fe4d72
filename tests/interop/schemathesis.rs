//! Schemathesis generates valid and invalid requests from the node's API description and checks
//! every response: none may be a server error, and none may differ from the description.
//!
//! One run without ACLs and one with them. The node is in its own network namespace, because
//! generated requests contain random addresses. The two runs take six minutes together;
//! `CALLBOARD_SCHEMATHESIS=60m` sets another duration, and `CALLBOARD_SEED` other requests.
#![allow(clippy::print_stdout, reason = "the suite prints seeds and figures")]

use std::path::Path;
use std::process::Command;
use std::time::Duration;

use callboard_tests::description;
use callboard_tests::namespace::Namespace;
use callboard_tests::node::{self, MANAGEMENT, Node};
use callboard_tests::process::Process;
use callboard_tests::{binaries, length, tools};
use serde_json::Value;

use crate::file;
use crate::page::{Client, version_of};

/// The excluded operations: the start of the path, and the reason.
const LEFT_OUT: [(&str, &str); 9] = [
    ("/v1/agent/leave", "stops the node"),
    ("/v1/agent/join/", "changes the cluster"),
    ("/v1/agent/force-leave/", "changes the cluster"),
    ("/v1/agent/monitor", "a response without an end"),
    ("/v1/agent/presence", "a response without an end"),
    ("/v1/agent/metrics/stream", "a response without an end"),
    ("/v1/operator/raft/", "changes the cluster"),
    ("/v1/openapi.json", "the API description itself"),
    ("/ui/", "a page, not an operation of the API"),
];

/// The duration of both runs together.
const DURATION_DEFAULT: Duration = Duration::from_secs(360);

#[test]
#[ignore = "needs root and Schemathesis: cargo verify long clients"]
fn long_every_response_conforms_to_the_description() {
    tried(None);
}

#[test]
#[ignore = "needs root and Schemathesis: cargo verify long clients"]
fn long_with_acls_every_response_conforms_to_the_description() {
    tried(Some(MANAGEMENT));
}

/// Tests a node, with ACLs if there is a management token: most requests send it, some send none or
/// an invalid one.
fn tried(token: Option<&str>) {
    let python = tools::SCHEMATHESIS.python();
    let length = length::from_env("CALLBOARD_SCHEMATHESIS", DURATION_DEFAULT)
        .unwrap_or_else(|error| panic!("{error}"))
        / 2;
    let seed = callboard_tests::seed::seed();
    let network = Namespace::make(if token.is_some() {
        "schema-acl"
    } else {
        "schema"
    });
    let mut command = network.inside(&binaries::control());
    command.args([
        "agent",
        "-dev",
        "-node",
        "n1",
        "-bind",
        "127.0.0.1",
        "-client",
        "127.0.0.1",
        "-dns-port",
        "-1",
    ]);
    command.args(["-http-port", "8500"]);
    if let Some(token) = token {
        command.arg("-hcl").arg(format!(
            r#"acl {{ enabled = true default_policy = "deny" tokens {{ initial_management = "{token}" }} }}"#
        ));
    }
    let mut agent = Process::start(&mut command);
    let _ = node::addresses(&agent);

    let folder = tempfile::tempdir().expect("creating a temporary directory succeeds");
    let mut command = tester(&network, &python, folder.path(), length, seed);
    if let Some(token) = token {
        command.env("CALLBOARD_TOKEN", token);
    }
    let mut tester = Process::start(&mut command);
    let status = tester.wait(length.saturating_mul(3) + Duration::from_secs(300));
    let said = tester.stdout();
    let of = |word: &str| {
        said.lines()
            .rfind(|line| line.contains(word))
            .unwrap_or("missing in the output")
            .trim()
            .to_owned()
    };
    let name = if token.is_some() {
        "Schemathesis with ACLs"
    } else {
        "Schemathesis"
    };
    println!(
        "figure: {name}: {} operations; {}; {}",
        of("Tested: "),
        of("generated"),
        of("statuses: ")
    );
    assert!(status.success(), "{said}\n{}", tester.stderr());
    assert!(agent.is_alive(), "{}", agent.stderr());
    // Schemathesis also succeeds if its time ends before it has reached every operation.
    let tested = of("Tested: ").replace("Tested", "Selected");
    assert!(
        of("Selected: ").starts_with(&format!("{tested}/")),
        "not every operation was tested; raise CALLBOARD_SCHEMATHESIS: {said}"
    );
    tell(
        token.is_some(),
        &of("Selected: "),
        &version_of(&python, "schemathesis"),
    );
    if let Some(token) = token {
        // If a request had revoked the token, all later requests would have been refused without a
        // test.
        let mut command = network.inside(&binaries::control());
        command.args([
            "acl",
            "token",
            "list",
            "-token",
            token,
            "-http-addr",
            "127.0.0.1:8500",
        ]);
        let mut list = Process::start(&mut command);
        assert!(
            list.wait(Duration::from_secs(20)).success(),
            "{}",
            list.stderr()
        );
    }
    agent.terminate();
    assert!(
        agent.wait(Duration::from_secs(20)).success(),
        "{}",
        agent.stderr()
    );
}

/// Writes the excluded operations to the page. `selected` is the number of selected and of all
/// operations, as printed by schemathesis.
fn tell(guarded: bool, selected: &str, version: &str) {
    let paths = description::paths(&Node::dev().http, None);
    let methods = |item: &Value| {
        item.as_object()
            .expect("a path is an object")
            .keys()
            .cloned()
            .collect::<Vec<_>>()
    };
    let all = paths
        .values()
        .map(|item| methods(item).len())
        .sum::<usize>();
    let title = if guarded {
        "schemathesis, with ACLs"
    } else {
        "schemathesis, without ACLs"
    };
    let mut client = Client::new(title).tried_with(version);
    let mut left = 0;
    for (path, item) in &paths {
        let Some((_, why)) = LEFT_OUT
            .iter()
            .find(|(beginning, _)| path.starts_with(beginning))
        else {
            continue;
        };
        for method in methods(item) {
            client.left_out(&format!("{} {path}", method.to_uppercase()), why);
            left += 1;
        }
    }
    // Versions of schemathesis differ in whether the total includes the description itself.
    let expect = format!("Selected: {}/", all - left);
    assert!(
        selected.starts_with(&expect),
        "all other operations are selected: {selected} instead of {expect}"
    );
    client.did(
        "random valid and invalid requests to all other operations: every response conforms to \
         the API description",
    );
    client.hold();
}

/// Returns the command that sends the requests.
fn tester(
    network: &Namespace,
    python: &Path,
    folder: &Path,
    length: Duration,
    seed: u64,
) -> Command {
    let mut command = network.inside(&python.with_file_name("st"));
    command
        .current_dir(folder)
        .env("SCHEMATHESIS_HOOKS", file("schemathesis_hooks.py"))
        .env("NO_COLOR", "1");
    command.args([
        "run",
        "http://127.0.0.1:8500/v1/openapi.json",
        "--phases",
        "coverage,fuzzing",
        "--continue-on-failure",
    ]);
    command.args([
        "--checks",
        "no_failure_of_the_server,response_schema_conformance,status_code_conformance",
    ]);
    command.args(["--suppress-health-check", "all", "--request-timeout", "30"]);
    let beginnings = LEFT_OUT.map(|(path, _)| path).join("|");
    command.args(["--exclude-path-regex", &format!("^({beginnings})")]);
    command.args([
        "--max-time",
        &length.as_secs().to_string(),
        "--seed",
        &seed.to_string(),
    ]);
    command
}
