//! An unfinished upgrade is among the problems, and the manual names the versions that it reports.

use std::process::Command;

use callboard_tests::member::{LONG, Member, bootstrapped};
use callboard_tests::problems::find_everywhere;
use callboard_tests::process::succeed;
use callboard_tests::{binaries, wait};

pub(super) fn the_manual_has_the_version_of_the_release(commit: &'static str) {
    let sidecar = binaries::release(commit).file("bin/callboard-sidecar");
    let printed = succeed(Command::new(sidecar).arg("--version"));
    let version = printed
        .split_whitespace()
        .nth(1)
        .expect("the version follows the name");

    let page = include_str!("../../../control/docs/earlier-versions.md");
    assert!(
        page.contains(&format!("| {version} | `{commit}` |")),
        "{printed}"
    );
}

#[test]
#[ignore = "needs the last release and Chromium: cargo verify long upgrade"]
fn long_servers_of_two_releases_are_reported() {
    let dir = tempfile::tempdir().unwrap();
    let released = Command::new(binaries::released(binaries::LAST_RELEASE));
    let new = bootstrapped("s1", dir.path());
    let old = Member::at("127.0.0.1", released, "s2", dir.path(), &["-server"], "{}");
    old.join(&new);
    find_everywhere(&[new.http], &["releases"]);
}

#[test]
#[ignore = "needs the released binaries: cargo verify long upgrade"]
fn long_two_builds_of_one_version_are_told_apart_by_what_they_read() {
    let dir = tempfile::tempdir().unwrap();
    let start = |commit: &str, name: &str, flags: &[&str]| {
        let program = Command::new(binaries::released(commit));
        Member::at("127.0.0.1", program, name, dir.path(), flags, "{}")
    };
    let newer = start("1ffcaaff", "s1", &["-server", "-bootstrap"]);
    let older = start("a75944dd", "s2", &["-server"]);
    let agent = Member::start("agent", dir.path(), &[]);
    older.join(&newer);
    agent.join(&newer);

    wait::until_true("the warning", LONG, || {
        let status = Command::new(binaries::control())
            .args(["status", "-http-addr", &agent.http.address.to_string()])
            .output();
        String::from_utf8_lossy(&status.unwrap().stdout).contains("s2 cannot read all")
    });
}
