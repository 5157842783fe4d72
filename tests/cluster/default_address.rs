//! The address that a node advertises without any setting, on a host with several interfaces.

use std::path::Path;

use callboard_tests::member::{LONG, text};
use callboard_tests::namespace::{Namespace, ip};
use callboard_tests::process::Process;
use callboard_tests::{binaries, needs, wait};
use serde_json::Value;

/// Starts a server, and returns its address as the leader.
pub(crate) fn advertised(program: &Path, host: &Namespace, data: &Path) -> String {
    let mut agent = host.inside(program);
    agent.args(["agent", "-server", "-bootstrap", "-node", "n1", "-data-dir"]);
    let _server = Process::start(agent.arg(data));

    let mut curl = host.inside(&needs::program("curl"));
    curl.args(["--noproxy", "*", "http://127.0.0.1:8500/v1/status/leader"]);
    wait::until("a leader", LONG, || {
        let output = curl.output().expect("starting curl succeeds");
        let leader: Value = serde_json::from_slice(&output.stdout).ok()?;
        Some(text(&leader).strip_suffix(":8300")?.to_owned())
    })
}

pub(crate) fn configure(host: &Namespace, line: &str) {
    let words = ["-n", host.name()].into_iter().chain(line.split(' '));
    ip(&Vec::from_iter(words)).expect("the namespace is ours");
}

/// A host with a public address at `eth0` and a private one, but without a default route.
pub(crate) fn host_with_two_addresses() -> Namespace {
    let host = Namespace::make("address");
    for line in [
        "link add eth0 type veth peer name eth1",
        "address add 203.0.113.9/24 dev eth0",
        "address add 10.0.0.2/24 dev eth1",
        "link set eth0 up",
        "link set eth1 up",
    ] {
        configure(&host, line);
    }
    host
}

#[test]
#[ignore = "needs root for network namespaces: cargo verify"]
fn a_new_node_takes_its_private_address_and_an_upgraded_one_keeps_its_public_one() {
    let dir = tempfile::tempdir().expect("creating a temporary directory succeeds");
    let program = binaries::control();
    let host = host_with_two_addresses();
    assert_eq!(
        advertised(&program, &host, &dir.path().join("no route")),
        "10.0.0.2"
    );

    configure(&host, "route add default dev eth0");
    let data = dir.path().join("data");
    for start in ["first", "second"] {
        assert_eq!(advertised(&program, &host, &data), "10.0.0.2", "{start}");
    }

    // A stored data directory may lack this file.
    std::fs::remove_file(data.join("advertise-addr")).expect("the node has written it");
    for start in ["upgraded", "restarted"] {
        assert_eq!(advertised(&program, &host, &data), "203.0.113.9", "{start}");
    }
}
