//! Gives the same files to `validate` of both programs. Every difference must be listed with its
//! reason.

use std::path::Path;
use std::process::Command;

use callboard_tests::{binaries, tools};

/// One file a line, under headings that say which program accepts it.
const CASES: &str = include_str!("settings.txt");

#[test]
#[ignore = "needs Consul: cargo verify"]
fn both_accept_the_same_settings() {
    let folder = tempfile::tempdir().unwrap();
    std::fs::write(
        folder.path().join("base.hcl"),
        "data_dir = \"data\"\nbind_addr = \"127.0.0.1\"\n",
    )
    .unwrap();
    let consul = tools::CONSUL.program();
    let mut expected = None;
    let mut unlisted = Vec::new();
    for line in CASES.lines().filter(|line| !line.is_empty()) {
        if let Some(heading) = line.strip_prefix("# ") {
            expected = Some(match heading.split_once(": ") {
                None if heading == "both" => (true, true),
                None if heading == "neither" => (false, false),
                Some(("Consul", _reason)) => (true, false),
                Some(("Callboard", _reason)) => (false, true),
                _ => panic!("a difference needs a program and a reason: {heading}"),
            });
            continue;
        }
        let name = if line.starts_with('{') {
            "case.json"
        } else {
            "case.hcl"
        };
        std::fs::write(folder.path().join(name), line.replace("\\n", "\n")).unwrap();
        let validate = |program: &Path| {
            let output = Command::new(program)
                .current_dir(&folder)
                .args(["validate", "base.hcl", name])
                .output()
                .unwrap();
            (
                output.status.success(),
                String::from_utf8_lossy(&output.stderr).into_owned(),
            )
        };
        let theirs = validate(consul.as_ref());
        let ours = validate(&binaries::control());
        if Some((theirs.0, ours.0)) != expected {
            unlisted.push(format!(
                "{line}\n  Consul: {theirs:?}\n  Callboard: {ours:?}"
            ));
        }
    }
    assert!(unlisted.is_empty(), "{}", unlisted.join("\n"));
}
