//! Servers end with one history and one registry: after a recovery by `peers.json`, and when a copy
//! was changed.

use std::fs;
use std::io::Write as _;
use std::net::TcpStream;
use std::path::Path;
use std::process::Command;

use callboard_tests::dns::{Dns, RecordType, ResponseCode};
use callboard_tests::member::{LONG, Member, leader_of, text};
use callboard_tests::port::with_fixed_ports;
use callboard_tests::{binaries, wait};
use rustix::process::Signal;
use serde_json::{Value, json};
use twox_hash::XxHash3_64;

#[test]
fn recovery_ends_in_one_history_although_the_old_leader_has_writes_of_its_own() {
    let dir = tempfile::tempdir().expect("creating a temporary directory succeeds");
    let mut servers = cluster(dir.path(), 5);
    let peers = peers(&servers[..2]);
    let leader = address(&servers[0]);
    let own = servers[0].http.get("/v1/agent/self").ok().json();
    let forward = format!(
        "POST /internal/write/{}",
        text(&own["Stats"]["raft"]["term"])
    );
    servers[1..]
        .iter()
        .for_each(|server| server.process.signal(Signal::STOP));
    // The leader accepts writes until its lease ends. Empty batches, as other nodes forward them,
    // make its log the longest.
    let _unanswered = send(
        &servers[0].http.address.to_string(),
        "PUT /v1/kv/lonely",
        "x",
    );
    let _forwarded: Vec<TcpStream> = (0..40).map(|_| send(&leader, &forward, "\x03\0")).collect();
    wait::until_true("the lease to end", LONG, || {
        servers[0].get("/v1/status/leader") == Some(json!(""))
    });
    for server in &mut servers {
        server.process.kill();
    }
    servers[1..4].iter_mut().for_each(Member::restart);
    put(&servers[1], "later");
    for server in &mut servers {
        server.process.kill();
    }

    servers[..2]
        .iter_mut()
        .for_each(|server| recover(dir.path(), server, &peers));
    put(&servers[0], "recovered");
    assert_eq!(keys(&servers[1]), ["before", "later", "recovered"]);
    assert_eq!(entries(&servers[0]), entries(&servers[1]));
}

#[test]
fn a_late_survivor_and_a_read_replica_take_the_history_of_the_leader() {
    let dir = tempfile::tempdir().expect("creating a temporary directory succeeds");
    let mut nodes = cluster(dir.path(), 5);
    let replica = Member::configured("replica", dir.path(), &[], r#"{"read_replica": true}"#);
    replica.join(&nodes[0]);
    let peers = peers(&nodes[2..]);
    nodes[3..]
        .iter_mut()
        .for_each(|server| server.process.kill());
    (0..40).for_each(|number| put(&nodes[2], &format!("lost/{number}")));
    assert_eq!(keys(&replica).len(), 41);
    for server in &mut nodes {
        server.process.kill();
    }

    nodes[3..]
        .iter_mut()
        .for_each(|server| recover(dir.path(), server, &peers));
    put(&nodes[3], "recovered");
    recover(dir.path(), &mut nodes[2], &peers);
    replica.join(&nodes[3]);
    for node in nodes[2..].iter().chain([&replica]) {
        assert_eq!(
            keys(node),
            ["before", "recovered"],
            "{}",
            node.process.stderr()
        );
    }
    nodes[2].restart();
    assert_eq!(entries(&nodes[2]), entries(&nodes[3]));
}

#[test]
fn a_server_whose_registry_differs_stops_serving_and_takes_the_copy_of_the_leader() {
    diverge_and_repair(|_| {});
}

#[test]
#[ignore = "needs Chromium: cargo verify"]
fn a_server_whose_registry_differs_is_among_the_problems() {
    diverge_and_repair(|others| {
        callboard_tests::problems::find_everywhere(
            &[others[0].http, others[1].http],
            &["diverged"],
        );
    });
}

fn diverge_and_repair(meanwhile: impl FnOnce(&[Member])) {
    let dir = tempfile::tempdir().expect("creating a temporary directory succeeds");
    let mut servers = cluster(dir.path(), 3);
    // A recovery leaves a checkpoint at every server.
    let peers = peers(&servers);
    for server in &mut servers {
        server.process.kill();
    }
    for server in &mut servers {
        recover(dir.path(), server, &peers);
    }
    for server in &servers {
        put(server, "recovered");
    }
    servers[2].process.kill();
    put(&servers[0], "recovered");
    forge_checkpoint(&dir.path().join(&servers[2].name), b"before", b"forged");
    // Directories with the names of temporary files keep a leader from writing its copy.
    let folders = servers[..2]
        .iter()
        .map(|server| dir.path().join(&server.name));
    let obstacles: Vec<_> = folders
        .flat_map(|folder| (0..50).map(move |number| folder.join(format!("state-{number}.tmp"))))
        .collect();
    for path in &obstacles {
        fs::create_dir(path).expect("creating the directory succeeds");
    }
    servers[2].restart();

    let differing = &servers[2];
    wait::until_true("the server to say so", LONG, || {
        differing.process.stderr().contains("not serving until")
    });
    for reply in [
        differing.http.get("/v1/kv/forged?stale"),
        differing.http.put("/v1/kv/refused", "x"),
    ] {
        assert!(
            reply.status == 500 && reply.text().contains("differs from the leader's"),
            "{}",
            reply.text()
        );
    }
    let dns = Dns::new(differing.dns.expect("DNS is on"));
    assert_eq!(
        dns.ask("consul.service.consul.", RecordType::A)
            .response_code,
        ResponseCode::ServFail
    );
    assert!(
        differing
            .http
            .get("/metrics")
            .text()
            .contains("callboard_raft_diverged 1")
    );
    for (command, at) in [
        ("status", &servers[0]),
        ("doctor", &servers[1]),
        ("status", differing),
    ] {
        wait::until_true(command, LONG, || {
            let address = at.http.address.to_string();
            let output = Command::new(binaries::control())
                .args([command, "-http-addr", &address])
                .output();
            let output = output.expect("the program starts");
            !output.status.success()
                && String::from_utf8_lossy(&output.stdout).contains("not serving")
        });
    }
    meanwhile(&servers[..2]);
    put(&servers[0], "meanwhile");

    for path in &obstacles {
        fs::remove_dir(path).expect("deleting the directory succeeds");
    }
    assert_eq!(keys(differing), ["before", "meanwhile", "recovered"]);
    put(differing, "repaired");
    servers[2].restart();
    assert_eq!(entries(&servers[2]), entries(&servers[0]));
}

/// Starts servers that all have the key `before`; the leader comes first.
fn cluster(dir: &Path, count: usize) -> Vec<Member> {
    let flags = [
        "-server",
        "-bootstrap-expect",
        &count.to_string(),
        "-dns-port",
        "0",
    ];
    let start = |n| {
        let settings = r#"{"autopilot": {"cleanup_dead_servers": false}}"#;
        Member::configured(&format!("s{n}"), dir, &with_fixed_ports(&flags), settings)
    };
    let mut servers: Vec<Member> = (1..=count).map(start).collect();
    servers[1..]
        .iter()
        .for_each(|server| server.join(&servers[0]));
    for server in &servers {
        put(server, "before");
    }
    let leader = leader_of(&servers[0]);
    servers.sort_by_cached_key(|server| address(server) != leader);
    servers
}

fn address(server: &Member) -> String {
    let own = server.http.get("/v1/agent/self").ok().json();
    format!(
        "{}:{}",
        server.http.address.ip(),
        own["DebugConfig"]["ServerPort"]
    )
}

fn peers(servers: &[Member]) -> Value {
    servers
        .iter()
        .map(|server| json!({"address": address(server)}))
        .collect()
}

fn recover(dir: &Path, server: &mut Member, peers: &Value) {
    let folder = dir.join(&server.name).join("raft");
    fs::create_dir_all(&folder).expect("creating the directory succeeds");
    fs::write(folder.join("peers.json"), peers.to_string()).expect("writing the file succeeds");
    server.restart();
}

/// Sends a request without waiting for its response.
fn send(to: &str, request: &str, body: &str) -> TcpStream {
    let mut stream = TcpStream::connect(to).expect("connecting succeeds");
    let message = format!(
        "{request} HTTP/1.1\r\nHost: {to}\r\nContent-Length: {}\r\n\r\n{body}",
        body.len()
    );
    stream
        .write_all(message.as_bytes())
        .expect("sending succeeds");
    stream
}

fn put(server: &Member, key: &str) {
    wait::until_true("a write", LONG * 2, || {
        server
            .http
            .request("PUT", &format!("/v1/kv/{key}"), b"x")
            .is_ok_and(|reply| reply.status == 200)
    });
}

/// The first consistent read that succeeds.
fn entries(node: &Member) -> Value {
    let found = wait::within(LONG * 3, || node.get("/v1/kv/?recurse&consistent"));
    found.unwrap_or_else(|| panic!("{} does not serve: {}", node.name, node.process.stderr()))
}

fn keys(node: &Member) -> Vec<String> {
    entries(node)
        .as_array()
        .expect("an array")
        .iter()
        .map(|entry| text(&entry["Key"]))
        .collect()
}

/// Changes the newest checkpoint together with its checksum, as faulty memory would have.
fn forge_checkpoint(folder: &Path, old: &[u8], new: &[u8]) {
    let files = fs::read_dir(folder)
        .expect("the directory exists")
        .map(|file| file.expect("it is readable").path());
    let path = files
        .filter(|path| path.extension().is_some_and(|ending| ending == "ckpt"))
        .max()
        .expect("a checkpoint");
    let mut bytes = fs::read(&path).expect("the file exists");
    let (content, checksum) = bytes.split_last_chunk_mut::<8>().expect("a checksum");
    let place = content
        .windows(old.len())
        .position(|window| window == old)
        .expect("the checkpoint has the key");
    content[place..place + old.len()].copy_from_slice(new);
    *checksum = XxHash3_64::oneshot(content).to_le_bytes();
    fs::write(&path, bytes).expect("writing the file succeeds");
}
