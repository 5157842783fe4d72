//! An unfinished upgrade is among the problems.

use std::process::Command;

use callboard_tests::member::{Member, bootstrapped};
use callboard_tests::problems::find_everywhere;
use callboard_tests::process::succeed;
use callboard_tests::stored::LAST;

#[test]
#[ignore = "needs the last release: cargo verify long upgrade"]
fn long_the_last_release_has_its_listed_version() {
    let printed = succeed(Command::new(LAST.sidecar()).arg("--version"));
    assert_eq!(printed.split_whitespace().nth(1), Some(LAST.version));
}

#[test]
#[ignore = "needs the last release and Chromium: cargo verify long upgrade"]
fn long_servers_of_two_releases_are_reported() {
    let dir = tempfile::tempdir().unwrap();
    let released = Command::new(LAST.control());
    let new = bootstrapped("s1", dir.path());
    let old = Member::at("127.0.0.1", released, "s2", dir.path(), &["-server"], "{}");
    old.join(&new);
    find_everywhere(&[new.http], &["releases"]);
}
