//! Scheduled snapshots, and what `doctor` says of them.
#![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};

use callboard_tests::member::{LONG, Member, wait_for_leader};
use callboard_tests::wait;
use serde_json::json;

use crate::datacenters::{check, until_printed};
use crate::run::{command_at, finish};

fn start(name: &str, directory: &Path, interval: &str) -> Member {
    let settings = json!({
        "snapshots": {"directory": directory.join("saved"), "interval": interval, "retain": 2},
    });
    let server = Member::configured(
        name,
        directory,
        &["-server", "-bootstrap"],
        &settings.to_string(),
    );
    wait_for_leader(&server);
    server
}

/// Waits for a snapshot that is not among `known`.
fn next(server: &Member, known: &[PathBuf]) -> PathBuf {
    wait::until("a new snapshot", LONG, || {
        let file = PathBuf::from(server.get("/v1/operator/snapshots")?["File"].as_str()?);
        (!known.contains(&file)).then_some(file)
    })
}

#[test]
fn retention_spares_the_snapshots_of_a_lost_cluster_which_restore_it() {
    let directory = tempfile::tempdir().unwrap();
    let lost = start("lost", directory.path(), "1s");
    for value in &["1", "2"] {
        drop(lost.put("/v1/kv/a", value.as_bytes()));
    }
    let mut files = Vec::new();
    (0..3).for_each(|_| files.push(next(&lost, &files)));
    drop(lost);
    let saved = std::fs::read_dir(directory.path().join("saved"))
        .unwrap()
        .map(|entry| entry.unwrap().path());
    let last = saved
        .filter(|file| file.extension().unwrap() == "snap")
        .max()
        .unwrap();
    assert_eq!(last.metadata().unwrap().mode() & 0o777, 0o600);

    let new = start("new", directory.path(), "1s");
    let first = next(&new, &[]);
    wait::until_true("the oldest snapshot to be deleted", LONG, || {
        !first.exists()
    });
    check(
        &new,
        &format!("snapshot restore {}", last.display()),
        0,
        "Restored",
    );
    check(&new, "kv diff a", 8, "-1 +2");
}

#[test]
fn doctor_warns_of_an_old_snapshot_at_any_node() {
    let directory = tempfile::tempdir().unwrap();
    let mut server = start("s1", directory.path(), "1h");
    let file = next(&server, &[]);
    server.restart();
    let others = [("agent", &[][..]), ("s2", &["-server"])]
        .map(|(name, flags)| Member::start(name, directory.path(), flags));
    for other in &others {
        other.join(&server);
    }
    for other in &others {
        until_printed(other, "doctor", &["the last snapshot on s1 is"]);
    }
    assert_eq!(
        next(&server, &[]),
        file,
        "a restart saves no further snapshot"
    );
    std::fs::File::open(&file)
        .unwrap()
        .set_modified(SystemTime::now() - Duration::from_secs(3 * 3600))
        .unwrap();
    for other in &others {
        until_printed(
            other,
            "doctor",
            &["warn snapshots: the last snapshot on s1 is 3h"],
        );
    }
}

#[test]
fn a_directory_that_cannot_be_written_is_reported_and_tried_again() {
    let directory = tempfile::tempdir().unwrap();
    std::fs::write(directory.path().join("saved"), "").unwrap();
    let server = start("s1", directory.path(), "1s");
    until_printed(
        &server,
        "doctor",
        &["s1 has no snapshot; saving one failed", "Not a directory"],
    );
    std::fs::remove_file(directory.path().join("saved")).unwrap();
    next(&server, &[]);
}

#[test]
fn the_newest_snapshot_of_a_directory_is_listed_last_and_written_out_if_it_is_whole() {
    let directory = tempfile::tempdir().unwrap();
    let command = |line: &str| {
        let mut command = command_at("unix:///nonexistent", line);
        command.current_dir(&directory);
        command
    };
    let missing = finish(&mut command("snapshot cat saved"));
    assert!(
        missing.stderr.contains("only while it leads"),
        "{missing:?}"
    );

    let newest = next(&start("s1", directory.path(), "1h"), &[]);
    let damaged = std::fs::File::create(directory.path().join("saved/z.snap")).unwrap();
    damaged.set_modified(SystemTime::UNIX_EPOCH).unwrap();
    let listed = finish(&mut command("snapshot list saved")).stdout;
    let lines: Vec<_> = listed.lines().collect();
    assert!(
        lines.len() == 3 && lines[1].contains("1970-01-01T00:00:00Z"),
        "{listed}"
    );

    let written = command("snapshot cat saved").output().unwrap().stdout;
    assert_eq!(written, std::fs::read(newest).unwrap());
    let refused = finish(&mut command("snapshot cat saved/z.snap"));
    assert_eq!((refused.code, refused.stdout.as_str()), (1, ""));
}
