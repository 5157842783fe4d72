//! The usual introduction to Consul as a Python program: it registers Redis with a check, finds it
//! and uses it. When Redis stops, the check becomes critical, the name no longer resolves, and a
//! blocking query returns.

use std::net::TcpStream;
use std::process::Command;
use std::time::Duration;

use callboard_tests::dns::{RecordType, ResponseCode};
use callboard_tests::needs;
use callboard_tests::node::Node;
use callboard_tests::process::Process;
use callboard_tests::tools::{PY_CONSUL, PYTHON_CONSUL, Tool};
use callboard_tests::wait;

use crate::guarded::{TOKEN, node_for};
use crate::page::{Client, version_of};
use crate::{file, free_port};

/// The time limit of a step; the check runs every second.
const STEP: Duration = Duration::from_secs(20);

#[test]
#[ignore = "needs Python packages and Redis: cargo verify"]
fn the_introduction_runs_with_python_consul() {
    introduction(PYTHON_CONSUL);
}

#[test]
#[ignore = "needs Python packages and Redis: cargo verify"]
fn the_introduction_runs_with_py_consul() {
    introduction(PY_CONSUL);
}

fn introduction(tool: Tool) {
    let python = tool.python();
    let package = tool.name;
    let redis_server = needs::program("redis-server");
    let folder = tempfile::tempdir().expect("creating a temporary directory succeeds");
    // python-consul lists the services of the agent without its token.
    let (node, token) = match package {
        "py-consul" => (
            node_for("py-consul, introduction", &folder.path().join("node")),
            TOKEN,
        ),
        _ => (Node::dev(), ""),
    };
    let port = free_port();
    let mut redis = Command::new(redis_server);
    redis.args([
        "--bind",
        "127.0.0.1",
        "--save",
        "",
        "--appendonly",
        "no",
        "--port",
        &port.to_string(),
    ]);
    redis.arg("--dir").arg(folder.path());
    let mut redis = Process::start(&mut redis);
    wait::until_true("Redis to start", STEP, || {
        TcpStream::connect(("127.0.0.1", port)).is_ok()
    });

    let mut program = Command::new(&python);
    program.arg(file("redis_intro.py")).args([
        node.http.address.port().to_string(),
        port.to_string(),
        token.to_owned(),
    ]);
    let mut program = Process::start(&mut program);
    assert_eq!(program.line(STEP), "passing");
    assert_eq!(
        node.dns().services("redis.service.consul"),
        [(port, 1)],
        "the name resolves"
    );
    assert_eq!(program.line(STEP), "used");
    assert_eq!(program.line(STEP), "blocked");
    node.until_waiters(1);
    redis.terminate();
    assert!(redis.wait(STEP).success(), "Redis exits successfully");
    assert_eq!(program.line(STEP), "critical");
    assert_eq!(program.line(STEP), "gone");
    assert!(program.wait(STEP).success(), "{}", program.stderr());
    let answer = node.dns().ask("redis.service.consul", RecordType::A);
    assert_eq!(
        answer.metadata.response_code,
        ResponseCode::NXDomain,
        "the name no longer resolves"
    );
    let mut client =
        Client::new(&format!("{package}, introduction")).version(&version_of(&python, package));
    client.did("registers Redis with a check and finds it over HTTP and DNS");
    client.did(
        "a blocking query returns when Redis stops: the check is critical, and the name no longer \
         resolves",
    );
    client.hold();
}

/// The name disappears when the check fails, before the service is deregistered.
#[test]
#[ignore = "needs redis-server: cargo verify"]
fn dns_omits_a_stopped_redis() {
    let redis_server = needs::program("redis-server");
    let node = Node::dev();
    let port = free_port();
    let folder = tempfile::tempdir().expect("creating a temporary directory succeeds");
    let mut redis = Command::new(redis_server);
    redis.args([
        "--bind",
        "127.0.0.1",
        "--save",
        "",
        "--appendonly",
        "no",
        "--port",
        &port.to_string(),
    ]);
    redis.arg("--dir").arg(folder.path());
    let mut redis = Process::start(&mut redis);
    wait::until_true("Redis to start", STEP, || {
        TcpStream::connect(("127.0.0.1", port)).is_ok()
    });
    let check = serde_json::json!({"TCP": format!("127.0.0.1:{port}"), "Interval": "1s"});
    let register = serde_json::json!({"Name": "redis", "Port": port, "Check": check});
    node.http.put_json("/v1/agent/service/register", &register);
    let name = "redis.service.consul";
    wait::until_true("the name to resolve", STEP, || {
        node.dns().services(name) == [(port, 1)]
    });
    redis.kill();
    wait::until_true("the name to be removed", STEP, || {
        node.dns().ask(name, RecordType::SRV).metadata.response_code == ResponseCode::NXDomain
    });
}
