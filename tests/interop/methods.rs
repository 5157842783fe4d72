//! Every method of the two Python packages for Consul. The scripts beside this file contain a case
//! for each; they find the methods by inspecting the package, so a method without a case fails. A
//! refused case states the reason.
#![allow(clippy::print_stdout, reason = "the suite prints figures")]

use std::path::Path;
use std::process::Command;
use std::time::Duration;

use callboard_tests::binaries;
use callboard_tests::description;
use callboard_tests::http::Http;
use callboard_tests::node::{Node, addresses};
use callboard_tests::port::FREE_NODE_PORTS;
use callboard_tests::process::Process;
use callboard_tests::tools::{PY_CONSUL, PYTHON_CONSUL, Tool};
use serde_json::{Value, json};

use crate::file;
use crate::page::{Client, version_of};

/// The time limit of a script, which takes about ten seconds.
const SCRIPT_MAX: Duration = Duration::from_secs(120);

#[test]
#[ignore = "needs Python packages: cargo verify"]
fn every_method_of_python_consul_is_compatible() {
    let node = Node::dev_with(&["-enable-script-checks"]);
    every_method(
        PYTHON_CONSUL,
        "python_consul.py",
        &json!({"http": node.http.address.port()}),
    );
}

#[test]
#[ignore = "needs Python packages: cargo verify"]
fn every_method_of_py_consul_is_compatible() {
    let node = Node::dev_with(&["-enable-script-checks"]);
    let folder = tempfile::tempdir().expect("creating a temporary directory succeeds");
    let guarded = guarded(folder.path());
    let guest = Guest::start(folder.path());
    let settings = json!({
        "http": node.http.address.port(),
        "acl": guarded.http.address.port(),
        "token": TOKEN,
        "joined": guest.gossip,
        "joined_pid": guest.process.pid(),
    });
    every_method(PY_CONSUL, "py_consul.py", &settings);
}

/// The management token of [`guarded`].
pub(crate) const TOKEN: &str = "6a3c1f0e00004000800000000000abcd";

/// A node with ACLs and the default policy `deny`.
pub(crate) fn guarded(folder: &Path) -> Node {
    let settings = json!({"acl": {"enabled": true, "tokens": {"initial_management": TOKEN}}});
    let path = folder.join("acl.json");
    std::fs::write(&path, settings.to_string()).expect("a file can be written");
    Node::dev_with(&["-config-file", &path.to_string_lossy()])
}

/// A client agent named `n2` that has not joined a cluster yet.
pub(crate) struct Guest {
    /// The process.
    pub(crate) process: Process,
    /// The gossip address.
    pub(crate) gossip: String,
}

impl Guest {
    pub(crate) fn start(folder: &Path) -> Self {
        let mut command = Command::new(binaries::control());
        command.args([
            "agent",
            "-node",
            "n2",
            "-bind",
            "127.0.0.1",
            "-client",
            "127.0.0.1",
            "-dns-port",
            "-1",
        ]);
        command.args(["-http-port", "0"]).args(FREE_NODE_PORTS);
        let process = Process::start(command.arg("-data-dir").arg(folder.join("n2")));
        let own = Http::new(addresses(&process).http)
            .get("/v1/agent/self")
            .ok()
            .json();
        Self {
            process,
            gossip: format!("127.0.0.1:{}", own["Member"]["Port"]),
        }
    }
}

/// Runs a script with the Python environment of a client, prints its figures, and writes the
/// section of the page.
fn every_method(tool: Tool, script: &str, settings: &Value) {
    let python = tool.python();
    let package = tool.name;
    // Read before the script runs, because its last case stops the node.
    let port = settings["http"]
        .as_u64()
        .and_then(|port| u16::try_from(port).ok())
        .expect("the settings contain a port");
    let paths = description::paths(&Http::new(([127, 0, 0, 1], port).into()), None);
    let mut command = Command::new(&python);
    // Python must not write bytecode beside the sources.
    command
        .arg("-B")
        .arg(file(script))
        .arg(settings.to_string());
    let mut process = Process::start(&mut command);
    let status = process.wait(SCRIPT_MAX);
    let said = process.stdout();
    assert!(status.success(), "{said}{}", process.stderr());
    for line in said
        .lines()
        .filter(|line| line.starts_with("figure:") || line.contains(" refused "))
    {
        println!("{line}");
    }
    let mut client =
        Client::new(&format!("{package}, every method")).version(&version_of(&python, package));
    client.methods(&said, &paths);
    client.hold();
}
