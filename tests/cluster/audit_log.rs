//! The audit log of a client agent, and of the server behind it.

use std::fs::File;
use std::process::Command;

use callboard_tests::member::{LONG, Member, RECOVERY, text, wait_for_leader};
use callboard_tests::node::{MANAGEMENT, Node};
use callboard_tests::process::{Process, succeed};
use callboard_tests::wait;
use serde_json::{Value, json};

use crate::readable_secrets::ask;

#[test]
#[expect(
    clippy::too_many_lines,
    reason = "one scenario, whose steps build on each other"
)]
fn writes_and_refusals_are_logged_without_secrets_and_values() {
    let directory = tempfile::tempdir().unwrap();
    let file = |name: &str| directory.path().join(format!("audit/{name}.json"));
    let start = |name: &str, flags: &[&str]| {
        let tokens = json!({"initial_management": MANAGEMENT, "agent_recovery": RECOVERY});
        let acl = json!({"enabled": true, "default_policy": "deny", "tokens": tokens});
        Member::configured(
            name,
            directory.path(),
            flags,
            &json!({"acl": acl, "audit_log": {"path": file(name)}}).to_string(),
        )
    };
    let server = start("server", &["-server", "-bootstrap"]);
    let own = wait::until("the management token to exist", LONG, || {
        Some(ask(&server, "GET", "/v1/agent/self", b"")).filter(|reply| reply.status == 200)
    });
    let agent = start(
        "agent",
        &[
            "-retry-join",
            &format!("127.0.0.1:{}", own.json()["Member"]["Port"]),
        ],
    );
    wait_for_leader(&agent);
    let token = ask(
        &server,
        "PUT",
        "/v1/acl/token",
        br#"{"Policies": [{"Name": "global-management"}]}"#,
    )
    .ok()
    .json();
    let secret = text(&token["SecretID"]);
    let entry = r#"{"Kind": "service-defaults", "Name": "web", "Meta": {"a": "hunter2"}}"#;
    let txn = r#"[{"KV": {"Verb": "set", "Key": "t", "Value": "hunter2A"}}, {"KV": {"Verb": "get", "Key": "t"}},
        {"kv": {"verb": "delete-tree", "key": "old/"}}, {"Node": {"Verb": "set", "Node": {"Node": "m", "Address": "m"}}},
        {"Service": {"Verb": "set", "Node": "m", "Service": {"ID": "db-1", "Service": "db"}}}]"#;
    let known = Some(&*secret);
    let anonymous = None;
    let requests = [
        (
            anonymous,
            "PUT",
            &*format!("/v1/kv/a%22b?token={secret}"),
            "hunter2",
            "/v1/kv/ a\"b [] 200 ok",
        ),
        (
            known,
            "PUT",
            "/v1/kv/a?cas=9",
            "hunter2",
            "/v1/kv/ a [\"cas\"] 200 conflict",
        ),
        (
            known,
            "PUT",
            "/v1/kv/a?cas=9&hunter2",
            "hunter2",
            "/v1/kv/ a [\"cas\"] 400 refused",
        ),
        (known, "GET", "/v1/kv/?recurse", "", ""),
        (known, "GET", "/v1/kv/missing", "", ""),
        (anonymous, "GET", "/v1/kv/a", "", "/v1/kv/ a [] 403 refused"),
        (
            Some("hunter2"),
            "DELETE",
            "/v1/kv/?recurse",
            "",
            "/v1/kv/  [\"recurse\"] 403 refused",
        ),
        (
            known,
            "PUT",
            "/v1/config",
            entry,
            "/v1/config service-defaults/web [] 200 ok",
        ),
        (
            anonymous,
            "GET",
            &format!("/v1/acl/token/{secret}"),
            "",
            "/v1/acl/token/ <hidden> [] 403 refused",
        ),
        (
            known,
            "PUT",
            &format!("/v1/acl/destroy/{secret}"),
            "",
            "  [] 404 refused",
        ),
        (
            known,
            "PUT",
            "/v1/agent/service/register",
            r#"{"Name": "db"}"#,
            "/v1/agent/service/register db [] 200 ok",
        ),
        (
            known,
            "PUT",
            "/v1/traffic",
            r#"{"Caller": "db", "Process": "p", "PeriodMs": 5000}"#,
            "",
        ),
        (known, "PUT", "/v1/txn", txn, "/v1/txn  [] 200 ok"),
    ];
    // The harness has been refused while it waited for the start.
    std::fs::write(file("agent"), "").unwrap();
    for (token, method, path, body, _) in requests {
        agent
            .http
            .request_as(token, method, path, body.as_bytes())
            .unwrap();
    }
    wait::until_true("the last line", LONG, || {
        ["agent", "server"].iter().all(|name| {
            std::fs::read_to_string(file(name))
                .unwrap()
                .contains("/v1/txn")
        })
    });
    let [at_agent, at_server] = ["agent", "server"].map(|name| {
        let log = std::fs::read_to_string(file(name)).unwrap();
        assert!(
            [&secret, MANAGEMENT, "hunter2"]
                .iter()
                .all(|hidden| !log.contains(hidden)),
            "{log}"
        );
        log.lines()
            .map(|line| serde_json::from_str(line).unwrap())
            .collect::<Vec<Value>>()
    });
    let summary = |line: &Value| {
        let [route, target, result] =
            ["route", "target", "result"].map(|field| line[field].as_str().unwrap_or_default());
        format!(
            "{route} {target} {} {} {result}",
            line["parameters"], line["status"]
        )
    };
    let expected: Vec<_> = requests
        .iter()
        .map(|request| request.4)
        .filter(|line| !line.is_empty())
        .collect();
    assert_eq!(at_agent.iter().map(summary).collect::<Vec<_>>(), expected);
    assert_eq!(
        (&at_agent[0]["accessor"], &at_agent[0]["caller"]),
        (&token["AccessorID"], &json!("127.0.0.1"))
    );
    assert_eq!(at_agent[4]["accessor"], Value::Null);
    let operations = json!([
        "kv set t",
        "kv delete-tree old/",
        "node set m",
        "service set m/db-1"
    ]);
    assert_eq!(at_agent.last().unwrap()["operations"], operations);
    let relayed = at_server
        .iter()
        .find(|line| summary(line) == expected[0])
        .unwrap();
    assert_eq!(
        (&relayed["accessor"], &relayed["via"]),
        (&token["AccessorID"], &json!("agent"))
    );
}

/// A pipe that nobody reads blocks its writer, like a hanging disk.
#[test]
fn requests_are_served_while_the_file_blocks_and_every_lost_line_is_counted() {
    const WRITES: u64 = 1500;
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("audit.json");
    succeed(Command::new("mkfifo").arg(&path));
    // Opening it only for reading would wait for the node.
    let _pipe = File::options().read(true).write(true).open(&path).unwrap();
    let node = Node::dev_with(&["-hcl", &format!("audit_log {{ path = {} }}", json!(path))]);
    let key = "k".repeat(4000);
    for _ in 0..WRITES {
        let _ = node.http.put(&format!("/v1/kv/{key}"), "").ok();
    }
    let reader = Process::start(Command::new("cat").arg(&path));
    let mut lines =
        std::iter::repeat_with(|| serde_json::from_str::<Value>(&reader.line(LONG)).unwrap());
    // Reading more than the pipe holds makes space in the queue.
    let mut written = lines
        .by_ref()
        .take(300)
        .filter(|line| line["target"] == key)
        .count() as u64;
    let _ = node.http.put("/v1/kv/last", "").ok();
    let last = lines
        .inspect(|line| written += u64::from(line["target"] == key))
        .find(|line| line["target"] == "last");
    assert_eq!(last.unwrap()["lost"], WRITES - written);
}
