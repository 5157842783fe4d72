//! Clients of grpc-go whose calls share a sidecar's connection to their server.

use std::process::Command;
use std::time::Duration;

use callboard_tests::node::Node;
use callboard_tests::process::Process;
use callboard_tests::tools;

use crate::upstreams::stage::{LIMIT, Sidecar, register};

#[test]
#[ignore = "needs Go: cargo verify long harmless"]
fn long_a_subscription_outlasts_the_cancelled_and_unread_streams_of_another_client() {
    let program = tools::GO_CLIENTS.file("bin/streams");
    let server = Process::start(&mut Command::new(&program));
    let port = server.line(LIMIT).parse().expect("it prints its port");

    let node = Node::dev();
    register(&node, "streams", "streams-1", port, &[]);
    let sidecar = Sidecar::start(&node, "upstreams = ['streams=0,protocol=grpc']").ready();

    let address = sidecar.port("streams").to_string();
    let mut clients = Process::start(Command::new(program).arg(address));
    let status = clients.wait(Duration::from_secs(600));
    assert!(status.success(), "{}", clients.stderr());
}
