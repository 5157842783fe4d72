//! The allowed dependencies: between packages by `cargo metadata`, and between the directories of a
//! package by the names in its sources.

use std::process::Command;

use callboard_tests::binaries::workspace;
use callboard_tests::sources::sources;
use serde_json::Value;

/// The packages of the workspace in layers. A package depends only on those of earlier layers,
/// except for its own tests.
const LAYERS: [&[&str]; 8] = [
    &["callboard-process", "callboard-proto"],
    &["callboard", "callboard-consensus", "callboard-registry"],
    &["callboard-common", "callboard-features"],
    &["callboard-cluster", "callboard-diagnosis"],
    // So the command line can depend neither on the node nor on anything above it.
    &["callboard-cli", "callboard-node"],
    &["callboard-migrate", "callboard-release"],
    &["callboard-api", "callboard-xds"],
    &["callboard-control"],
];

/// `(package, dependencies that it must not have)`.
const FORBIDDEN: [(&str, &[&str]); 8] = [
    ("callboard", &["callboard-process"]),
    (
        "callboard-proto",
        &["tokio", "hyper", "hickory-proto", "hickory-resolver"],
    ),
    (
        "callboard-registry",
        &["tokio", "hyper", "fastrand", "uuid"],
    ),
    (
        "callboard-common",
        &["callboard-consensus", "callboard-registry"],
    ),
    (
        "callboard-diagnosis",
        &["callboard-consensus", "callboard-registry"],
    ),
    (
        "callboard-cli",
        &["callboard-cluster", "callboard-consensus"],
    ),
    ("callboard-api", &["callboard-consensus"]),
    (
        "callboard-sidecar",
        &[
            "callboard-consensus",
            "callboard-registry",
            "callboard-common",
            "callboard-diagnosis",
            "callboard-cluster",
            "callboard-node",
            "callboard-control",
        ],
    ),
];

/// `(directory, allowed paths, words)`: no source file in the directory, except in the allowed
/// paths, contains one of the words.
const WORDS: [(&str, &[&str], &[&str]); 5] = [
    // The protocol rules and the registry use neither sockets nor a clock.
    (
        "proto/src/",
        &[],
        &[
            "std::net::Tcp",
            "std::net::Udp",
            "Instant::now",
            "SystemTime::now",
        ],
    ),
    (
        "control/registry/src/",
        &[],
        &["Instant::now", "SystemTime::now"],
    ),
    // Tokens are found by the hash of their secret, which is computed in one place: secrets are
    // never compared as text.
    (
        "control/",
        &["control/cluster/src/tokens/secret.rs"],
        &["SecretHash("],
    ),
    (
        "control/",
        &[
            "control/cluster/src/acl/resolver.rs",
            "control/api/src/handlers/acl/token.rs",
            "control/registry/",
        ],
        &["acl_token_of("],
    ),
    // Balancing is independent of how snapshots arrive.
    (
        "sdk/src/balance/",
        &[],
        &[
            "crate::http",
            "crate::watch",
            "crate::registration",
            "tokio",
            "hyper",
            "Instant::now",
        ],
    ),
];

#[test]
fn packages_have_only_allowed_dependencies() {
    let metadata = metadata();
    let layer = |name: &str| LAYERS.iter().position(|layer| layer.contains(&name));
    let mut found = Vec::new();
    for package in metadata["packages"]
        .as_array()
        .expect("the metadata contains packages")
    {
        let name = package["name"].as_str().expect("a package has a name");
        let dependencies = package["dependencies"]
            .as_array()
            .expect("a package has dependencies");
        let dependencies = dependencies
            .iter()
            .filter(|dependency| dependency["kind"] != "dev");
        for used in dependencies.filter_map(|dependency| dependency["name"].as_str()) {
            let is_upwards = layer(name)
                .zip(layer(used))
                .is_some_and(|(own, other)| other >= own);
            let is_forbidden = FORBIDDEN
                .iter()
                .any(|(package, names)| *package == name && names.contains(&used));
            let is_raft = ["openraft", "redb"].contains(&used) && name != "callboard-consensus";
            if is_upwards || is_forbidden || is_raft {
                found.push(format!("{name} must not depend on {used}"));
            }
        }
    }
    assert!(found.is_empty(), "{found:#?}");
}

#[test]
fn sources_use_only_allowed_modules() {
    let sources = sources("rs");
    let mut found = Vec::new();
    for (folder, allowed, words) in WORDS {
        for (path, text) in &sources {
            let excused = allowed.iter().any(|prefix| path.starts_with(prefix)) || is_test(path);
            if !path.starts_with(folder) || excused {
                continue;
            }
            for (number, line) in code_lines(text) {
                for word in words.iter().filter(|word| names(line, word)) {
                    found.push(format!("{path}:{number} names {word}"));
                }
            }
        }
    }
    assert!(found.is_empty(), "{found:#?}");
}

/// Whether a line contains a word, and not only as a part of a longer name.
fn names(line: &str, word: &str) -> bool {
    let continues = |rest: &str| word.ends_with(is_letter) && rest.starts_with(is_letter);
    line.match_indices(word)
        .any(|(at, _)| !continues(&line[at + word.len()..]))
}

fn is_letter(letter: char) -> bool {
    letter.is_alphanumeric() || letter == '_'
}

fn is_test(path: &str) -> bool {
    path.contains("/tests/")
        || path.ends_with("/tests.rs")
        || path.ends_with("_tests.rs")
        || path.contains("/benches/")
}

/// The lines of code with their numbers, without comments and unit tests, which are at the end of a
/// file.
fn code_lines(text: &str) -> impl Iterator<Item = (usize, &str)> {
    text.lines()
        .enumerate()
        .take_while(|(_, line)| !line.trim_start().starts_with("#[cfg(test)]"))
        .map(|(number, line)| (number + 1, line))
        .filter(|(_, line)| !line.trim_start().starts_with("//"))
}

/// The metadata of the packages of the workspace.
fn metadata() -> Value {
    let cargo = std::env::var_os("CARGO").unwrap_or_else(|| "cargo".into());
    let output = Command::new(cargo)
        .current_dir(workspace())
        .args(["metadata", "--format-version", "1", "--no-deps"])
        .output()
        .expect("starting cargo succeeds");
    assert!(
        output.status.success(),
        "{}",
        String::from_utf8_lossy(&output.stderr)
    );
    serde_json::from_slice(&output.stdout).expect("metadata is JSON")
}
