//! Edges in the console.

use std::process::Command;

use callboard_tests::member::LONG;
use callboard_tests::node::Node;
use callboard_tests::process::Process;
use callboard_tests::{binaries, needs};

use crate::harness::{command, converse, run};

/// The script makes a certificate in its directory, and prints `edge FLAGS` to start an edge.
#[test]
#[ignore = "needs Chromium: cargo verify"]
fn an_edge_is_listed_with_its_calls_routes_and_certificates() {
    needs::program("openssl");
    let node = Node::dev();
    let certificates = tempfile::tempdir().expect("creating a temporary directory succeeds");

    let mut sidecar = Command::new(binaries::sidecar());
    sidecar
        .args(["edge", "--control", &node.http.address.to_string()])
        .args(["--listen", "127.0.0.1:0", "--listen-http", "off"])
        .arg("--cert-dir")
        .arg(certificates.path());

    let mut edge = None;
    let mut script = command("edge.mjs", node.http.address);
    converse(script.arg(certificates.path()), |words| match words {
        ["edge", flags @ ..] => Some(edge.insert(Process::start(sidecar.args(flags))).line(LONG)),
        _ => None,
    });
}

#[test]
#[ignore = "needs Chromium: cargo verify"]
fn the_troubles_of_an_edge_are_shown() {
    run("edge-trouble.mjs", Node::dev(), &[]);
}
