//! Watches in the agent's configuration: programs, HTTP requests, tokens and reloads.

use std::fs;
use std::io::{BufRead as _, BufReader, Write as _};
use std::net::TcpListener;
use std::path::Path;
use std::time::Duration;

use callboard_tests::binaries::workspace;
use callboard_tests::node::{MANAGEMENT, Node};
use callboard_tests::wait::{until, until_true};
use rustix::process::Signal;
use serde_json::{Value, json};

use crate::run::{command_at, finish, run};

const LIMIT: Duration = Duration::from_secs(30);

/// A watch of the key `a` that appends its input to a file.
fn appending(file: &Path) -> Value {
    json!({"type": "key", "key": "a", "args": ["sh", "-c", "cat >> \"$0\"", file]})
}

fn configure(folder: &Path, config: &Value) {
    fs::write(folder.join("agent.json"), config.to_string()).expect("the file can be written");
}

fn start(folder: &Path, config: &Value) -> Node {
    configure(folder, config);
    Node::dev_with(&[
        "-config-file",
        &folder.join("agent.json").display().to_string(),
    ])
}

/// Waits until a handler has run so often, and returns a part of each input.
fn inputs(file: &Path, count: usize, pointer: &str) -> Value {
    let text = until("the handler has run", LIMIT, || {
        fs::read_to_string(file)
            .ok()
            .filter(|text| text.lines().count() >= count && text.ends_with('\n'))
    });
    let input = |line| serde_json::from_str::<Value>(line).expect("the input is JSON");
    text.lines()
        .map(|line| input(line).pointer(pointer).cloned())
        .collect()
}

fn until_logged(node: &Node, text: &str) {
    until_true(text, LIMIT, || node.process.stderr().contains(text));
}

#[test]
fn a_reload_starts_and_stops_watches_and_leaves_the_others_alone() {
    let folder = tempfile::tempdir().expect("a temporary directory can be made");
    let [kept, removed, added] = ["kept", "removed", "added"].map(|name| folder.path().join(name));
    let node = start(
        folder.path(),
        &json!({"watches": [appending(&kept), appending(&removed)]}),
    );
    assert_eq!(
        [inputs(&kept, 1, ""), inputs(&removed, 1, "")],
        [json!([null]), json!([null])]
    );

    configure(
        folder.path(),
        &json!({"watches": [appending(&added), appending(&kept), {"type": "key"}]}),
    );
    assert_eq!(run(&node, "reload").code, 0);
    until_logged(&node, "watches[2] does not run");
    assert_eq!(inputs(&added, 1, ""), json!([null]));
    node.until_waiters(2);
    assert_eq!(run(&node, "kv put a one").code, 0);
    assert_eq!(inputs(&kept, 2, "/Value"), json!([null, "b25l"]));
    assert_eq!(inputs(&added, 2, "/Value"), json!([null, "b25l"]));
    assert_eq!(inputs(&removed, 1, ""), json!([null]));
}

#[test]
fn a_failing_handler_is_logged_and_receives_each_event_once() {
    let folder = tempfile::tempdir().expect("a temporary directory can be made");
    let file = folder.path().join("events");
    let handler = format!("cat >> '{}'; echo broken >&2; exit 3", file.display());
    let node = start(
        folder.path(),
        &json!({"watches": [{"type": "event", "handler": handler}]}),
    );
    until_logged(&node, "exit status: 3; output: \"broken\"");
    assert_eq!(run(&node, "event -name one").code, 0);
    assert_eq!(inputs(&file, 2, "/0/Name"), json!([null, "one"]));
    assert_eq!(run(&node, "event -name two").code, 0);
    assert_eq!(inputs(&file, 3, "/0/Name"), json!([null, "one", "two"]));
}

#[test]
fn a_watch_reads_with_its_own_token() {
    let folder = tempfile::tempdir().expect("a temporary directory can be made");
    let [permitted, denied] = ["permitted", "denied"].map(|name| folder.path().join(name));
    let mut with_token = appending(&permitted);
    with_token["token"] = MANAGEMENT.into();
    let acl = json!({
        "enabled": true,
        "default_policy": "deny",
        "tokens": {"initial_management": MANAGEMENT},
    });
    let node = start(
        folder.path(),
        &json!({"acl": acl, "watches": [with_token, appending(&denied)]}),
    );
    assert_eq!(inputs(&permitted, 1, ""), json!([null]));
    until_logged(&node, "lacks permission 'key:read'");
    assert!(!denied.exists());
    assert!(!node.process.stderr().contains(MANAGEMENT));
}

#[test]
fn an_http_handler_receives_the_change_and_its_url_stays_out_of_the_log() {
    let folder = tempfile::tempdir().expect("a temporary directory can be made");
    let listener = TcpListener::bind("127.0.0.1:0").expect("a port is free");
    listener
        .set_nonblocking(true)
        .expect("the socket takes the option");
    let url = format!(
        "http://{}/hook-secret",
        listener.local_addr().expect("the socket has an address")
    );
    let handler = json!({"path": url, "header": {"x-team": ["shop"]}, "timeout": "1m"});
    let watch =
        json!({"type": "key", "key": "a", "handler_type": "http", "http_handler_config": handler});
    let node = start(folder.path(), &json!({"watches": [watch]}));

    let (mut stream, _) = until("the handler connects", LIMIT, || listener.accept().ok());
    stream
        .set_nonblocking(false)
        .and_then(|()| stream.set_read_timeout(Some(LIMIT)))
        .expect("the socket takes options");
    let mut lines = BufReader::new(&stream)
        .lines()
        .map(|line| line.expect("the request arrives"));
    let head: Vec<String> = lines.by_ref().take_while(|line| !line.is_empty()).collect();
    for start in [
        "POST /hook-secret ",
        "x-team: shop",
        "content-type: application/json",
        "x-consul-index: ",
    ] {
        assert!(
            head.iter().any(|line| line.starts_with(start)),
            "{start} in {head:?}"
        );
    }
    assert_eq!(lines.next().as_deref(), Some("null"));
    stream
        .write_all(b"HTTP/1.1 503 Busy\r\ncontent-length: 0\r\n\r\n")
        .expect("the response is sent");
    until_logged(&node, "503 Busy");
    assert!(!node.process.stderr().contains("hook-secret"));
}

#[test]
fn a_running_handler_ends_with_the_agent() {
    let folder = tempfile::tempdir().expect("a temporary directory can be made");
    let file = folder.path().join("steps");
    let script = "trap 'echo 2 >> \"$0\"; exit' TERM; echo 1 >> \"$0\"; while :; do sleep 1; done";
    let mut node = start(
        folder.path(),
        &json!({"watches": [{"type": "nodes", "args": ["sh", "-c", script, file]}]}),
    );
    assert_eq!(inputs(&file, 1, ""), json!([1]));
    node.process.signal(Signal::TERM);
    assert!(node.process.wait(LIMIT).success());
    assert_eq!(inputs(&file, 2, ""), json!([1, 2]));
}

#[test]
fn the_example_of_the_manual_is_valid() {
    let page =
        fs::read_to_string(workspace().join("control/docs/discovery.md")).expect("the page exists");
    let example = page
        .split("```")
        .find_map(|block| block.strip_prefix("hcl"))
        .expect("the page has an example");
    let folder = tempfile::tempdir().expect("a temporary directory can be made");
    let config = format!("data_dir = \"data\"\nbind_addr = \"127.0.0.1\"\n{example}");
    fs::write(folder.path().join("agent.hcl"), config).expect("the file can be written");
    let output = finish(command_at("", "validate agent.hcl").current_dir(folder.path()));
    assert!(
        output.code == 0 && !format!("{output:?}").contains("does not run"),
        "{output:?}"
    );
}
