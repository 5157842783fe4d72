//! Full disks and unusable data directories: a clear error, a non-zero exit code, and never an
//! acknowledgement of a write that is not stored.
//!
//! The full disk is a small tmpfs if this process may mount one (root), and a limit on the file
//! size otherwise. File modes cannot make a directory unwritable for root, so the test puts a file
//! in its place.

use std::path::Path;
use std::process::Command;
use std::time::Duration;

use callboard_tests::http::Connection;
use callboard_tests::member::LONG;
use callboard_tests::node::Node;
use callboard_tests::process::Process;
use callboard_tests::{needs, wait};

/// The length of a value that is rewritten.
const VALUE_LEN: usize = 500_000;

/// A directory of limited size: a tmpfs, unmounted when dropped.
struct SmallDisk {
    folder: tempfile::TempDir,
}

impl SmallDisk {
    fn mount(size: &str) -> Self {
        needs::root();
        let folder = tempfile::tempdir().expect("creating a temporary directory succeeds");
        let option = format!("size={size}");
        let mut mount = Command::new("mount");
        mount
            .args(["-t", "tmpfs", "-o", &option, "tmpfs"])
            .arg(folder.path());
        if !mount.output().is_ok_and(|output| output.status.success()) {
            needs::missing("the permission to mount a tmpfs");
        }
        Self { folder }
    }

    fn path(&self) -> &Path {
        self.folder.path()
    }

    fn remount(&self, options: &str) {
        let mut mount = Command::new("mount");
        mount
            .arg("-o")
            .arg(format!("remount,{options}"))
            .arg(self.path());
        assert!(
            mount.output().is_ok_and(|output| output.status.success()),
            "remounting the tmpfs with {options} succeeds"
        );
    }
}

impl Drop for SmallDisk {
    fn drop(&mut self) {
        // A lazy unmount, because the node may still have open files while it exits.
        let _ = Command::new("umount").arg("-l").arg(self.path()).output();
    }
}

/// Writes values until the disk is full. All acknowledged ones must be readable when the disk has
/// room again.
#[test]
#[ignore = "needs root to mount a disk: cargo verify"]
fn a_full_disk_stops_the_node_without_losing_a_write() {
    let small = SmallDisk::mount("24m");
    let mut node = Node::durable(small.path());
    let acknowledged = fill(&mut node);
    assert!(acknowledged > 0, "the first writes succeed");
    let status = node.process.wait(Duration::from_secs(20));
    let log = node.process.stderr();
    assert!(
        !status.success(),
        "a node with a full disk exits with an error, not with {status}: {log}"
    );
    assert!(
        log.contains("No space left") || log.contains("os error 28"),
        "the log contains the reason: {log}"
    );

    small.remount("size=512m");
    let node = node.killed_and_started();
    for number in 0..acknowledged {
        let value = node
            .http
            .get(&format!("/v1/kv/fill/{number}?raw"))
            .ok()
            .body;
        assert!(
            value == content(number),
            "value {number} was acknowledged and must be readable"
        );
    }
}

#[test]
fn a_rewritten_key_does_not_grow_the_log_without_bound() {
    let folder = tempfile::tempdir().expect("creating a temporary directory succeeds");
    let node = Node::durable(folder.path());
    assert_eq!(rewrite(&node, 90), 90);
    wait::until_true("the beginning of 45 MB of log to be deleted", LONG, || {
        !folder.path().join("log-0000000001.wal").exists()
    });
}

#[test]
#[ignore = "needs root to mount a disk: cargo verify"]
fn a_server_whose_log_filled_the_disk_starts_and_compacts_it() {
    // Full before the first checkpoint, as with releases that count only entries; and full after
    // it.
    for size in ["12m", "24m"] {
        let small = SmallDisk::mount(size);
        let mut node = Node::durable(small.path());
        let acknowledged = rewrite(&node, 100);
        assert!(!node.process.wait(LONG).success());
        let node = node.killed_and_started();
        let stored = node.http.get("/v1/kv/rewritten?raw").ok().body;
        assert!(
            stored == vec![acknowledged; VALUE_LEN],
            "{size}: the last acknowledged value is readable"
        );
        assert!(
            used(small.path()) < 9 << 20,
            "{size}: {}",
            node.process.stderr()
        );
        assert_eq!(rewrite(&node, 5), 5);
        let node = node.killed_and_started();
        assert!(node.http.get("/v1/kv/rewritten?raw").ok().body == vec![5; VALUE_LEN]);
    }
}

/// Overwrites one key up to `times` times with the number of the write. Returns how many writes
/// were acknowledged.
fn rewrite(node: &Node, times: u8) -> u8 {
    let put = |number| {
        node.http
            .request("PUT", "/v1/kv/rewritten", &vec![number; VALUE_LEN])
    };
    (1..=times)
        .take_while(|number| put(*number).is_ok_and(|reply| reply.status == 200))
        .last()
        .unwrap_or(0)
}

/// The total length of the files in a directory, none of which may be a link to another place.
fn used(folder: &Path) -> u64 {
    let files = std::fs::read_dir(folder)
        .expect("the directory exists")
        .filter_map(|file| file.ok()?.metadata().ok());
    files
        .inspect(|file| assert!(!file.is_symlink()))
        .map(|file| file.len())
        .sum()
}

/// A full disk by a limit on the file size, which works without root.
#[test]
fn a_file_size_limit_stops_the_node_without_losing_a_write() {
    let folder = tempfile::tempdir().expect("creating a temporary directory succeeds");
    let mut shell = Command::new("sh");
    // A POSIX shell counts blocks of 512 bytes: 4 MiB. The signal of the limit is ignored, so that
    // the write fails instead.
    shell.args(["-c", "trap '' XFSZ; ulimit -f 8192; exec \"$@\"", "sh"]);
    let command = Node::command(Some(folder.path()), &[]);
    shell.arg(command.get_program()).args(command.get_args());
    let mut node = Node::from_command(&mut shell, Some(folder.path()));
    let acknowledged = fill(&mut node);
    assert!(acknowledged > 0, "the first writes succeed");
    let status = node.process.wait(Duration::from_secs(20));
    let log = node.process.stderr();
    assert!(
        !status.success(),
        "the node exits with an error, not with {status}: {log}"
    );
    assert!(
        log.contains("too large") || log.contains("os error 27"),
        "the log contains the reason: {log}"
    );

    let node = Node::durable(folder.path());
    for number in 0..acknowledged {
        let value = node
            .http
            .get(&format!("/v1/kv/fill/{number}?raw"))
            .ok()
            .body;
        assert!(
            value == content(number),
            "value {number} was acknowledged and must be readable"
        );
    }
}

#[test]
fn a_data_folder_that_is_a_file_is_refused() {
    let folder = tempfile::tempdir().expect("creating a temporary directory succeeds");
    let file = folder.path().join("data");
    std::fs::write(&file, b"not a folder").expect("writing the file succeeds");
    refused(&file);
    refused(&file.join("below"));
    assert_eq!(
        std::fs::read(&file).expect("the file still exists"),
        b"not a folder"
    );
}

#[test]
#[ignore = "needs root to mount a disk: cargo verify"]
fn a_read_only_data_folder_is_refused() {
    let small = SmallDisk::mount("8m");
    small.remount("ro");
    refused(small.path());
}

#[test]
fn a_data_folder_in_use_is_refused() {
    let folder = tempfile::tempdir().expect("creating a temporary directory succeeds");
    let first = Node::durable(folder.path());
    let _ = first.http.put("/v1/kv/a", "1").ok();
    refused(folder.path());
    assert_eq!(
        first.http.get("/v1/kv/a?raw").ok().text(),
        "1",
        "the first process continues"
    );
}

/// Starts a node that must exit with an error that names the directory, without printing that it
/// serves.
fn refused(data_dir: &Path) {
    let mut process = Process::start(&mut Node::command(Some(data_dir), &[]));
    let status = process.wait(Duration::from_secs(20));
    let log = process.stderr();
    assert!(
        !status.success(),
        "{status} with {} as data folder: {log}",
        data_dir.display()
    );
    assert!(
        log.contains(&*data_dir.to_string_lossy()),
        "the error contains {}: {log}",
        data_dir.display()
    );
    assert!(
        process.stdout().trim().is_empty(),
        "the node must not report that it serves: {}",
        process.stdout()
    );
}

/// Writes values until one is not acknowledged, and returns the number of acknowledged ones.
fn fill(node: &mut Node) -> u64 {
    const MOST: u64 = 4000;
    let mut connection =
        Connection::open(node.http.address).expect("connecting to the node succeeds");
    for number in 0..MOST {
        match connection.request("PUT", &format!("/v1/kv/fill/{number}"), &content(number)) {
            Ok(reply) if reply.status == 200 => assert_eq!(reply.text().trim(), "true"),
            Ok(reply) => {
                assert!(
                    reply.status >= 500,
                    "a write that cannot be stored is a server error: {}",
                    reply.text()
                );
                return number;
            }
            Err(_) => return number,
        }
    }
    panic!("the disk holds {MOST} values of 64 KiB, which exceeds its size");
}

/// A value of 64 KiB that identifies its number and does not compress.
fn content(number: u64) -> Vec<u8> {
    let mut dice = fastrand::Rng::with_seed(number);
    (0..65_536).map(|_| dice.u8(..)).collect()
}
