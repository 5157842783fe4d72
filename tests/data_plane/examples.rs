//! Each example runs as a process against a control node, prints the expected output and exits
//! successfully.

use std::collections::BTreeSet;
use std::process::Command;
use std::time::Duration;

use callboard_tests::datacenter::WanServer;
use callboard_tests::node::Node;
use callboard_tests::process::Process;
use callboard_tests::{binaries, wait};

/// The time limit of an example on a busy machine.
const LIMIT: Duration = Duration::from_secs(180);

fn start(node: &Node, name: &str, arguments: &[&str]) -> Process {
    let mut command = Command::new(binaries::example(name));
    command.args(arguments).env(
        "CALLBOARD_HTTP_ADDR",
        format!("http://{}", node.http.address),
    );
    Process::start(&mut command)
}

/// Runs an example to its end and returns its output.
fn run(node: &Node, name: &str, arguments: &[&str]) -> String {
    let mut process = start(node, name, arguments);
    let status = process.wait(LIMIT);
    assert!(
        status.success(),
        "{name}: {status}\n{}{}",
        process.stdout(),
        process.stderr()
    );
    process.stdout()
}

fn count(node: &Node, service: &str) -> usize {
    let rows = node
        .http
        .get(&format!("/v1/health/service/{service}?passing"))
        .ok()
        .json();
    rows.as_array().expect("an array").len()
}

#[test]
fn register_registers_and_deregisters() {
    let node = Node::dev();
    let said = run(&node, "register", &["--once"]);
    assert!(
        said.contains("registered: ") && said.contains("deregistered"),
        "{said}"
    );
    assert_eq!(count(&node, "greeter"), 0, "the service is deregistered");
}

#[test]
fn register_repeats_a_lost_registration_and_deregisters_on_a_signal() {
    let node = Node::dev();
    let mut example = start(&node, "register", &[]);
    wait::until_true("the service to be registered", LIMIT, || {
        count(&node, "greeter") == 1
    });
    // The node has no data directory: after the restart its registry is empty, and the example must
    // register again.
    let node = node.killed_and_started_in_place();
    wait::until_true("the service to be registered again", LIMIT, || {
        count(&node, "greeter") == 1
    });
    example.signal(rustix::process::Signal::INT);
    assert!(example.wait(LIMIT).success(), "{}", example.stderr());
    assert_eq!(count(&node, "greeter"), 0, "the service is deregistered");
}

#[test]
fn register_drains_when_it_is_terminated() {
    let node = Node::dev();
    let mut example = start(&node, "register", &[]);
    wait::until_true("the service to be registered", LIMIT, || {
        count(&node, "greeter") == 1
    });
    let row = node.http.get("/v1/health/service/greeter").ok().json();
    assert!(
        row[0]["Service"]["Meta"]["callboard-started"]
            .as_str()
            .is_some_and(|text| text.parse::<u64>().is_ok())
    );
    example.terminate();
    assert!(example.wait(LIMIT).success(), "{}", example.stderr());
    assert!(
        example
            .stdout()
            .contains("deregistered; all calls finished"),
        "{}",
        example.stdout()
    );
    assert_eq!(count(&node, "greeter"), 0, "the service is deregistered");
}

#[test]
fn servers_are_discovered_and_called() {
    let node = Node::dev();
    let mut servers = [
        start(&node, "axum_server", &[]),
        start(&node, "axum_server", &[]),
    ];
    wait::until_true("both instances to be registered", LIMIT, || {
        count(&node, "greeter") == 2
    });
    let said = run(&node, "discover", &["greeter", "--once"]);
    assert!(said.contains("greeter"), "{said}");
    for client in ["tower_client", "reqwest_client"] {
        let said = run(&node, client, &["greeter"]);
        assert_eq!(
            said.matches(": 200 OK, hello from port ").count(),
            5,
            "{client}: {said}"
        );
        let answered: BTreeSet<&str> = said
            .lines()
            .filter_map(|line| line.split_once("hello from "))
            .map(|(_, port)| port)
            .collect();
        assert_eq!(answered.len(), 2, "{client} calls both: {said}");
    }
    for server in &mut servers {
        server.terminate();
    }
    for server in &mut servers {
        assert!(server.wait(LIMIT).success(), "{}", server.stderr());
    }
    assert_eq!(
        count(&node, "greeter"),
        0,
        "both instances are deregistered"
    );
}

#[test]
fn axum_server_calls_itself() {
    run(&Node::dev(), "axum_server", &["--once"]);
}

#[test]
fn grpc_calls_are_balanced_one_by_one() {
    let said = run(&Node::dev(), "grpc", &[]);
    assert_eq!(said.matches("answer: SERVING").count(), 10, "{said}");
    assert_eq!(
        said.matches("a server handled 5 calls").count(),
        2,
        "{said}"
    );
}

#[test]
fn election_has_one_leader_after_the_other() {
    let said = run(&Node::dev(), "election", &[]);
    let due = [
        "working with a token above zero: true",
        "released while still held: true",
        "leader: 10.0.0.7:8080",
        "leader: 10.0.0.8:8080",
    ];
    assert_eq!(said.lines().collect::<Vec<_>>(), due);
}

#[test]
fn hash_cache_keeps_its_keys() {
    run(&Node::dev(), "hash_cache", &[]);
}

#[test]
fn sidecar_pair_calls_both_ways() {
    let said = run(&Node::dev(), "sidecar_pair", &[]);
    assert!(
        said.contains("this is pong") && said.contains("this is ping"),
        "{said}"
    );
}

/// The demo of the README, shortened. It starts its own control node and checks its own result.
#[test]
fn demo_shows_traffic_leaving_and_returning_without_a_failed_call() {
    let mut command = Command::new(binaries::example("examples/demo"));
    // Without `CARGO` it uses the programs that are already built.
    command.args(["--for", "20s"]).env_remove("CARGO");
    let mut process = Process::start(&mut command);
    let status = process.wait(LIMIT);
    assert!(
        status.success(),
        "{status}\n{}{}",
        process.stdout(),
        process.stderr()
    );
    for event in [
        "left hello-b",
        "returned to hello-b",
        "left hello-c",
        "returned to hello-c",
    ] {
        assert!(
            process.stdout().contains(&format!("traffic has {event}")),
            "{event}:\n{}",
            process.stdout()
        );
    }
    assert!(
        process
            .stdout()
            .contains("release of version 2: aborted by itself"),
        "{}",
        process.stdout()
    );
    for line in process
        .stdout()
        .lines()
        .skip_while(|line| !line.starts_with("calls made"))
    {
        println!("figure: demo: {line}");
    }
}

#[test]
fn canary_gets_its_share_without_a_restart() {
    let said = run(&Node::dev(), "canary", &[]);
    let line = |begin: &str| {
        said.lines()
            .find(|line| line.starts_with(begin))
            .unwrap_or_else(|| panic!("{begin}: {said}"))
    };
    assert_eq!(line("canary at 0 %"), "canary at 0 %: {\"v1\": 400}");
    let share = line("canary at 5 %");
    // The split is by rotation, not random: from any start, 400 calls are within two of the share.
    assert!(
        (18..=22)
            .any(|canary| share
                .ends_with(&format!("{{\"v1\": {}, \"v2\": {canary}}}", 400 - canary))),
        "{said}"
    );
    assert_eq!(line("failed calls"), "failed calls: 0");
}

#[test]
fn blocking_needs_no_runtime() {
    let node = Node::dev();
    let _server = start(&node, "axum_server", &[]);
    let said = run(&node, "blocking", &[]);
    for part in [
        "picked greeter-",
        "hello from port",
        "run number 1",
        "deregistered: true",
    ] {
        assert!(said.contains(part), "{part}: {said}");
    }
}

#[test]
fn two_regions_moves_calls_and_brings_them_back() {
    let folder = tempfile::tempdir().expect("creating a temporary directory succeeds");
    let [near, far] =
        ["dc1", "dc2"].map(|name| WanServer::alone(name, folder.path(), &serde_json::json!({})));
    near.link(&far);
    let mut command = Command::new(binaries::example("two_regions"));
    command
        .arg(far.member.http.address.to_string())
        .env("CALLBOARD_HTTP_ADDR", near.member.http.address.to_string());
    let mut example = Process::start(&mut command);
    assert!(example.wait(LIMIT).success(), "{}", example.stderr());
    for line in [
        "no local instance: 100 %",
        "both are back: 0 %",
        "failed calls: 0",
    ] {
        assert!(example.stdout().contains(line), "{}", example.stdout());
    }
}
