//! Operators' commands: config entries, snapshots, debug archives, autopilot, and Unix sockets.

use std::io::{Read, Write};
use std::net::{Shutdown, TcpStream};
use std::os::unix::fs::PermissionsExt as _;
use std::os::unix::net::UnixListener;

use callboard_tests::node::Node;
use callboard_tests::wait;

use crate::run::{LONG, check, check_error, run, run_with_input};

#[test]
fn config_entries_are_written_read_listed_and_deleted() {
    let node = Node::dev();
    let entry = "Kind = \"service-defaults\"\nName = \"web\"\nProtocol = \"http\"\n";
    let written = run_with_input(&node, "config write -", entry);
    assert_eq!(
        (written.code, written.stdout.as_str()),
        (0, "Config entry written: service-defaults/web\n"),
        "{written:?}"
    );
    let read = run(&node, "config read -kind service-defaults -name web").stdout;
    assert!(read.contains("    \"Protocol\": \"http\""), "{read}");
    check(&node, "config list -kind service-defaults", "web");
    check_error(
        &node,
        "config read -kind service-defaults -name nope",
        3,
        "Config entry not found",
    );
    check(
        &node,
        "config delete -kind service-defaults -name web",
        "Config entry deleted: service-defaults/web",
    );
    check(&node, "config list -kind service-defaults", "");
    let wrong = run_with_input(&node, "config write -", "Name = \"web\"\n");
    assert!(
        wrong.code == 2 && wrong.stderr.contains("kind/Kind"),
        "{wrong:?}"
    );
}

#[test]
fn snapshot_commands_refuse_a_file_that_is_not_a_snapshot() {
    let node = Node::dev();
    let folder = tempfile::tempdir().expect("a temporary directory can be made");
    let file = folder.path().join("snap");
    std::fs::write(&file, "no archive").expect("a file can be written");
    let file = file.to_string_lossy();
    check_error(&node, &format!("snapshot inspect {file}"), 1, "gzip");
    check_error(
        &node,
        &format!("snapshot restore {file}"),
        1,
        "Error verifying snapshot file",
    );
    check_error(&node, "snapshot inspect /nowhere/snap", 1, "/nowhere/snap");
}

#[test]
fn a_snapshot_is_saved_inspected_and_restored() {
    let node = Node::dev();
    let folder = tempfile::tempdir().expect("a temporary directory can be made");
    let file = folder.path().join("snap").display().to_string();
    check(&node, "kv put a then", "Success! Data written to: a");
    let saved = run(&node, &format!("snapshot save {file}"));
    assert!(
        saved.code == 0
            && saved
                .stdout
                .starts_with("Saved and verified snapshot to index "),
        "{saved:?}"
    );
    let mode = std::fs::metadata(&file)
        .expect("the snapshot exists")
        .permissions()
        .mode();
    assert_eq!(mode & 0o777, 0o600, "it contains secrets");
    let shown = run(&node, &format!("snapshot inspect {file}")).stdout;
    assert!(
        shown.contains("Index") && shown.contains("1.22.0"),
        "{shown}"
    );
    check(&node, "kv put a later", "Success! Data written to: a");
    check(
        &node,
        &format!("snapshot restore {file}"),
        "Restored snapshot",
    );
    check(&node, "kv get a", "then");
    let mut bytes = std::fs::read(&file).expect("the file exists");
    let middle = bytes.len() / 2;
    // More than one byte: a single one may only change from which run of zeros the padding is
    // copied.
    bytes[middle..][..32]
        .iter_mut()
        .for_each(|byte| *byte ^= 0x55);
    std::fs::write(&file, bytes).expect("the file can be written");
    check_error(
        &node,
        &format!("snapshot restore {file}"),
        1,
        "Error verifying snapshot file",
    );
}

#[test]
fn debug_writes_an_archive_and_limits_the_interval() {
    let node = Node::dev();
    let folder = tempfile::tempdir().expect("a temporary directory can be made");
    let path = folder.path().join("bundle");
    let line = format!(
        "debug -duration=1s -interval=1s -capture=agent -capture=members -output={}",
        path.display()
    );
    let done = run(&node, &line);
    assert_eq!(
        done.stdout,
        format!("Saved debug archive: {}.tar.gz\n", path.display()),
        "{done:?}"
    );
    let bytes = std::fs::read(path.with_extension("tar.gz")).expect("it is there");
    assert_eq!(bytes[..2], [0x1f, 0x8b]);
    check_error(&node, "debug -duration=1h -interval=1ms", 2, "-interval");
}

#[test]
fn autopilot_settings_are_shown_and_changed_one_at_a_time() {
    let node = Node::dev();
    let lines = |line: &str| run(&node, line).stdout;
    let shown = lines("operator autopilot get-config");
    for expect in [
        "CleanupDeadServers = true",
        "LastContactThreshold = 200ms",
        "ServerStabilizationTime = 10s",
    ] {
        assert!(shown.contains(expect), "{expect} in {shown}");
    }
    check(
        &node,
        "operator autopilot set-config -min-quorum=3 -cleanup-dead-servers=false",
        "Configuration updated!",
    );
    let shown = lines("operator autopilot get-config");
    for expect in [
        "CleanupDeadServers = false",
        "MinQuorum = 3",
        "MaxTrailingLogs = 250",
    ] {
        assert!(shown.contains(expect), "{expect} in {shown}");
    }
    check_error(
        &node,
        "operator autopilot set-config -server-stabilization-time=-1s",
        1,
        "is negative",
    );
    let state = lines("operator autopilot state");
    for expect in [
        "Healthy = true",
        "FailureTolerance = 0",
        "Status = leader",
        "NodeType = voter",
    ] {
        assert!(state.contains(expect), "{expect} in {state}");
    }
}

/// Forwards connections from a Unix socket to the node.
fn forward_unix_socket(node: &Node, path: &std::path::Path) {
    let address = node.http.address;
    let listener = UnixListener::bind(path).expect("the socket can be created");
    std::thread::spawn(move || {
        for stream in listener.incoming() {
            let Ok(near) = stream else { return };
            let Ok(far) = TcpStream::connect(address) else {
                return;
            };
            let mut from = near.try_clone().expect("a socket");
            let mut to = far.try_clone().expect("a socket");
            std::thread::spawn(move || {
                copy(&mut from, &mut to).is_ok() && to.shutdown(Shutdown::Write).is_ok()
            });
            let mut from = far;
            let mut to = near;
            std::thread::spawn(move || {
                copy(&mut from, &mut to).is_ok() && to.shutdown(Shutdown::Write).is_ok()
            });
        }
    });
}

fn copy(from: &mut impl Read, to: &mut impl Write) -> std::io::Result<u64> {
    std::io::copy(from, to)
}

#[test]
fn http_addr_accepts_a_unix_socket() {
    let node = Node::dev();
    let folder = tempfile::tempdir().expect("a temporary directory can be made");
    let path = folder.path().join("http.sock");
    forward_unix_socket(&node, &path);
    let address = format!("-http-addr=unix://{}", path.display());
    check(
        &node,
        &format!("kv put {address} a hello"),
        "Success! Data written to: a",
    );
    check(&node, &format!("kv get {address} a"), "hello");
    check(&node, &format!("lock {address} jobs 'echo in'"), "in");
    check_error(
        &node,
        "kv get -http-addr=unix:///nowhere/sock a",
        6,
        "/nowhere/sock",
    );
}

#[test]
fn rtt_estimates_the_round_trip_time_from_coordinates() {
    let node = Node::dev();
    for (name, seconds) in [("a", 0.010), ("b", 0.030)] {
        let registration = serde_json::json!({"Node": name, "Address": "10.0.0.1"});
        let _ = node
            .http
            .put_json("/v1/catalog/register", &registration)
            .ok();
        let coordinate = serde_json::json!({
            "Vec": [0, 0, 0, seconds, 0, 0, 0, 0], "Error": 1, "Adjustment": 0, "Height": 1e-5,
        });
        let update = serde_json::json!({"Node": name, "Coord": coordinate});
        let _ = node.http.put_json("/v1/coordinate/update", &update).ok();
    }
    check(
        &node,
        "rtt a b",
        "Estimated a <-> b rtt: 20.020 ms (using LAN coordinates)",
    );
    check_error(&node, "rtt a", 3, "Could not find a coordinate for node");
    check(
        &node,
        "rtt -wan n1.dc1 n1.dc1",
        "Estimated n1.dc1 <-> n1.dc1 rtt: 0.020 ms (using WAN coordinates)",
    );
    let sorted = run(&node, "catalog nodes -near=b").stdout;
    assert!(sorted.find("\nb ") < sorted.find("\na "), "{sorted}");
    // A node alone has a coordinate after a while.
    wait::until_true("the coordinate of the node", LONG, || {
        run(&node, "rtt n1 n1").code == 0
    });
}
