//! Released nodes pass over the details of rows, in the log, in excerpts and in snapshots.

use std::process::Command;

use callboard_tests::binaries;
use callboard_tests::member::{Member, bootstrapped, wait_for_leader};

use crate::phases::{HEALTHY, fail, register, wait_for_output, wait_for_status};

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
