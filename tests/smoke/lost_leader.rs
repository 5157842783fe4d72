//! The leader is killed: no write is lost, calls go on, and callers still learn of new instances.

use callboard_tests::member::LONG;
use callboard_tests::wait;

use crate::cluster::{Cluster, wait_for_key};
use crate::responses::wait_for_even_spread;
use crate::sdk::Program;
use crate::sidecar::Caller;

#[test]
fn writes_and_calls_outlast_the_leader() {
    let mut cluster = Cluster::start();
    let program = Program::start(&cluster);
    let _first = program.serve("first");
    cluster.wait_for_instances("greeter", 1);

    let mut call_by_sdk = program.caller();
    let sidecar = Caller::start(&cluster, "greeter");
    assert_eq!([call_by_sdk(), sidecar.call()], ["first", "first"]);

    let lost = cluster.leader();
    cluster.servers[lost].put("/v1/kv/before", b"stored");
    cluster.servers[lost].process.kill();

    // Calls need no leader, so they also succeed during the election.
    let survivor = cluster.servers[(lost + 1) % 3].http;
    wait::until_true("a write under a new leader", LONG, || {
        assert_eq!([call_by_sdk(), sidecar.call()], ["first", "first"]);
        survivor.put("/v1/kv/after", "stored").status == 200
    });

    let _second = program.serve("second");
    wait_for_even_spread(&["first", "second"], &mut call_by_sdk);
    wait_for_even_spread(&["first", "second"], || sidecar.call());

    cluster.servers[lost].restart();
    for server in &cluster.servers {
        wait_for_key(server, "before", "stored");
        wait_for_key(server, "after", "stored");
    }
}
