//! Members that return on their data under new names, as containers without a fixed host name do.

use std::path::Path;

use callboard_tests::member::{LONG, Member, text, wait_for_voters};
use callboard_tests::wait;
use serde_json::json;

/// Starts the member whose data has a number; the fourth is a client agent.
fn start(dir: &Path, number: usize, name: &str) -> Member {
    let mut flags = vec!["-node", name];
    if number < 3 {
        flags.extend(["-server", "-bootstrap-expect", "3"]);
    }
    let mut member = Member::start(&format!("data{number}"), dir, &flags);
    name.clone_into(&mut member.name);
    member
}

fn start_all(dir: &Path, generation: &str) -> [Member; 4] {
    let members = std::array::from_fn(|n| start(dir, n, &format!("{generation}{n}")));
    for member in &members[1..] {
        member.join(&members[0]);
    }
    wait_for_voters(&members[..3]);
    members
}

fn sorted(names: impl Iterator<Item = String>) -> Vec<String> {
    let mut names = Vec::from_iter(names);
    names.sort();
    names
}

fn until_listed_once(members: &[Member]) {
    for (path, field, expected) in [
        ("/v1/agent/members", "Name", members),
        ("/v1/catalog/nodes", "Node", members),
        ("/v1/catalog/service/web", "Node", members),
        ("/v1/catalog/service/consul", "Node", &members[..3]),
    ] {
        let expected = sorted(expected.iter().map(|member| member.name.clone()));
        wait::until_true(&format!("{path} lists {expected:?}"), 2 * LONG, || {
            let rows = members[0].get(path).unwrap_or_default();
            let rows = rows.as_array().into_iter().flatten();
            sorted(rows.map(|row| text(&row[field]))) == expected
        });
    }
}

#[test]
fn members_that_return_under_new_names_are_listed_once_with_their_services() {
    let dir = tempfile::tempdir().expect("creating a temporary directory succeeds");
    let mut members = start_all(dir.path(), "first");
    for member in &members {
        member
            .http
            .put_json("/v1/agent/service/register", &json!({"Name": "web"}));
    }
    until_listed_once(&members);

    // The others still list the former names in gossip.
    for number in [2, 3] {
        members[number].process.kill();
        members[number] = start(dir.path(), number, &format!("second{number}"));
        members[number].join(&members[0]);
    }
    until_listed_once(&members);
    wait_for_voters(&members[..3]);

    // Only the catalog knows the former names.
    for member in &mut members {
        member.process.kill();
    }
    until_listed_once(&start_all(dir.path(), "third"));
}
