//! The npm package `consul`: every method, and its watch, which fails without an index and reports
//! every new index as a change.
#![allow(clippy::print_stdout, reason = "the suite prints figures")]

use std::process::Command;
use std::time::Duration;

use callboard_tests::description;
use callboard_tests::node::Node;
use callboard_tests::process::Process;
use callboard_tests::{needs, tools};
use serde_json::{Value, json};

use crate::file;
use crate::guarded::{self, node_for};
use crate::methods::{self, Guest};
use crate::page::Client;

#[test]
#[ignore = "needs Node.js: cargo verify"]
fn the_watch_of_node_consul_reports_changes_only() {
    let folder = tempfile::tempdir().expect("creating a temporary directory succeeds");
    let node = node_for("npm package consul, watch", folder.path());
    let port = node.http.address.port().to_string();
    let said = run("node_consul.mjs", &[&port, guarded::TOKEN]);
    assert!(said.ends_with("done\n"), "the script runs to its end");
    let mut client = Client::new("npm package consul, watch").version(&version());
    client.did(
        "the watch reports a service as absent, registered, critical, passing and deregistered",
    );
    client.did("the watch is not woken by identical writes or by other services");
    client.hold();
}

#[test]
#[ignore = "needs Node.js: cargo verify"]
fn every_method_of_node_consul_is_compatible() {
    let node = Node::dev_with(&["-enable-script-checks"]);
    let folder = tempfile::tempdir().expect("creating a temporary directory succeeds");
    let guarded = methods::guarded(folder.path());
    let guest = Guest::start(folder.path());
    let settings = json!({
        "http": node.http.address.port(),
        "acl": guarded.http.address.port(),
        "token": methods::TOKEN,
        "joined": guest.gossip,
    });
    let paths = description::paths(&node.http, None);
    let said = run("node_methods.mjs", &[&settings.to_string()]);
    let mut client = Client::new("npm package consul, every method").version(&version());
    client.methods(&said, &paths);
    client.hold();
}

/// Returns the version of the package.
fn version() -> String {
    let path = tools::NPM.file("node_modules").join("consul/package.json");
    let text = std::fs::read_to_string(path).expect("reading package.json succeeds");
    let package: Value = serde_json::from_str(&text).expect("package.json is valid");
    package["version"]
        .as_str()
        .expect("package.json contains the version")
        .to_owned()
}

/// Runs a script with the package, prints its figures, and returns its output.
fn run(script: &str, arguments: &[&str]) -> String {
    let program = needs::program("node");
    let modules = tools::NPM.file("node_modules");
    let mut command = Command::new(program);
    command.arg(file(script)).arg(modules).args(arguments);
    let mut process = Process::start(&mut command);
    let status = process.wait(Duration::from_secs(90));
    let said = process.stdout();
    assert!(status.success(), "{said}{}", process.stderr());
    for line in said.lines().filter(|line| line.starts_with("figure:")) {
        println!("{line}");
    }
    said
}
