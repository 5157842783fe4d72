//! What others must not get: files and settings with secrets, requests that web pages send to a
//! node on their own host, and programs that only another node allows.

use std::fs::{Permissions, metadata, set_permissions};
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;
use std::process::Command;

use callboard_tests::http::Connection;
use callboard_tests::member::{LONG, Member, text, wait_for_leader};
use callboard_tests::node::Node;
use callboard_tests::{binaries, wait};
use serde_json::json;

fn mode(path: &Path) -> u32 {
    metadata(path)
        .expect("the path exists")
        .permissions()
        .mode()
        & 0o777
}

#[test]
fn an_existing_data_folder_loses_the_permissions_of_others() {
    let folder = tempfile::tempdir().expect("creating a temporary directory succeeds");
    let node = Node::durable(folder.path());
    let log = folder.path().join("log-0000000001.wal");
    assert_eq!((mode(folder.path()), mode(&log)), (0o700, 0o600));
    set_permissions(&log, Permissions::from_mode(0o644)).expect("it is ours");
    set_permissions(folder.path(), Permissions::from_mode(0o755)).expect("it is ours");
    let _node = node.killed_and_started();
    assert_eq!((mode(folder.path()), mode(&log)), (0o700, 0o600));
}

#[test]
fn secrets_of_join_settings_are_neither_logged_nor_shown() {
    let join = r#"retry_join = ["127.0.0.1:1", "provider=azure tenant_id=t1 secret_access_key=curtain-call"]"#;
    let node = Node::dev_with(&["-hcl", join]);
    let shown = node.http.get("/v1/agent/self").ok().text();
    assert!(
        shown.contains("127.0.0.1:1") && !shown.contains("curtain-call"),
        "{shown}"
    );
    let folder = tempfile::tempdir().expect("creating a temporary directory succeeds");
    let archive = folder.path().join("debug");
    let mut debug = Command::new(binaries::control());
    debug.args([
        "debug",
        "-duration",
        "1s",
        "-interval",
        "1s",
        "-capture",
        "agent",
        "-capture",
        "host",
    ]);
    debug
        .args(["-http-addr", &node.http.address.to_string(), "-output"])
        .arg(&archive);
    let done = debug.output().expect("starting the program succeeds");
    assert!(
        done.status.success(),
        "{}",
        String::from_utf8_lossy(&done.stderr)
    );
    let mut unpack = Command::new("tar");
    unpack
        .args(["-xzO", "-f"])
        .arg(archive.with_extension("tar.gz"));
    let content = String::from_utf8_lossy(&unpack.output().expect("starting tar succeeds").stdout)
        .into_owned();
    assert!(
        content.contains("127.0.0.1:1") && !content.contains("curtain-call"),
        "{content}"
    );
    wait::until_true("the warning", LONG, || {
        node.process
            .stderr()
            .contains("cloud auto-join (provider=azure)")
    });
    assert!(!node.process.stderr().contains("curtain-call"));
}

const BROWSER: &str = "User-Agent: Mozilla/5.0\r\n";

/// Sends a request for a key with this `Host` and further headers, and returns the status of the
/// response.
fn status(node: &Node, method: &str, host: &str, more: &str) -> u16 {
    let mut connection = Connection::open(node.http.address).expect("the node accepts connections");
    let head =
        format!("{method} /v1/kv/a HTTP/1.1\r\nHost: {host}\r\nContent-Length: 0\r\n{more}\r\n");
    connection.send(head.as_bytes()).expect("the node reads");
    connection.reply(method).expect("the node responds").status
}

#[test]
fn web_pages_cannot_use_a_node_that_needs_no_token() {
    let node = Node::dev();
    let status = |method: &str, host: &str, more: &str| status(&node, method, host, more);
    let own = node.http.address.to_string();
    assert_eq!(status("PUT", &own, ""), 200);
    for host in [
        own.as_str(),
        "localhost:8500",
        "web.service.consul",
        "registry",
    ] {
        assert_eq!(status("GET", host, BROWSER), 200, "{host}");
    }
    for host in ["rebound.example.net", "consul.example.com"] {
        assert_eq!(status("GET", host, BROWSER), 403, "{host}");
        assert_eq!(status("GET", host, ""), 200, "a program may use {host}");
    }
    assert_eq!(
        status("PUT", &own, "Origin: https://page.example.net\r\n"),
        403
    );
    assert_eq!(
        status("DELETE", &own, "Sec-Fetch-Site: cross-site\r\n"),
        403
    );
    assert_eq!(status("GET", &own, ""), 200, "nothing was deleted");
}

#[test]
fn a_node_answers_to_the_host_names_of_its_settings() {
    let node = Node::dev_with(&[
        "-hcl",
        r#"http_config { allowed_hosts = ["consul.example.com"] }"#,
    ]);
    assert_eq!(status(&node, "PUT", "consul.example.com", BROWSER), 200);
    assert_eq!(status(&node, "PUT", "rebound.example.net", BROWSER), 403);
}

#[test]
fn scripts_do_not_get_the_token_of_their_agent() {
    let dir = tempfile::tempdir().expect("creating a temporary directory succeeds");
    let mut command = Command::new(binaries::control());
    command.env("CONSUL_HTTP_TOKEN", "curtain-call");
    let settings = r#"{"enable_script_checks": true}"#;
    let node = Member::at(
        "127.0.0.1",
        command,
        "n1",
        dir.path(),
        &["-bootstrap", "-server"],
        settings,
    );
    wait_for_leader(&node);
    let script = json!({
        "Name": "env",
        "Args": ["sh", "-c", "echo \"token: $CONSUL_HTTP_TOKEN.\""],
        "Interval": "1s",
    });
    node.put("/v1/agent/check/register", script.to_string().as_bytes());
    let output = wait::until("the output of the script", LONG, || {
        let output = text(&node.get("/v1/agent/checks")?["env"]["Output"]);
        output.contains("token: ").then_some(output)
    });
    assert!(output.contains("token: ."), "{output}");
}

#[test]
fn a_script_runs_only_where_the_node_allows_its_source() {
    let dir = tempfile::tempdir().expect("creating a temporary directory succeeds");
    let one = Member::configured(
        "one",
        dir.path(),
        &["-bootstrap", "-server"],
        r#"{"enable_script_checks": true}"#,
    );
    wait_for_leader(&one);
    let own = json!({
        "enable_local_script_checks": true,
        "check": {"id": "own", "name": "own", "args": ["echo", "own script"], "interval": "1s"},
    });
    let two = Member::configured("two", dir.path(), &[], &own.to_string());
    two.join(&one);
    let output = |check: &str| {
        let checks = one.get("/v1/health/node/two")?;
        let found = checks
            .as_array()?
            .iter()
            .find(|row| row["CheckID"] == check)?;
        Some(text(&found["Output"]))
    };
    wait::until_true("the script of the configuration", LONG, || {
        output("own").is_some_and(|it| it.contains("own script"))
    });
    let mark = dir.path().join("mark");
    let foreign = json!({"ID": "foreign", "Name": "foreign", "Args": ["touch", mark], "Interval": "1s", "Status": "passing"});
    one.put(
        "/v1/agent/check/register?node=two",
        foreign.to_string().as_bytes(),
    );
    wait::until_true("the refusal", LONG, || {
        assert!(!mark.exists(), "the script ran");
        output("foreign").is_some_and(|it| it.contains("Not run: node two"))
    });
    let critical = one.http.get("/v1/health/state/critical").ok().json();
    assert_eq!(critical[0]["CheckID"], "foreign", "{critical}");
    assert!(!mark.exists(), "the script ran");
}
