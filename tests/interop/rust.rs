//! The crate `rs-consul`, used by a small program outside the workspace, so that its dependencies
//! do not affect the lock file.

use std::process::Command;
use std::time::Duration;

use callboard_tests::process::Process;
use callboard_tests::tools;

use crate::file;
use crate::guarded::{TOKEN, node_for};
use crate::page::Client;

const STEP: Duration = Duration::from_secs(40);

#[test]
#[ignore = "needs the crate rs-consul: cargo verify long clients"]
fn long_rs_consul_uses_keys_locks_registration_and_watches() {
    let program = tools::RS_CONSUL.file("bin/callboard-interop-rs-consul");
    let folder = tempfile::tempdir().expect("creating a temporary directory succeeds");
    let node = node_for("rs-consul", folder.path());
    let mut command = Command::new(program);
    let mut process = Process::start(
        command
            .arg(format!("http://{}", node.http.address))
            .arg(TOKEN),
    );
    for step in ["keys", "lock", "registration", "nodes"] {
        assert_eq!(process.line(STEP), step, "{}", process.stderr());
    }
    assert!(process.wait(STEP).success(), "{}", process.stderr());
    let mut client = Client::new("rs-consul").version(&version());
    client.did("keys: check-and-set, blocking queries, deletion of a tree");
    client.did("locks: of two contenders, the second waits until the lock is free and acquires it");
    client
        .did("registration: a node with a service and a check is found with its address and port");
    client.did(
        "nodes: filtered list, list by distance, and a blocking query until the last instance has \
         gone",
    );
    client.hold();
}

/// The version of the crate in the program's lock file.
fn version() -> String {
    let lock = std::fs::read_to_string(file("rs_consul/Cargo.lock"))
        .expect("reading the lock file succeeds");
    let after = lock
        .split("name = \"rs-consul\"\nversion = \"")
        .nth(1)
        .expect("the lock file has the crate");
    after
        .split('"')
        .next()
        .expect("the version ends")
        .to_owned()
}
