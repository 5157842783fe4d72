//! Clients of HTTP, WebSocket and gRPC through the sidecar, as programs use them: each takes the
//! local port for its server.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use callboard_tests::node::Node;
use callboard_tests::process::Process;
use callboard_tests::{needs, tools};
use serde_json::json;

use crate::file;
use crate::proxied::sidecar;

const LIMIT: Duration = Duration::from_secs(60);

/// A server behind a sidecar.
struct Stage {
    /// The address that clients call.
    address: String,
    _processes: [Process; 2],
    _node: Node,
}

impl Stage {
    /// Starts a server, which prints its port, and a sidecar with a port for it.
    fn of(server: &mut Command, protocol: &str) -> Self {
        let server = Process::start(server);
        let port: u16 = server
            .line(LIMIT)
            .parse()
            .expect("the server prints its port");
        let node = Node::dev();
        let service = json!({
            "Name": "shop",
            "Address": "127.0.0.1",
            "Port": port,
            "Meta": {"protocol": protocol},
        });
        node.http.put_json("/v1/agent/service/register", &service);
        let (sidecar, port) = sidecar(&node, "shop");
        Self {
            address: format!("127.0.0.1:{port}"),
            _processes: [server, sidecar],
            _node: node,
        }
    }

    /// Runs a client, which prints `done` when it got what it expects.
    fn passes(&self, client: &mut Command) {
        let mut process = Process::start(client.arg(&self.address));
        let status = process.wait(LIMIT);
        let said = process.stdout();
        let log = process.stderr();
        assert!(
            status.success() && said.ends_with("done\n"),
            "{client:?}: {status}\n{said}{log}"
        );
    }
}

fn http(python: &Path) -> Stage {
    Stage::of(
        Command::new(python).arg("-B").arg(file("http_server.py")),
        "http",
    )
}

fn grpc() -> (Stage, PathBuf, PathBuf) {
    let node = needs::program("node");
    let modules = tools::NPM.file("node_modules");
    let stage = Stage::of(
        Command::new(&node)
            .arg(file("grpc_js.mjs"))
            .arg(&modules)
            .arg("serve"),
        "grpc",
    );
    (stage, node, modules)
}

fn python_client(python: &Path, package: &str) -> Command {
    let mut command = Command::new(python);
    command.arg("-B").arg(file("http_clients.py")).arg(package);
    command
}

#[test]
#[ignore = "needs Python packages: cargo verify"]
fn python_clients_call_through_the_sidecar() {
    let python = tools::PYTHON_CLIENTS.python();
    let stage = http(&python);
    for package in ["requests", "httpx", "aiohttp", "websockets"] {
        stage.passes(&mut python_client(&python, package));
    }
}

#[test]
#[ignore = "needs Python packages: cargo verify"]
fn grpc_clients_call_through_the_sidecar() {
    let (stage, node, modules) = grpc();
    stage.passes(
        Command::new(node)
            .arg(file("grpc_js.mjs"))
            .arg(modules)
            .arg("call"),
    );
    stage.passes(&mut python_client(
        &tools::PYTHON_CLIENTS.python(),
        "grpcio",
    ));
}

#[test]
#[ignore = "needs Python packages and Node.js: cargo verify"]
fn fetch_calls_through_the_sidecar() {
    http(&tools::PYTHON_CLIENTS.python())
        .passes(Command::new(needs::program("node")).arg(file("fetch.mjs")));
}

#[test]
#[ignore = "needs javac and Python packages: cargo verify long clients"]
fn long_java_calls_through_the_sidecar() {
    // Java compiles the file itself, which needs a development kit.
    needs::toolchain("javac");
    http(&tools::PYTHON_CLIENTS.python()).passes(Command::new("java").arg(file("Fetch.java")));
}
