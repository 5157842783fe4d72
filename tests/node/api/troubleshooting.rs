//! The page about troubleshooting quotes messages as the programs write them.

use std::path::Path;

use callboard_tests::binaries::workspace;

/// All sources below a directory, with texts that go on in the next line joined.
fn sources(folder: &Path, into: &mut String) {
    for entry in std::fs::read_dir(folder).expect("the directory exists") {
        let path = entry.expect("reading the directory succeeds").path();
        if path.is_dir() {
            sources(&path, into);
        } else if path.extension().is_some_and(|extension| extension == "rs") {
            let text = std::fs::read_to_string(&path).expect("reading a source succeeds");
            into.extend(text.split("\\\n").map(str::trim_start));
        }
    }
}

#[test]
fn quoted_messages_exist() {
    let page = std::fs::read_to_string(workspace().join("control/docs/troubleshoot.md"))
        .expect("the page exists");
    let (_, section) = page
        .split_once("\n## Messages")
        .expect("the page lists messages");
    let messages: Vec<&str> = section
        .lines()
        .filter_map(|line| line.strip_prefix("| `")?.split('`').next())
        .collect();
    assert!(messages.len() > 10, "{messages:?}");
    let mut all = String::new();
    for package in [
        "control",
        "control/api",
        "control/cli",
        "control/cluster",
        "control/node",
        "control/registry",
        "control/xds",
        "proto",
        "sdk",
        "sidecar",
    ] {
        sources(&workspace().join(package).join("src"), &mut all);
    }
    for message in messages {
        assert!(all.contains(message), "no program writes {message:?}");
    }
}
