//! The form of every source file: an opening comment, and nothing that is valid on one machine
//! only.

use callboard_tests::sources::{files, sources};

/// The directories of the packages that make up the product.
pub(crate) const PACKAGES: [&str; 16] = [
    "proto",
    "sdk",
    "sidecar",
    "control",
    "control/api",
    "control/cli",
    "control/cluster",
    "control/common",
    "control/consensus",
    "control/diagnosis",
    "control/node",
    "control/process",
    "control/registry",
    "control/migrate",
    "control/release",
    "control/xds",
];

/// Words that refer to one machine or to the organisation of the work; split, so that this file
/// passes its own test.
const FOREIGN: [&str; 14] = [
    concat!("/wo", "rk/"),
    concat!("/ro", "ot/"),
    concat!("/ho", "me/"),
    concat!("/tmp/", "brief"),
    concat!("../", "shared/"),
    concat!("Must", " show"),
    concat!("issues", " show"),
    concat!("issue", " #"),
    concat!("index.", "crates.io"),
    concat!("files.", "pythonhosted.org"),
    concat!("registry.", "npmjs.org"),
    concat!("proxy.", "golang.org"),
    concat!("arti", "factory"),
    concat!("co-authored", "-by"),
];

#[test]
fn every_source_file_has_an_opening_comment() {
    let silent: Vec<String> = sources("rs")
        .into_iter()
        // Fuzz targets begin with an attribute of the fuzzer's macro.
        .filter(|(path, _)| !path.starts_with("tests/fuzz"))
        .filter(|(_, text)| !text.trim_start().starts_with("//!"))
        .map(|(path, _)| path)
        .collect();
    assert!(
        silent.is_empty(),
        "these files do not begin with a `//!` comment: {silent:#?}"
    );
}

#[test]
fn no_file_refers_to_one_machine() {
    let mut found = Vec::new();
    for (path, text) in sources("") {
        for (number, line) in text.lines().enumerate() {
            let lower = line.to_lowercase();
            for word in FOREIGN
                .iter()
                .filter(|word| lower.contains(&word.to_lowercase()))
            {
                found.push(format!("{path}:{}: {word}", number + 1));
            }
        }
    }
    assert!(found.is_empty(), "{found:#?}");
}

#[test]
fn the_top_level_is_fixed() {
    const KNOWN: [&str; 16] = [
        "CHANGELOG.md",
        "CONTRIBUTING.md",
        "Cargo.toml",
        "Cargo.lock",
        "LICENSE-APACHE",
        "LICENSE-MIT",
        "README.md",
        "clippy.toml",
        "control",
        "deny.toml",
        "examples",
        "proto",
        "rustfmt.toml",
        "sdk",
        "sidecar",
        "tests",
    ];
    let strange: Vec<String> = files("")
        .into_iter()
        .filter_map(|path| path.split('/').next().map(str::to_owned))
        .filter(|top| !top.starts_with('.') && !KNOWN.contains(&top.as_str()))
        .collect();
    assert!(
        strange.is_empty(),
        "the list of files at the top level is fixed; these are not in it: {strange:#?}"
    );
}

/// `cargo verify` runs only its own ignored tests, and those of libraries and test binaries.
#[test]
fn no_other_program_has_an_ignored_test() {
    let programs = [
        "examples/",
        "sidecar/src/bin/",
        "control/src/main.rs",
        "control/packaging/src/",
        "control/simulator/src/",
    ];
    let never_run: Vec<String> = sources("rs")
        .into_iter()
        .filter(|(path, _)| programs.iter().any(|start| path.starts_with(start)))
        .filter(|(_, text)| text.contains("#[ignore"))
        .map(|(path, _)| path)
        .collect();
    assert!(never_run.is_empty(), "{never_run:#?}");
}
