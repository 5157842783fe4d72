//! What an operator does to a cluster that has lost servers, and what the cluster says meanwhile.
//! The simulator combines these repairs at random; here they pass the commands and the HTTP API.

use std::fs;
use std::path::Path;
use std::process::Command;

use callboard_tests::member::{LONG, Member, text, wait_for_leader, wait_for_voters};
use callboard_tests::port::{free_port, with_fixed_ports};
use callboard_tests::{binaries, problems, wait};
use serde_json::json;

const QUICK: &str = r#"{"autopilot": {"server_stabilization_time": "1s"}}"#;
/// A dead voter counts as responding for 15 s.
const PATIENT: &str = r#"{"performance": {"raft_multiplier": 5}}"#;

/// Three servers that start a cluster together, and keep their ports at a restart.
pub(crate) fn three_servers(dir: &Path, names: [&str; 3]) -> [Member; 3] {
    three_servers_with(dir, names, QUICK)
}

fn three_servers_with(dir: &Path, names: [&str; 3], config: &str) -> [Member; 3] {
    let servers = names.map(|name| {
        let flags = with_fixed_ports(&["-server", "-bootstrap-expect", "3"]);
        Member::configured(name, dir, &flags, config)
    });
    servers[1].join(&servers[0]);
    servers[2].join(&servers[0]);
    wait_for_voters(&servers);
    servers
}

/// Runs a command at a node. Returns whether it succeeds, and all that it prints.
fn run(at: &Member, line: &str) -> (bool, String) {
    let output = Command::new(binaries::control())
        .args(line.split(' '))
        .env("CALLBOARD_HTTP_ADDR", at.http.address.to_string())
        .output()
        .expect("the program starts");
    let printed = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
    (output.status.success(), printed)
}

fn until_written(at: &Member) {
    wait::until_true("a write", LONG, || {
        at.http.put("/v1/kv/written", "x").status == 200
    });
}

fn restart_empty(server: &mut Member, dir: &Path) {
    server.process.kill();
    fs::remove_dir_all(dir.join(&server.name)).expect("the server has a data directory");
    server.restart();
}

#[test]
fn a_server_that_the_majority_needs_stays_until_the_dead_one_is_removed() {
    stays_until_the_dead_one_is_removed(QUICK);
}

#[test]
fn a_server_that_must_stay_learns_why_with_long_election_timeouts() {
    stays_until_the_dead_one_is_removed(PATIENT);
}

fn stays_until_the_dead_one_is_removed(config: &str) {
    let dir = tempfile::tempdir().unwrap();
    let mut servers = three_servers_with(dir.path(), ["s1", "s2", "s3"], config);
    servers.sort_by_key(|server| !server.leads());
    let [leader, follower, dead] = &mut servers;
    let own = follower.get("/v1/agent/self").unwrap();
    let remove_peer = format!(
        "operator raft remove-peer -id {}",
        text(&own["Config"]["NodeID"])
    );

    // The first command comes before any server has noticed the death.
    dead.process.kill();
    for (at, line) in [
        (&*follower, "leave"),
        (leader, "leave"),
        (leader, &remove_peer),
    ] {
        let (succeeds, printed) = run(at, line);
        assert!(!succeeds, "{line}: {printed}");
        let remedy = format!("First start {};", dead.name);
        assert!(printed.contains(&remedy), "{line}: {printed}");
        until_written(at);
    }
    wait::until_true("the follower to be a member as before", LONG, || {
        let is_alive = leader.members().contains(&(follower.name.clone(), 1));
        is_alive && follower.http.get("/v1/status/ready").status == 200
    });

    assert!(run(leader, &format!("force-leave {}", dead.name)).0);
    wait::until_true("two voters", LONG, || {
        let quorum = follower.get("/v1/status/quorum");
        quorum.is_some_and(|it| it["Voters"].as_array().unwrap().len() == 2)
    });
    assert_eq!(
        run(follower, "leave"),
        (true, "Graceful leave complete\n".to_owned())
    );
    assert!(follower.process.wait(LONG).success());
    until_written(leader);
}

#[test]
fn a_server_that_is_forced_to_leave_keeps_its_vote_and_can_return() {
    let dir = tempfile::tempdir().unwrap();
    let [mut one, other, mut dead] = three_servers(dir.path(), ["s1", "s2", "s3"]);
    dead.process.kill();
    until_written(&other);

    let (succeeds, printed) = run(&one, "leave -force");
    assert!(succeeds && printed.contains("Keep its data"), "{printed}");
    assert!(one.process.wait(LONG).success());

    one.restart();
    until_written(&other);
}

#[test]
fn an_empty_server_with_bootstrap_joins_the_cluster_or_both_report_the_split() {
    let dir = tempfile::tempdir().unwrap();
    let port = free_port().to_string();
    let flags = with_fixed_ports(&["-server", "-bootstrap", "-serf-lan-port", &port]);
    let first = Member::configured("s1", dir.path(), &flags, QUICK);
    let joining = ["-server", "-retry-join", &first.gossip.clone()];
    let [second, third] = ["s2", "s3"].map(|name| Member::start(name, dir.path(), &joining));
    let mut servers = [first, second, third];
    wait_for_voters(&servers);
    servers[0].put("/v1/kv/kept", b"x");

    // It has no one to ask.
    restart_empty(&mut servers[0], dir.path());
    for server in &servers {
        let split = problems::until_listed(server.http, "split", "delete their data directories");
        assert_eq!(split["Severity"], "critical");
    }
    assert!(!run(&servers[0], "status").0 && !run(&servers[1], "status").0);
    until_written(&servers[1]);

    // Its empty registry would be a wrong result, and a write there would be lost.
    let wiped = servers[0].http;
    wait::until_true("the empty server to stop serving", LONG, || {
        wiped.get("/v1/kv/kept?stale").status == 500
    });
    let refused = wiped.put("/v1/kv/lost", "x");
    assert_eq!(refused.status, 500);
    assert!(refused.text().contains("has lost its data"));
    assert_eq!(wiped.get("/v1/status/leader").json(), "");

    servers[0].process.kill();
    fs::remove_dir_all(dir.path().join("s1")).unwrap();
    let other = servers[1].gossip.clone();
    let flags = [&flags[..], &["-retry-join", &other]].concat();
    servers[0] = Member::configured("s1", dir.path(), &flags, QUICK);
    wait_for_voters(&servers);
    assert!(servers[0].get("/v1/kv/kept").is_some());
    wait::until_true("the split to be over", LONG, || {
        let mut nodes = servers.iter();
        nodes.all(|server| problems::listed(server.http, "split").is_none())
    });
}

/// After their own restart, the others do not have it in their member list.
#[test]
fn an_empty_server_with_bootstrap_stops_serving_also_if_it_starts_last() {
    let dir = tempfile::tempdir().unwrap();
    let flags = with_fixed_ports(&["-server", "-bootstrap"]);
    let first = Member::configured("s1", dir.path(), &flags, QUICK);
    let others = ["s2", "s3"].map(|name| {
        let flags = with_fixed_ports(&["-server"]);
        let other = Member::configured(name, dir.path(), &flags, QUICK);
        other.join(&first);
        other
    });
    let [second, third] = others;
    let mut servers = [first, second, third];
    wait_for_voters(&servers);

    for server in &mut servers {
        server.process.kill();
    }
    servers[1..].iter_mut().for_each(Member::restart);
    until_written(&servers[1]);
    restart_empty(&mut servers[0], dir.path());

    let wiped = servers[0].http;
    _ = problems::until_listed(wiped, "split", "delete their data directories");
    wait::until_true("the empty server to stop serving", LONG, || {
        wiped.put("/v1/kv/lost", "x").status == 500
    });
}

#[test]
fn a_single_server_that_lists_itself_leads_when_it_has_started() {
    let dir = tempfile::tempdir().unwrap();
    let port = free_port().to_string();
    let own = format!("-retry-join=127.0.0.1:{port}");
    let flags = ["-server", "-bootstrap", "-serf-lan-port", &port, &own];
    assert!(Member::start("s1", dir.path(), &flags).leads());
}

#[test]
fn a_majority_that_returns_empty_is_told_to_recover() {
    let dir = tempfile::tempdir().unwrap();
    let mut servers = three_servers(dir.path(), ["s1", "s2", "s3"]);
    servers[0].put("/v1/kv/kept", b"x");

    servers[1..].iter_mut().for_each(|it| it.process.kill());
    for server in &mut servers[1..] {
        restart_empty(server, dir.path());
    }
    for server in &servers {
        let problem = problems::until_listed(server.http, "leader", "waiting does not help");
        assert!(
            text(&problem["Text"]).contains("1 of 3 voters"),
            "{problem}"
        );
    }
    let (_, status) = run(&servers[1], "status");
    assert!(status.contains("1 of 3 voters alive"), "{status}");

    let reply = servers[0].http.get("/v1/agent/services");
    assert_eq!(reply.header("X-Callboard-No-Leader"), Some("true"));

    let quorum = servers[0].get("/v1/status/quorum").unwrap();
    let mut voters = quorum["Voters"].as_array().unwrap().iter();
    let intact = voters.find(|voter| voter["LostData"] == false).unwrap();
    let peers = json!([{"id": intact["ID"], "address": intact["Address"]}]);
    servers[0].process.kill();
    fs::create_dir_all(dir.path().join("s1/raft")).unwrap();
    fs::write(dir.path().join("s1/raft/peers.json"), peers.to_string()).unwrap();
    servers[0].restart();
    wait_for_voters(&servers);
    assert!(servers[2].get("/v1/kv/kept").is_some());
}

#[test]
fn an_agent_finds_servers_that_replace_all_of_its_own() {
    let dir = tempfile::tempdir().unwrap();
    let list = dir.path().join("addresses");
    let start_server = |name| {
        let server = Member::start(name, dir.path(), &["-server", "-bootstrap"]);
        fs::write(&list, &server.gossip).unwrap();
        server
    };
    let mut old = start_server("old");
    let entry = format!("exec=cat {}", list.display());
    let agent = Member::start("agent", dir.path(), &["-retry-join", &entry]);
    wait_for_leader(&agent);
    agent.put("/v1/agent/service/register", br#"{"Name": "web"}"#);

    // It starts first, so that it gets other ports.
    let new = start_server("new");
    old.process.kill();
    wait::until_true("the service in the new cluster", 2 * LONG, || {
        new.get("/v1/catalog/service/web")
            .is_some_and(|rows| rows[0]["Node"] == "agent")
    });
}
