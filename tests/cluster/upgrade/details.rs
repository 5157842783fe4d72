//! The details of rows, in the log, in excerpts and in snapshots: released nodes pass over them, and
//! those that a released node has stored still count.

use std::process::Command;

use callboard_tests::binaries;
use callboard_tests::member::{Member, bootstrapped, wait_for_leader};

use crate::phases::{CRITICAL, HEALTHY, fail, register, wait_for_output, wait_for_status};

pub(super) fn released_nodes_cope_with_the_details_of_rows(release: &str) {
    let dir = tempfile::tempdir().expect("creating a temporary directory succeeds");
    let released = |name: &str, flags: &[&str]| {
        let program = Command::new(binaries::released(release));
        Member::at("127.0.0.1", program, name, dir.path(), flags, "{}")
    };
    let leader = bootstrapped("leader", dir.path());
    let follower = released("follower", &["-server"]);
    let agent = released("agent", &[]);
    for member in [&follower, &agent] {
        member.join(&leader);
        wait_for_leader(member);
    }

    // The released agent knows only the text.
    register(&agent);
    fail(&agent, "?phase=draining", "draining: finishing requests");
    wait_for_status(&leader, HEALTHY);
    agent.put("/v1/agent/service/deregister/web", b"");

    register(&leader);
    fail(&leader, "?phase=draining", "goodbye");
    wait_for_status(&leader, HEALTHY);
    wait_for_output(&follower, "goodbye");

    leader.put("/v1/kv/saved", b"");
    let snapshot = leader.http.get("/v1/snapshot").ok().body;
    let restored = released("restored", &["-server", "-bootstrap"]);
    wait_for_leader(&restored);
    restored.put("/v1/snapshot", &snapshot);
    assert_eq!(restored.http.get("/v1/kv/saved").status, 200);
}

pub(super) fn a_stored_phase_survives_in_the_data_directory_and_in_a_snapshot(release: &str) {
    let dir = tempfile::tempdir().expect("creating a temporary directory succeeds");
    let program = Command::new(binaries::released(release));
    let flags = ["-server", "-bootstrap"];
    let old = Member::at("127.0.0.1", program, "s1", dir.path(), &flags, "{}");
    wait_for_leader(&old);

    // On a node of its own, the instance does not depend on the local state of a server.
    let web = br#"{"Name": "web", "Port": 1, "Check": {"TTL": "1h", "Status": "passing"}}"#;
    old.put(
        "/v1/agent/service/register?node=app&node-address=192.0.2.1",
        web,
    );
    fail(&old, "?node=app&phase=draining", "goodbye");
    let snapshot = old.http.get("/v1/snapshot").ok().body;
    drop(old);

    let upgraded = bootstrapped("s1", dir.path());
    let restored = bootstrapped("s2", dir.path());
    restored.put("/v1/snapshot", &snapshot);
    for server in [&upgraded, &restored] {
        wait_for_output(server, "goodbye");
        wait_for_status(server, HEALTHY);

        // Only the phase has made the failed check harmless.
        fail(server, "?node=app", "goodbye again");
        wait_for_status(server, CRITICAL);
    }
}
