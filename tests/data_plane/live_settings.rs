//! Follows the page `sdk/docs/settings.md` with processes of its example, and a control node with
//! access control.

use std::path::Path;
use std::process::Command;
use std::time::Duration;

use callboard_tests::node::{MANAGEMENT, Node};
use callboard_tests::process::{Process, succeed};
use callboard_tests::{binaries, wait};
use serde_json::json;

const PAGE: &str = include_str!("../../sdk/docs/settings.md");
const LIMIT: Duration = Duration::from_secs(60);

/// Returns the contents of the page's blocks in a language.
fn blocks(language: &str) -> impl Iterator<Item = &'static str> {
    let fenced = PAGE.split("```").skip(1).step_by(2);
    fenced.filter_map(move |block| block.strip_prefix(language)?.strip_prefix('\n'))
}

fn with_node<'c>(command: &'c mut Command, node: &Node, token: &str) -> &'c mut Command {
    command
        .env("CALLBOARD_HTTP_ADDR", node.http.address.to_string())
        .env("CALLBOARD_HTTP_TOKEN", token)
}

/// Runs a `callboard` command of the page.
fn run(node: &Node, block: &str) {
    let arguments = block.strip_prefix("callboard").expect("a command");
    let mut command = Command::new("bash");
    command
        .args(["-c", &format!("\"$0\"{arguments}")])
        .arg(binaries::control());
    succeed(with_node(&mut command, node, MANAGEMENT));
}

fn start(node: &Node, token: &str, cache: &Path) -> Process {
    let mut command = Command::new(binaries::example("live_settings"));
    command.env("CALLBOARD_APP_CACHE_DIR", cache);
    Process::start(with_node(&mut command, node, token))
}

/// Waits until a process has printed or logged each line. `…` stands for any text.
fn until_shown(process: &Process, lines: &str) {
    for line in lines.lines() {
        let shown = wait::within(LIMIT, || {
            let output = process.stdout() + &process.stderr();
            let is_match = |found: &str| line.split('…').all(|part| found.contains(part));
            output.lines().any(is_match).then_some(())
        });
        let output = process.stdout() + &process.stderr();
        assert!(shown.is_some(), "{line}\n{output}");
    }
}

/// Returns whether a cache file has the value, which it keeps in base64.
fn is_cached(cache: &Path, value: &str) -> bool {
    use base64::Engine as _;

    let encoded = base64::engine::general_purpose::STANDARD.encode(value);
    let files = cache.read_dir().into_iter().flatten().flatten();
    files
        .filter(|file| file.path().extension() == Some("last".as_ref()))
        .filter_map(|file| std::fs::read(file.path()).ok())
        .any(|bytes| String::from_utf8_lossy(&bytes).contains(&encoded))
}

#[test]
fn settings_reach_every_process_and_survive_a_restart_during_an_outage() {
    let [write, _start, change, write_invalid] = blocks("sh").collect::<Vec<_>>()[..] else {
        panic!("the page has other commands");
    };
    let [started, changed, invalid, outage, restarted] = blocks("text").collect::<Vec<_>>()[..]
    else {
        panic!("the page has other output");
    };
    let directory = tempfile::tempdir().expect("creating a temporary directory succeeds");
    let cache = directory.path().join("cache");
    let mut node = Node::guarded(directory.path(), json!({"default_policy": "deny"}));

    run(&node, write);
    let mut first = start(&node, MANAGEMENT, &cache);
    let second = start(&node, MANAGEMENT, &cache);
    until_shown(&first, started);
    until_shown(&second, started);

    for (command, shown) in [(change, changed), (write_invalid, invalid)] {
        run(&node, command);
        until_shown(&first, shown);
        until_shown(&second, shown);
    }

    // A process without the right to read the key says so.
    let refused = start(&node, "", &directory.path().join("other"));
    until_shown(&refused, "…there is no value yet…403 Forbidden");
    drop(refused);

    // One more process starts with the last good value, although the key has a bad one.
    wait::until_true("the value to be cached", LIMIT, || {
        is_cached(&cache, r#"{"requests_max": 200}"#)
    });
    let third = start(&node, MANAGEMENT, &cache);
    until_shown(&third, "started with 200 requests");

    node.process.kill();
    until_shown(&first, outage);
    until_shown(&second, outage);
    first.kill();
    let first = start(&node, MANAGEMENT, &cache);
    until_shown(&first, restarted);

    let node = node.killed_and_started_in_place();
    run(&node, write);
    for process in [&first, &second, &third] {
        until_shown(process, "changed to 100 requests");
    }
}
