//! What operators see of several datacenters, and the commands that change them.
#![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

use std::path::Path;

use callboard_tests::binaries::workspace;
use callboard_tests::datacenter::WanServer;
use callboard_tests::member::{self, Member};
use callboard_tests::node::{Node, START_LIMIT};
use callboard_tests::wait;
use serde_json::json;

use crate::run::{CommandOutput, command, command_at, finish};

pub(crate) fn at(member: &Member, line: &str) -> CommandOutput {
    finish(&mut command_at(&member.http.address.to_string(), line))
}

/// All output, with single spaces between its words.
pub(crate) fn words(output: &CommandOutput) -> String {
    format!("{} {}", output.stdout, output.stderr)
        .split_whitespace()
        .collect::<Vec<_>>()
        .join(" ")
}

#[track_caller]
pub(crate) fn check(member: &Member, line: &str, code: i32, part: &str) {
    let output = at(member, line);
    assert!(
        output.code == code && words(&output).contains(part),
        "{line}: {output:?}"
    );
}

pub(crate) fn until_printed(member: &Member, line: &str, parts: &[&str]) {
    wait::until_true(&format!("{parts:?} from {line}"), START_LIMIT, || {
        let printed = words(&at(member, line));
        parts.iter().all(|part| printed.contains(part))
    });
}

/// Both servers have one name, as they may in different datacenters.
pub(crate) fn server(datacenter: &str, folder: &Path, primary: &str) -> WanServer {
    let folder = folder.join(datacenter);
    std::fs::create_dir_all(&folder).unwrap();
    let server = WanServer::start(
        datacenter,
        "s1",
        &folder,
        &["-bootstrap"],
        &json!({"primary_datacenter": primary}),
    );
    member::wait_for_leader(&server.member);
    server
}

#[test]
fn an_operator_at_a_client_agent_sees_an_outage_and_promotes() {
    let folder = tempfile::tempdir().unwrap();
    let [mut one, two] = ["dc1", "dc2"].map(|name| server(name, folder.path(), "dc1"));
    let agent = Member::start("agent", folder.path(), &["-datacenter", "dc2"]);
    agent.join(&two.member);
    member::wait_for_leader(&agent);
    check(&agent, "status", 8, "none of its servers has been joined");
    check(
        &two.member,
        &format!("join -wan {}", one.wan),
        0,
        "Successfully joined",
    );
    two.until_reached("dc1");
    check(&two.member, "members -wan", 0, "s1.dc1");
    let secondary = two.member.http.get("/v1/agent/self").json();
    assert_eq!(secondary["Config"]["PrimaryDatacenter"], "dc1");
    assert_eq!(secondary["Stats"]["consul"]["known_datacenters"], "2");
    check(&agent, "catalog datacenters", 0, "dc2 dc1");
    assert_eq!(
        agent
            .http
            .get("/v1/health/service/consul?dc=dc1&stale")
            .status,
        200
    );
    for line in ["operator datacenter list", "status"] {
        until_printed(
            &agent,
            line,
            &["dc2 secondary local", "dc1 primary up", "ms 1 current"],
        );
    }
    until_printed(
        &agent,
        "doctor",
        &["the link to dc1 is up", "replication from dc1 is current"],
    );
    let metrics = || two.member.http.get("/metrics").ok().text();
    let page = std::fs::read_to_string(workspace().join("control/docs/metrics.md")).unwrap();
    let names = |text: &str, start: &str| -> Vec<String> {
        text.lines()
            .filter_map(|line| {
                Some(
                    line.strip_prefix(start)?
                        .split([' ', '`'])
                        .next()?
                        .to_owned(),
                )
            })
            .collect()
    };
    assert_eq!(
        names(&metrics(), "# TYPE callboard_datacenter_"),
        names(&page, "- `callboard_datacenter_")
    );
    assert!(metrics().contains(r#"link_up{remote="dc1"} 1"#));

    one.member.process.kill();
    until_printed(
        &agent,
        "status",
        &["dc1 primary down", "1 stale", "behind dc1"],
    );
    check(&agent, "doctor", 8, "operator datacenter promote -force");
    assert!(metrics().contains(r#"link_up{remote="dc1"} 0"#));
    assert!(
        at(&agent, "operator datacenter promote")
            .stderr
            .contains("did not hand over")
    );
    check(
        &agent,
        "operator datacenter promote -force",
        0,
        "is the primary",
    );
    check(&agent, "operator datacenter list", 0, "dc2 primary local");

    check(&two.member, "force-leave -wan s1.dc1", 0, "");
    assert!(!metrics().contains("callboard_datacenter_"));
    assert!(!at(&agent, "status -o json").stdout.contains("Datacenters"));
}

#[test]
fn commands_with_a_datacenter_act_there_and_not_here() {
    let folder = tempfile::tempdir().unwrap();
    let [one, two] = ["dc1", "dc2"].map(|name| server(name, folder.path(), "dc1"));
    two.link(&one);
    let here = &one.member;
    let there = &two.member;
    for member in [here, there] {
        check(member, "services register -name web -port 80", 0, "web");
        until_printed(member, "checks list", &["serfHealth"]);
    }
    check(here, "kv put -datacenter dc2 a far", 0, "Success");
    check(there, "kv get a", 0, "far");
    check(here, "kv get -datacenter dc2 a", 0, "far");
    assert_eq!(here.http.get("/v1/kv/a").status, 404);
    check(here, "catalog nodes -datacenter dc2", 0, "dc2");
    check(
        here,
        "operator raft list-peers -datacenter dc2",
        0,
        &member::leader_of(there),
    );
    check(
        here,
        "operator datacenter list -datacenter dc2",
        0,
        "dc2 secondary local",
    );
    check(here, "event -datacenter dc2 -name deploy", 0, "Event ID");
    check(here, "lock -datacenter dc1 job echo held", 0, "held");
    check(
        here,
        &format!(
            "snapshot save -datacenter dc2 {}/a.snap",
            folder.path().display()
        ),
        0,
        "Saved",
    );
    for line in [
        "status -datacenter dc2",
        "leave -datacenter dc2",
        "maint -datacenter dc2 -enable",
        "services deregister -datacenter dc2 -id web",
        "lock -datacenter dc2 job true",
        "exec -datacenter dc2 true",
    ] {
        check(here, line, 2, "name an agent of dc2");
    }
    check(
        here,
        "services drain -datacenter dc2 -yes -wait 0s web",
        0,
        "web is drained",
    );
    let usable = |member: &Member| {
        member
            .http
            .get("/v1/health/service/web?passing")
            .json()
            .as_array()
            .unwrap()
            .len()
    };
    assert_eq!([usable(here), usable(there)], [1, 0]);
}

#[test]
fn own_entries_are_discarded_only_on_request() {
    let folder = tempfile::tempdir().unwrap();
    let entry = json!({"Kind": "service-defaults", "Name": "own"});
    server("dc2", folder.path(), "dc2")
        .member
        .http
        .put_json("/v1/config", &entry);
    let [one, two] = ["dc1", "dc2"].map(|name| server(name, folder.path(), "dc1"));
    assert!(
        at(&two.member, &format!("join -wan {}", one.wan))
            .stderr
            .contains("would erase")
    );
    until_printed(&two.member, "operator datacenter list", &["would erase"]);
    assert!(
        at(&two.member, "operator datacenter follow")
            .stderr
            .contains("would erase")
    );
    check(
        &two.member,
        "operator datacenter follow -discard",
        0,
        "follows the primary",
    );
    assert_eq!(
        two.member
            .http
            .get("/v1/config/service-defaults/own")
            .status,
        404
    );
}

#[test]
fn init_adds_a_datacenter_with_a_name_and_hosts_of_its_own() {
    let node = Node::dev();
    let folder = tempfile::tempdir().unwrap();
    for (line, code, part) in [
        ("init -primary cluster", 1, "-primary names the directory"),
        ("init", 0, "Created"),
        (
            "init -primary cluster two",
            2,
            "dc1 is the name of the primary",
        ),
        (
            "init -primary cluster -datacenter dc2 two",
            2,
            "the address of a server of dc1",
        ),
        (
            "init -primary cluster -datacenter dc2 -server t1=127.0.0.2 two",
            0,
            "port 8302",
        ),
        ("validate two/t1", 0, "is valid"),
    ] {
        let output = finish(command(&node, line).current_dir(folder.path()));
        assert!(
            output.code == code && words(&output).contains(part),
            "{line}: {output:?}"
        );
    }
    let read = |name: &str| std::fs::read_to_string(folder.path().join(name)).unwrap();
    assert_eq!(read("two/t1/ca.pem"), read("cluster/s1/ca.pem"));
    assert!(!read("two/t1/callboard.hcl").contains(read("cluster/management.token").trim()));
}

#[test]
fn promote_names_fresher_and_unreachable_secondaries_and_why_it_was_forced() {
    let folder = tempfile::tempdir().unwrap();
    let [mut one, mut two, three, mut four] =
        ["dc1", "dc2", "dc3", "dc4"].map(|name| server(name, folder.path(), "dc1"));
    let write = |name: &str, seen_at: &WanServer| {
        let entry = json!({"Kind": "service-defaults", "Name": name});
        one.member.http.put_json("/v1/config", &entry);
        let path = format!("/v1/config/service-defaults/{name}");
        wait::until("the entry", START_LIMIT, || seen_at.member.get(&path));
    };
    for secondary in [&three, &four, &two] {
        secondary.link(&one);
    }
    write("first", &two);
    two.until_reached("dc3");
    two.until_reached("dc4");
    // The list of datacenters is saved in the background.
    wait::until_true("dc2 to remember the others", START_LIMIT, || {
        let saved = std::fs::read_to_string(folder.path().join("dc2/s1/datacenters.json"));
        saved.is_ok_and(|saved| saved.contains("dc3") && saved.contains("dc4"))
    });

    two.member.process.kill();
    write("second", &three);
    one.member.process.kill();
    four.member.process.kill();
    two.member.restart();
    member::wait_for_leader(&two.member);

    let fresher = "dc3 has newer entries of the primary";
    let unreachable = "dc4 cannot be reached";
    let reason = "dc1 did not hand over: ";
    until_printed(
        &two.member,
        "operator datacenter promote",
        &[fresher, unreachable, reason],
    );
    check(&two.member, "operator datacenter list", 0, "dc2 secondary");

    let forced = at(&two.member, "operator datacenter promote -force");
    let places = [fresher, unreachable, reason].map(|part| forced.stderr.find(part));
    assert!(
        forced.code == 0 && places[0].is_some() && places.is_sorted(),
        "{forced:?}"
    );
    wait::until_true("the reason in the log", START_LIMIT, || {
        two.member.process.stderr().contains(reason)
    });
    assert_eq!(at(&two.member, "operator datacenter promote").stderr, "");
}
