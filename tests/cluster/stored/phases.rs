//! The details of rows, which a release has stored in their appendix.

use std::process::Command;

use callboard_tests::member::{Member, bootstrapped, wait_for_leader};
use callboard_tests::stored::{Fixture, since};

use crate::phases::{CRITICAL, HEALTHY, fail, wait_for_output, wait_for_status};

#[test]
fn a_phase_survives_in_the_data_directory_and_in_a_snapshot() {
    for release in since("87f10091") {
        let fixture = Fixture::open(*release, "phases", record);
        let upgraded = bootstrapped("s1", fixture.path());
        let restored = bootstrapped("s2", fixture.path());
        restored.put("/v1/snapshot", &fixture.read("snapshot"));

        for server in [&upgraded, &restored] {
            wait_for_output(server, "goodbye");
            wait_for_status(server, HEALTHY);

            // Only the phase has made the failed check harmless.
            fail(server, "?node=app", "goodbye again");
            wait_for_status(server, CRITICAL);
        }
    }
}

fn record(fixture: &Fixture) {
    let program = Command::new(fixture.release.control());
    let flags = ["-server", "-bootstrap"];
    let old = Member::at("127.0.0.1", program, "s1", fixture.path(), &flags, "{}");
    wait_for_leader(&old);

    // On a node of its own, the instance does not depend on the local state of a server.
    let web = br#"{"Name": "web", "Port": 1, "Check": {"TTL": "1h", "Status": "passing"}}"#;
    old.put(
        "/v1/agent/service/register?node=app&node-address=192.0.2.1",
        web,
    );
    fail(&old, "?node=app&phase=draining", "goodbye");
    fixture.write("snapshot", old.http.get("/v1/snapshot").ok().body);
}
