//! Snapshots are streamed at every node and by the commands, and an interrupted restore leaves
//! nothing behind.

use std::path::Path;
use std::process::Command;
use std::time::Duration;

use callboard_tests::binaries::control;
use callboard_tests::http::Connection;
use callboard_tests::member::{LONG, Member, bootstrapped, wait_for_leader};
use callboard_tests::node::MANAGEMENT;
use callboard_tests::process::Process;
use callboard_tests::usage::resident;
use callboard_tests::wait::until_true;
use serde_json::json;

use super::setup::one_of_each;

const MIB: u64 = 1 << 20;

/// A quarter of a MiB that cannot be compressed.
fn value(number: u64) -> Vec<u8> {
    let mut block = vec![0; 64 << 10];
    fastrand::Rng::with_seed(number).fill(&mut block);
    block.repeat(4)
}

fn fill(member: &Member, size: u64) {
    for number in 0..size * 4 / MIB {
        _ = member
            .http
            .put(&format!("/v1/kv/data/{number}"), value(number))
            .ok();
    }
}

fn memory(member: &Member) -> (u64, u64) {
    let resident = resident(member.process.pid()).expect("the node runs");
    (resident.all, resident.peak)
}

/// Runs `snapshot save`, `restore` or `inspect`, and returns its highest memory.
fn snapshot(verb: &str, at: &Member, file: &Path) -> u64 {
    let mut command = Command::new(control());
    command
        .env("CONSUL_HTTP_ADDR", at.http.address.to_string())
        .env("CONSUL_HTTP_TOKEN", MANAGEMENT);
    let mut process = Process::start(command.args(["snapshot", verb]).arg(file));
    let mut peak = 0;
    until_true("the command ends", Duration::from_secs(900), || {
        peak = resident(process.pid()).map_or(peak, |resident| resident.peak);
        !process.is_alive()
    });
    assert!(
        process.wait(LONG).success(),
        "{verb} at {}: {}",
        at.name,
        process.stderr()
    );
    peak
}

/// Saves a registry through a client agent, and restores it there and into a new server. Prints the
/// memory, and returns the most that any process needed beyond its memory at rest.
#[allow(clippy::print_stdout, reason = "the figures are the result")]
fn added_memory(size: u64) -> u64 {
    let directory = tempfile::tempdir().expect("a directory");
    let file = directory.path().join("snapshot");
    let [server, new] = ["server", "new"].map(|name| bootstrapped(name, directory.path()));
    let agent = Member::start("agent", directory.path(), &[]);
    agent.join(&server);
    wait_for_leader(&agent);
    fill(&server, size);
    let at_rest = memory(&server).0;
    let agent_at_rest = memory(&agent).0;
    let mut added = 0;
    let mut record = |what: &str, peak: u64, at_rest: u64| {
        println!(
            "figure: {what}: {} MiB, at rest {} MiB ({:.2} times)",
            peak / MIB,
            at_rest / MIB,
            peak as f64 / at_rest as f64
        );
        added = added.max(peak.saturating_sub(at_rest));
    };
    let mut command = snapshot("save", &agent, &file).max(snapshot("inspect", &agent, &file));
    record("server, saving", memory(&server).1, at_rest);
    _ = server.http.delete("/v1/kv/data/1").ok();
    for (what, at, server) in [
        ("server, restoring", &agent, &server),
        ("new server, restoring", &new, &new),
    ] {
        command = command.max(snapshot("restore", at, &file));
        record(what, memory(server).1, at_rest);
        for number in [1, size * 4 / MIB - 1] {
            assert!(
                server
                    .http
                    .get(&format!("/v1/kv/data/{number}?raw"))
                    .ok()
                    .body
                    == value(number),
                "key {number}"
            );
        }
    }
    record("client agent", memory(&agent).1, agent_at_rest);
    record("commands, beside an idle agent", command, agent_at_rest);
    added
}

#[test]
#[cfg_attr(not(target_os = "linux"), ignore = "needs Linux: /proc")]
fn a_snapshot_is_not_held_in_memory() {
    // Buffers, pages of code and the allocator's reserve weigh much at this size.
    assert!(added_memory(24 * MIB) < 48 * MIB);
}

#[test]
#[ignore = "takes minutes: cargo verify long snapshot"]
fn long_a_gibibyte_is_saved_and_restored_with_a_quarter_more_memory() {
    assert!(added_memory(1024 * MIB) < 256 * MIB);
}

/// Sends all of an archive but its end, and waits until its first pieces are in the log of a
/// server.
fn begin_restore(at: &Member, server: &Member, archive: &[u8]) -> Connection {
    let mut connection = Connection::open(at.http.address).expect("the node listens");
    let host = at.http.address;
    let length = archive.len();
    let head = format!(
        "PUT /v1/snapshot HTTP/1.1\r\nHost: {host}\r\nX-Consul-Token: \
         {MANAGEMENT}\r\nContent-Length: {length}\r\n\r\n"
    );
    connection
        .send(&[head.as_bytes(), &archive[..length - 1]].concat())
        .expect("the node reads");
    until_true("pieces arrive", LONG, || has_pieces(server));
    connection
}

/// Whether a server has a spool: an open file without a name.
fn has_pieces(server: &Member) -> bool {
    let files =
        std::fs::read_dir(format!("/proc/{}/fd", server.process.pid())).expect("the server runs");
    files
        .flatten()
        .filter_map(|file| file.path().read_link().ok())
        .any(|path| {
            path.to_string_lossy().ends_with("(deleted)")
                && path
                    .parent()
                    .is_some_and(|parent| parent.ends_with(&server.name))
        })
}

#[test]
#[cfg_attr(not(target_os = "linux"), ignore = "needs Linux: /proc")]
fn every_node_streams_snapshots_and_an_interrupted_restore_leaves_nothing() {
    let directory = tempfile::tempdir().expect("a directory");
    let members = one_of_each(directory.path(), &json!({}));
    let leader = &members[0];
    fill(leader, MIB);
    for member in &members {
        let archive = member.http.get("/v1/snapshot").ok().body;
        let stranger = member.http.with_token("anonymous");
        assert_eq!(
            (
                stranger.get("/v1/snapshot").status,
                stranger.put("/v1/snapshot", &archive).status
            ),
            (403, 403)
        );
        let connection = begin_restore(member, leader, &archive);
        _ = member.http.delete("/v1/kv/data?recurse").ok();
        _ = member.http.delete("/v1/history/kv/data?recurse").ok();
        assert!(
            member.http.get("/v1/snapshot").ok().body.len() < 100_000,
            "a snapshot contains no pieces"
        );
        drop(connection);
        until_true("the pieces are discarded", LONG, || !has_pieces(leader));
        assert_eq!(member.http.get("/v1/kv/data/3").status, 404);
        _ = member.http.put("/v1/snapshot", &archive).ok();
        assert!(
            member.http.get("/v1/kv/data/3?raw").ok().body == value(3),
            "at {}",
            member.name
        );
    }
}

#[test]
#[ignore = "takes a minute: cargo verify long snapshot"]
fn long_the_restore_of_a_killed_server_is_discarded() {
    let directory = tempfile::tempdir().expect("a directory");
    let mut server = bootstrapped("server", directory.path());
    fill(&server, MIB);
    let _connection = begin_restore(&server, &server, &server.http.get("/v1/snapshot").ok().body);
    server.restart();
    until_true("the leader discards the pieces", LONG * 4, || {
        server.process.stderr().contains("discarded the pieces")
    });
    until_true("the spool is closed", LONG, || !has_pieces(&server));
}
