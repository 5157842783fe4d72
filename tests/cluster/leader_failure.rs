//! Leaders that hang, lose their disk or their quorum, or are stopped: writes go on at the other
//! servers, and every server says the truth about its contact with the leader.
#![allow(clippy::print_stdout, reason = "the suite prints figures")]

use std::path::Path;
use std::time::{Duration, Instant};

use callboard_tests::disk::{self, Disk};
use callboard_tests::http::{Http, Reply};
use callboard_tests::member::{LONG, Member, text, wait_for_leader};
use callboard_tests::{binaries, wait};
use rustix::process::Signal;

/// How long writes may be interrupted. An election takes less than 1.5 s; the rest is for other
/// builds on the machine.
const INTERRUPTION_MAX: Duration = Duration::from_secs(20);

/// A write that waited for the leader's disk would take this long: then the leader hands leadership
/// over.
const SLOW_WRITE_MAX: Duration = Duration::from_secs(2);

const NAMES: [&str; 3] = ["s1", "s2", "s3"];
const FLAGS: [&str; 3] = ["-server", "-bootstrap-expect", "3"];

/// Three servers; the first one leads.
pub(crate) fn servers(dir: &Path) -> Vec<Member> {
    joined(NAMES.map(|name| Member::start(name, dir, &FLAGS)).into())
}

/// Joins servers to a cluster, and puts the leader first.
fn joined(mut servers: Vec<Member>) -> Vec<Member> {
    servers[1].join(&servers[0]);
    servers[2].join(&servers[0]);
    servers.iter().for_each(wait_for_leader);
    let at = wait::until("one of the servers to lead", LONG, || {
        servers.iter().position(Member::leads)
    });
    servers.swap(0, at);
    servers
}

fn stale(member: &Member, path: &str) -> Reply {
    member
        .http
        .request("GET", path, b"")
        .expect("the server responds")
}

/// Whether a leader is known and the milliseconds since the last contact with it, as a stale read
/// states them.
fn contact(member: &Member) -> (bool, u64) {
    let reply = stale(member, "/v1/catalog/nodes?stale");
    let known = reply.header("X-Consul-KnownLeader") == Some("true");
    (
        known,
        reply
            .header("X-Consul-LastContact")
            .and_then(|text| text.parse().ok())
            .expect("a number"),
    )
}

#[test]
fn writes_go_on_at_the_other_servers_when_the_leader_hangs() {
    let dir = tempfile::tempdir().expect("creating a temporary directory succeeds");
    let servers = servers(dir.path());
    servers[1].put("/v1/kv/counter", b"0");
    servers[0].process.signal(Signal::STOP);
    write_at_the_others(&servers);
    servers[0].process.signal(Signal::CONT);
    follows_with_every_write(&servers);
}

/// Writes at the servers other than the first. Each write is sent once: those that the old leader
/// was asked for are neither lost nor repeated. The interruption is the time of the slowest one.
fn write_at_the_others(servers: &[Member]) {
    let write = |http: Http, path: String| {
        let begun = Instant::now();
        let reply = http.put(&path, b"x").ok();
        assert_eq!(reply.text(), "true", "a write was repeated");
        begun.elapsed()
    };
    let write_all = |server: &Member| {
        let http = server.http;
        let name = server.name.clone();
        move || {
            (0..20)
                .map(|n| write(http, format!("/v1/kv/{name}/{n}?cas=0")))
                .max()
        }
    };
    let slowest = std::thread::scope(|scope| {
        let writers: Vec<_> = servers[1..]
            .iter()
            .map(|server| scope.spawn(write_all(server)))
            .collect();
        writers
            .into_iter()
            .filter_map(|writer| writer.join().expect("every write succeeds"))
            .max()
    });
    let interrupted = slowest.unwrap_or_default();
    println!(
        "figure: writes were interrupted for {} ms",
        interrupted.as_millis()
    );
    assert!(
        interrupted < INTERRUPTION_MAX,
        "writes were interrupted for {interrupted:?}"
    );
}

/// Waits until the old leader follows, and compares its keys.
fn follows_with_every_write(servers: &[Member]) {
    wait::until_true("the old leader to follow", LONG, || {
        !servers[0].leads() && contact(&servers[0]).0
    });
    for server in &servers[1..] {
        let keys = servers[0]
            .get(&format!("/v1/kv/{}/?keys", server.name))
            .expect("keys");
        assert_eq!(keys.as_array().map(Vec::len), Some(20), "{keys}");
    }
}

#[test]
#[ignore = "needs root to mount a disk: cargo verify"]
fn writes_go_on_when_the_disk_of_the_leader_is_slow_or_hangs() {
    let dir = tempfile::tempdir().expect("creating a temporary directory succeeds");
    let disks = NAMES.map(|name| Disk::make(&dir.path().join(name)));
    let started = NAMES.into_iter().zip(&disks).map(|(name, disk)| {
        Member::at(
            "127.0.0.1",
            disk.inside(&binaries::control()),
            name,
            dir.path(),
            &FLAGS,
            "{}",
        )
    });
    let servers = joined(started.collect());
    servers[1].put("/v1/kv/counter", b"0");
    let process = servers[0].process.pid();
    let folder = dir.path().join(&servers[0].name);
    // A slow disk: each write of the leader to its log lasts until a client has its response.
    let mut times = [(); 5].map(|()| {
        let hanging = disk::hang(process, &folder);
        let begun = Instant::now();
        servers[1].put("/v1/kv/counter", b"0");
        drop(hanging);
        begun.elapsed()
    });
    times.sort();
    println!(
        "figure: a write took {} ms with a slow disk of the leader",
        times[2].as_millis()
    );
    assert!(
        times[2] < SLOW_WRITE_MAX,
        "writes waited for the disk of the leader: {times:?}"
    );
    let hanging = disk::hang(process, &folder);
    write_at_the_others(&servers);
    wait::until_true("another server to lead", LONG, || {
        servers[1..].iter().any(Member::leads)
    });
    let log = servers[0].process.stderr();
    assert!(log.contains("log cannot be written"), "{log}");
    drop(hanging);
    follows_with_every_write(&servers);
}

#[test]
fn a_leader_without_a_quorum_says_so_and_refuses_writes() {
    let dir = tempfile::tempdir().expect("creating a temporary directory succeeds");
    let servers = servers(dir.path());
    wait::until("the settings of autopilot", LONG, || {
        servers[0].get("/v1/operator/autopilot/configuration")
    });
    assert_eq!(contact(&servers[0]), (true, 0));
    for server in &servers[1..] {
        server.process.signal(Signal::STOP);
    }
    wait::until_true("the leader to notice", LONG, || {
        let (known, silence) = contact(&servers[0]);
        !known && silence > 500 && !servers[0].leads()
    });
    assert_eq!(
        text(&servers[0].get("/v1/status/leader").expect("a response")),
        ""
    );
    let begun = Instant::now();
    let refused = servers[0].http.put("/v1/kv/key", b"x");
    assert_eq!(
        (refused.status, refused.text().as_str()),
        (500, "No cluster leader")
    );
    // Reads that may be old, but not this old. Each waits for a leader, so they run together.
    let http = servers[0].http;
    std::thread::scope(|scope| {
        for (method, path, body) in [
            ("GET", "catalog/nodes?", ""),
            (
                "GET",
                "connect/intentions/check?source=a&destination=b&",
                "",
            ),
            ("GET", "decisions?", ""),
            ("GET", "history/kv/key?", ""),
            ("GET", "operator/autopilot/configuration?", ""),
            ("GET", "query/q/execute?", ""),
            ("GET", "query/q/explain?", ""),
            ("GET", "snapshot?", ""),
            ("PUT", "txn?", r#"[{"KV": {"Verb": "get-tree"}}]"#),
        ] {
            scope.spawn(move || {
                let read = |age: &str| {
                    http.request(
                        method,
                        &format!("/v1/{path}stale&max_stale={age}"),
                        body.as_bytes(),
                    )
                };
                assert!(matches!(read("1h").unwrap().status, 200 | 404), "{path}");
                assert_eq!(read("1ms").unwrap().text(), "No cluster leader", "{path}");
            });
        }
    });
    assert!(
        begun.elapsed() < Duration::from_secs(60),
        "{:?}",
        begun.elapsed()
    );
    assert!(
        servers[0]
            .process
            .stderr()
            .contains("lost contact with a quorum"),
        "{}",
        servers[0].process.stderr()
    );
    for server in &servers[1..] {
        server.process.signal(Signal::CONT);
    }
    servers.iter().for_each(wait_for_leader);
    servers[0].put("/v1/kv/key", b"x");
}

#[test]
fn a_leader_that_is_stopped_hands_leadership_over() {
    let dir = tempfile::tempdir().expect("creating a temporary directory succeeds");
    let mut servers = servers(dir.path());
    let mut stopped = servers.remove(0);
    stopped.process.terminate();
    for n in 0..50 {
        servers[n % 2].put(&format!("/v1/kv/during/{n}"), b"x");
    }
    assert!(stopped.process.wait(LONG).success());
    let log = stopped.process.stderr();
    assert!(log.contains("handed leadership over"), "{log}");
    wait::until_true("another server to lead", LONG, || {
        servers.iter().any(Member::leads)
    });
}

#[test]
fn the_log_names_the_leader_and_says_what_a_server_waits_for() {
    let dir = tempfile::tempdir().expect("creating a temporary directory succeeds");
    let alone = Member::start("alone", dir.path(), &FLAGS);
    let servers = servers(dir.path());
    let leader = format!("leader=\"{}\"", servers[0].name);
    wait::until_true("the name of the leader", LONG, || {
        servers[1].process.stderr().contains(&leader)
    });
    wait::until_true("what is missing", LONG, || {
        alone.process.stderr().contains("waiting for more servers")
    });
}
