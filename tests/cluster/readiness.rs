//! A start under an orchestrator: nodes come up in any order, and a probe tells when they are
//! ready.

use std::time::Duration;

use callboard_tests::member::{LONG, Member};
use callboard_tests::port::free_port;
use callboard_tests::wait;

#[test]
fn nodes_join_a_late_server_soon_and_are_ready_while_they_have_a_leader() {
    let dir = tempfile::tempdir().expect("creating a temporary directory succeeds");
    let [own, late] = [free_port(), free_port()].map(|port| port.to_string());
    let join = |port: &str| format!("-retry-join=127.0.0.1:{port}");
    let agent = Member::start("agent", dir.path(), &[&join(&late), "-retry-max", "2"]);
    let server = |name: &str, port: &str, more: &[&str]| {
        Member::start(
            name,
            dir.path(),
            &[
                &["-server", "-bootstrap-expect", "2", "-serf-lan-port", port],
                more,
            ]
            .concat(),
        )
    };
    let first = server("first", &own, &[&join(&own), &join(&late)]);
    let probe = |member: &Member| member.http.get("/v1/status/ready");
    let before = [&agent, &first].map(probe);
    let mut second = server("second", &late, &[]);
    wait::until_true(
        "both to join before retry_interval",
        Duration::from_secs(20),
        || second.members().len() == 3,
    );
    for reply in before {
        assert_eq!(
            (reply.status, reply.json()["Reason"].as_str()),
            (503, Some("no leader is known"))
        );
    }
    for member in [&agent, &first, &second] {
        wait::until_true("the node to be ready", LONG, || probe(member).status == 200);
    }
    second.process.kill();
    for member in [&agent, &first] {
        wait::until_true("the node not to be ready", LONG, || {
            probe(member).status == 503
        });
    }
}
