//! "With curl and DNS": what is written at one server is found at all of them.

use callboard_tests::dns::Dns;
use callboard_tests::member::LONG;
use callboard_tests::wait;

use crate::cluster::{Cluster, wait_for_key};

#[test]
fn a_service_and_a_key_are_found_at_every_server() {
    let cluster = Cluster::start();
    let follower = &cluster.servers[(cluster.leader() + 1) % 3];

    let db = br#"{"Name": "db", "Port": 5432}"#;
    follower.put("/v1/agent/service/register", db);
    follower.put("/v1/kv/db/pool", b"20");

    cluster.wait_for_instances("db", 1);
    for server in &cluster.servers {
        wait_for_key(server, "db/pool", "20");

        let dns = Dns::new(server.dns.unwrap());
        wait::until_true("the SRV record of db", LONG, || {
            dns.services("db.service.consul") == [(5432, 1)]
        });
    }

    follower.put("/v1/agent/service/deregister/db", b"");
    cluster.wait_for_instances("db", 0);
}
