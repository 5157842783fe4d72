//! Mistakes of operators: a server that joins the wrong cluster, a copied data directory, a lost
//! disk, and a lost majority.

use std::path::Path;
use std::process::Command;
use std::time::Duration;

use callboard_tests::member::{LONG, Member, bootstrapped, text, wait_for_leader};
use callboard_tests::port::FREE_NODE_PORTS;
use callboard_tests::process::Process;
use callboard_tests::{binaries, wait};
use serde_json::{Value, json};

/// New servers become voters at once, and failed ones are removed at once.
const QUICK: &str =
    r#"{"autopilot": {"server_stabilization_time": "10ms"}, "retry_interval": "1s"}"#;
/// A server that is back within seconds is not removed as failed.
const PATIENT: &str =
    r#"{"autopilot": {"server_stabilization_time": "3s"}, "retry_interval": "1s"}"#;

fn gossip(member: &Member) -> String {
    let own = member.get("/v1/agent/self").expect("the agent's own data");
    format!("127.0.0.1:{}", own["Member"]["Port"])
}

/// A member's tag in the member list of another one.
fn tag(member: &Member, name: &str, tag: &str) -> Option<String> {
    let members = member.get("/v1/agent/members")?;
    let row = members
        .as_array()?
        .iter()
        .find(|row| row["Name"] == name)?
        .clone();
    row["Tags"][tag].as_str().map(str::to_owned)
}

/// The names of the voters and their identities; `None` while they are not all healthy.
fn healthy_voters(member: &Member) -> Option<Vec<(String, String)>> {
    let reply = member
        .http
        .request("GET", "/v1/operator/autopilot/health", b"")
        .ok()
        .filter(|reply| reply.status == 200)?;
    let health = reply.json();
    let rows = health["Servers"].as_array()?;
    rows.iter().all(|row| row["Voter"] == true).then_some(())?;
    let mut voters: Vec<_> = rows
        .iter()
        .map(|row| (text(&row["Name"]), text(&row["ID"])))
        .collect();
    voters.sort_unstable();
    // While the set of voters changes, it is 0.
    (health["FailureTolerance"] == (voters.len() - 1) / 2).then_some(())?;
    Some(voters)
}

#[test]
fn servers_of_two_clusters_refuse_each_other_and_both_say_why() {
    let dir = tempfile::tempdir().expect("creating a temporary directory succeeds");
    let one = bootstrapped("one", dir.path());
    let two = bootstrapped("two", dir.path());
    let has_id = |server: &Member| tag(server, &server.name, "cluster").is_some();
    let known = wait::within(LONG, || [&one, &two].into_iter().all(has_id).then_some(()));
    let refused = two
        .http
        .put(&format!("/v1/agent/join/{}", gossip(&one)), b"");
    assert_eq!(
        refused.status,
        500,
        "the clusters merge; did both have an id: {}",
        known.is_some()
    );
    assert!(
        refused.text().contains("belongs to the cluster"),
        "{}",
        refused.text()
    );
    wait::until_true("the reason in the log", LONG, || {
        one.process.stderr().contains("belongs to the cluster")
    });
    assert_eq!((one.members().len(), two.members().len()), (1, 1));
    // A client agent joins, and learns the id.
    let agent = Member::start("agent", dir.path(), &[]);
    agent.join(&one);
    wait::until_true("the agent to know its cluster", LONG, || {
        let own = tag(&agent, "agent", "cluster");
        own.is_some() && own == tag(&one, "one", "cluster")
    });
    assert_eq!(
        agent
            .http
            .put(&format!("/v1/agent/join/{}", gossip(&two)), b"")
            .status,
        500
    );
}

#[test]
fn a_node_with_another_gossip_key_is_told_so() {
    let dir = tempfile::tempdir().expect("creating a temporary directory succeeds");
    let keys = ["QUFBQUFBQUFBQUFBQUFBQQ==", "QkJCQkJCQkJCQkJCQkJCQg=="];
    let [one, two] =
        [0, 1].map(|at| Member::start(&format!("key{at}"), dir.path(), &["-encrypt", keys[at]]));
    let refused = two
        .http
        .put(&format!("/v1/agent/join/{}", gossip(&one)), b"");
    assert_eq!(refused.status, 500);
    assert!(
        refused.text().contains("check that `encrypt` is the same"),
        "{}",
        refused.text()
    );
}

/// Three servers that find each other again after a restart.
fn three_servers(dir: &Path, settings: &str) -> Vec<Member> {
    let flags = ["-server", "-bootstrap-expect", "3"];
    let mut servers: Vec<Member> = ["s1", "s2"]
        .map(|name| Member::configured(name, dir, &flags, settings))
        .into();
    let [first, second] = [0, 1].map(|at: usize| gossip(&servers[at]));
    let join = [&flags[..], &["-retry-join", &first, "-retry-join", &second]].concat();
    servers.push(Member::configured("s3", dir, &join, settings));
    servers[1].join(&servers[0]);
    servers.iter().for_each(wait_for_leader);
    wait::until_true("three healthy voters", LONG, || {
        healthy_voters(&servers[0]).is_some_and(|names| names.len() == 3)
    });
    servers
}

#[test]
fn a_server_that_lost_its_disk_replaces_itself() {
    let dir = tempfile::tempdir().expect("creating a temporary directory succeeds");
    let mut servers = three_servers(dir.path(), PATIENT);
    servers[0].put("/v1/kv/before", b"x");
    let before = wait::until("three healthy voters", LONG, || healthy_voters(&servers[0]));
    servers[2].process.kill();
    std::fs::remove_dir_all(dir.path().join("s3")).expect("deleting the data directory succeeds");
    servers[2].restart();
    // For a moment, the leader still lists the old identity as healthy, under the same name.
    wait::until_true(
        "three healthy voters without the old identity",
        LONG * 2,
        || {
            healthy_voters(&servers[0])
                .is_some_and(|now| now.len() == 3 && now[..2] == before[..2] && now[2] != before[2])
        },
    );
    wait::until_true("the data to be back", LONG, || {
        servers[2].get("/v1/kv/before?stale").is_some()
    });
    // Each of the three can fail.
    servers[1].process.kill();
    wait::until_true("a write to succeed", LONG, || {
        servers[0]
            .http
            .request("PUT", "/v1/kv/after", b"x")
            .is_ok_and(|reply| reply.status == 200)
    });
}

/// Copies the files of a data directory.
fn copy_folder(from: &Path, to: &Path) {
    std::fs::create_dir(to).expect("creating the directory succeeds");
    for entry in std::fs::read_dir(from).expect("reading the directory succeeds") {
        let entry = entry.expect("reading the directory succeeds");
        if entry.file_type().is_ok_and(|kind| kind.is_file()) {
            std::fs::copy(entry.path(), to.join(entry.file_name()))
                .expect("copying a file succeeds");
        }
    }
}

/// Starts a node that ends with an error, and returns its log.
fn refused_start(name: &str, data: &Path, flags: &[&str]) -> String {
    let mut command = Command::new(binaries::control());
    command.args([
        "agent",
        "-node",
        name,
        "-bind",
        "127.0.0.1",
        "-http-port",
        "0",
        "-dns-port",
        "-1",
    ]);
    command
        .args(FREE_NODE_PORTS)
        .args(["-data-dir"])
        .arg(data)
        .args(flags);
    let mut process = Process::start(&mut command);
    let status = process.wait(LONG);
    assert!(!status.success(), "{}", process.stderr());
    process.stderr()
}

#[test]
fn a_copy_of_a_running_server_does_not_vote() {
    let dir = tempfile::tempdir().expect("creating a temporary directory succeeds");
    let servers = three_servers(dir.path(), QUICK);
    let to = dir.path().join("copy");
    copy_folder(&dir.path().join("s2"), &to);
    let log = refused_start(
        "copy",
        &to,
        &["-server", "-retry-join", &gossip(&servers[0])],
    );
    assert!(log.contains("is in use by member s2"), "{log}");
    assert_eq!(servers[0].members().len(), 3);
    servers[1].put("/v1/kv/key", b"x");
}

#[test]
fn a_second_agent_with_the_identity_of_another_one_stops() {
    let dir = tempfile::tempdir().expect("creating a temporary directory succeeds");
    let server = bootstrapped("server", dir.path());
    let identity = ["-node-id", "11111111-2222-3333-4444-555555555555"];
    let first = Member::start("first", dir.path(), &identity);
    first.join(&server);
    let flags = [identity[0], identity[1], "-retry-join", &gossip(&server)];
    let log = refused_start("second", &dir.path().join("second"), &flags);
    assert!(log.contains("is in use by member first"), "{log}");
    first.put("/v1/agent/service/register", br#"{"Name": "web"}"#);
    wait::until_true("the service of the first agent", LONG, || {
        server
            .get("/v1/catalog/service/web")
            .is_some_and(|rows| rows[0]["Node"] == "first")
    });
}

#[test]
fn a_server_with_an_old_copy_of_its_data_joins_again_as_a_new_one() {
    let dir = tempfile::tempdir().expect("creating a temporary directory succeeds");
    let mut servers = three_servers(dir.path(), QUICK);
    let before = wait::until("three healthy voters", LONG, || healthy_voters(&servers[0]));
    let data = dir.path().join("s3");
    let copy = dir.path().join("copy");
    // The leader knows at once what another server has acknowledged; the others learn it within
    // seconds.
    wait::until_true("another server to lead", LONG, || {
        let own = servers[2]
            .get("/v1/agent/self")
            .expect("the agent's own data");
        let leads = own["Stats"]["consul"]["leader"] == "true";
        leads.then(|| {
            servers[2]
                .http
                .request("POST", "/v1/operator/raft/transfer-leader", b"")
        });
        !leads
            && servers[2]
                .get("/v1/status/leader")
                .is_some_and(|leader| !text(&leader).is_empty())
    });
    servers[2].process.kill();
    copy_folder(&data, &copy);
    servers[2].restart();
    for round in 0..20 {
        servers[0].put(&format!("/v1/kv/{round}"), b"x");
    }
    wait::until_true("the server to have the keys", LONG, || {
        servers[2].get("/v1/kv/19?stale").is_some()
    });
    servers[2].process.kill();
    std::fs::remove_dir_all(&data).expect("deleting the data directory succeeds");
    copy_folder(&copy, &data);
    let log = servers[2].refused_restart();
    assert!(
        log.contains("this server has already acknowledged entry"),
        "{log}"
    );
    // As a service manager does.
    servers[2].restart();
    wait::until_true(
        "three healthy voters without the old identity",
        LONG * 2,
        || {
            healthy_voters(&servers[0])
                .is_some_and(|now| now.len() == 3 && now[..2] == before[..2] && now[2] != before[2])
        },
    );
    assert!(
        data.join("outdated/log-0000000001.wal").is_file(),
        "the old data is kept"
    );
}

#[test]
fn the_last_server_of_a_lost_majority_recovers_by_a_file() {
    let dir = tempfile::tempdir().expect("creating a temporary directory succeeds");
    let mut servers = three_servers(dir.path(), QUICK);
    servers[0].put("/v1/kv/kept", b"x");
    wait::until_true("the server to have the key", LONG, || {
        servers[2].get("/v1/kv/kept?stale").is_some()
    });
    let raft = servers[0]
        .get("/v1/operator/raft/configuration")
        .expect("the servers");
    let row = raft["Servers"]
        .as_array()
        .and_then(|rows| rows.iter().find(|row| row["Node"] == "s3"))
        .expect("s3")
        .clone();
    for server in &mut servers {
        server.process.kill();
    }
    let folder = dir.path().join("s3/raft");
    std::fs::create_dir_all(&folder).expect("creating the directory succeeds");
    let write = |rows: &Value| {
        std::fs::write(folder.join("peers.json"), rows.to_string()).expect("writing succeeds");
    };
    write(&json!([{"id": "unknown", "address": "127.0.0.1:1"}]));
    let log = refused_start("s3", &dir.path().join("s3"), &["-server"]);
    assert!(log.contains("is in the log, which contains"), "{log}");
    write(&json!([{"id": row["ID"], "address": row["Address"], "non_voter": false}]));
    servers[2].restart();
    wait_for_leader(&servers[2]);
    assert!(servers[2].get("/v1/kv/kept").is_some());
    servers[2].put("/v1/kv/new", b"x");
    assert!(!folder.join("peers.json").exists());
    // The file has taken effect once, and the cluster grows again.
    servers[2].restart();
    wait_for_leader(&servers[2]);
    let flags = ["-server", "-retry-join", &gossip(&servers[2])];
    let new = Member::configured("s4", dir.path(), &flags, QUICK);
    wait::until_true("two voters", Duration::from_secs(60), || {
        healthy_voters(&servers[2])
            .is_some_and(|voters| voters.iter().map(|(name, _)| name).eq(["s3", "s4"]))
    });
    assert!(new.get("/v1/kv/new").is_some());
}
