//! Every request of the table of permissions, which has one for each operation.

use std::time::Duration;

use callboard_tests::http::Connection;
use callboard_tests::node::MANAGEMENT;

use super::meter::cpu_of;
use super::rows::{SIZES, fill};
use super::verdict::{Cost, Costs, judge, lowest_of};
use crate::acl::rows::{Needs, table};
use crate::acl::world::World;

/// Requests that read a whole table for a short response, and why.
const WHOLE: &[(&str, &str)] = &[
    ("GET /metrics", "it counts rows, and has the problems"),
    ("GET /v1/agent/metrics", "it counts rows"),
    ("GET /v1/enforcement", "it looks for gaps in every service"),
    (
        "GET /v1/health/conditions",
        "a passing check can have a fault too",
    ),
    (
        "GET /v1/history/kv/?deleted",
        "it searches the history below a prefix, here all of it",
    ),
    (
        "GET /v1/operator/usage",
        "it counts instances by their kind",
    ),
    (
        "GET /v1/prometheus/sidecars",
        "any instance may have a sidecar",
    ),
    ("GET /v1/status/problems", "it examines every service"),
];

/// Each request is sent once to a new node, so that a write changes something and no cache has the
/// response to a read.
fn costs(services: usize) -> Costs {
    let world = World::with_rows();
    let ids = world.ids();
    fill(world.node.http, services);

    let mut connection = Connection::open(world.node.http.address).expect("the node listens");
    let token = [("X-Consul-Token", MANAGEMENT)];
    let mut costs = Costs::new();
    for (method, path, body, needs) in table() {
        // With the permission, these never end, or stop the node.
        if matches!(needs, Needs::DeniedOnly(_)) {
            continue;
        }

        let target = ids.insert_into(path);
        let send = || connection.request_with(&token, method, &target, body.as_bytes());
        let (reply, cpu) = cpu_of(&world.node, send);
        let bytes = target.len() + body.len() + reply.expect("the node responds").body.len();
        costs.push((format!("{method} {path}"), Cost { cpu, bytes }));
    }
    costs
}

#[test]
#[ignore = "takes minutes: cargo verify long growth"]
fn long_no_route_grows_faster_than_its_input_and_output() {
    let costs = SIZES.map(|services| lowest_of(3, || costs(services)));
    judge(costs, WHOLE, Duration::from_millis(1));
}
