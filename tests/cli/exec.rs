//! The `exec` command: output and exit codes from the selected nodes that allow it, permissions,
//! and clean-up of keys, sessions and processes.

use std::io::{BufRead, BufReader};
use std::process::{Command, Stdio};
use std::time::Duration;

use callboard_tests::binaries;
use callboard_tests::node::{MANAGEMENT, Node};
use callboard_tests::process::{self, Process};
use callboard_tests::wait;
use serde_json::{Value, json};

use crate::nodes::gossip_address;
use crate::run::{
    CommandOutput, LONG, agent, check, check_error, command, finish, run, run_with_input,
};

const EXEC_ENABLED: &str = "disable_remote_exec = false";
/// Part of the warning of a node that accepts commands without a token.
const OPEN_EXEC_WARNING: &str = "can run commands on this host";

/// A node that accepts remote commands.
fn exec_node() -> Node {
    Node::dev_with(&["-hcl", EXEC_ENABLED])
}

#[test]
fn remote_programs_do_not_get_the_token_of_the_agent() {
    let mut command = Node::command(None, &["-hcl".to_owned(), EXEC_ENABLED.to_owned()]);
    let node = Node::from_command(command.env("CONSUL_HTTP_TOKEN", "curtain-call"), None);
    let found = run(&node, "exec 'echo \"token: $CONSUL_HTTP_TOKEN.\"'");
    assert!(found.stdout.contains("token: ."), "{found:?}");
}

/// Standard output, sorted: the order of the nodes varies.
fn sorted_lines(found: &CommandOutput) -> Vec<&str> {
    let mut lines: Vec<&str> = found.stdout.lines().collect();
    lines.sort_unstable();
    lines
}

/// Panics if a job has left keys, sessions or events.
fn assert_clean(node: &Node) {
    assert_eq!(
        node.http.get("/v1/kv/_rexec?keys").status,
        404,
        "the keys are deleted"
    );
    assert_eq!(
        node.http.get("/v1/session/list").ok().json(),
        json!([]),
        "the sessions are destroyed"
    );
    assert_eq!(
        node.http.get("/v1/event/list").ok().json(),
        json!([]),
        "internal events are hidden"
    );
}

#[test]
fn exec_runs_on_the_selected_nodes_that_allow_it() {
    let folder = tempfile::tempdir().expect("a temporary directory can be made");
    let one = exec_node();
    let (_two, two) = agent(&folder.path().join("two"), "n2", &["-hcl", EXEC_ENABLED]);
    let (_three, three) = agent(&folder.path().join("three"), "n3", &[]);
    for at in [&two, &three] {
        check(
            &one,
            &format!("join -http-addr={at} {}", gossip_address(&one)),
            "Successfully joined cluster by contacting 1 nodes.",
        );
    }
    wait::until_true("all members", LONG, || {
        run(&one, "members").stdout.lines().count() == 4
    });
    // The filter of a node looks at its own registry.
    wait::until_true("the service to be registered", LONG, || {
        run(
            &one,
            &format!("services register -http-addr={two} -name web -tag v1"),
        )
        .code
            == 0
    });
    // All at the same time, since each line waits for 8 s.
    let lines: [(&str, i32, &[&str], &str); 7] = [
        (
            "'echo hello; echo there >&2'",
            0,
            &[
                "    n1: hello",
                "    n1: there",
                "    n2: hello",
                "    n2: there",
            ],
            "2 / 2",
        ),
        ("-node=2$ 'echo hello'", 0, &["    n2: hello"], "1 / 1"),
        (
            "-service=web -tag=v1 'echo hello'",
            0,
            &["    n2: hello"],
            "1 / 1",
        ),
        ("-service=web -tag=v2 'echo hello'", 0, &[], "0 / 0"),
        ("-node=3$ 'echo hello'", 0, &[], "0 / 0"),
        (
            "-node=1$ -shell=false -prefix=else/where echo 'a  b' $HOME",
            0,
            &["    n1: a  b $HOME"],
            "1 / 1",
        ),
        (
            "-node=2$ 'printf part; exit 3'",
            2,
            &["    n2: part"],
            "1 / 1",
        ),
    ];
    std::thread::scope(|scope| {
        let running = lines.map(|line| {
            let mut command = command(&one, &format!("exec -wait=8s {}", line.0));
            (line, scope.spawn(move || finish(&mut command)))
        });
        for ((line, code, expect, tally), found) in running {
            let found = found.join().expect("the thread does not panic");
            assert_eq!(
                (found.code, sorted_lines(&found)),
                (code, expect.to_vec()),
                "{line}: {found:?}"
            );
            let tally = format!("{tally} node(s) completed / acknowledged");
            assert!(found.stderr.contains(&tally), "{line}: {found:?}");
        }
    });
    assert_clean(&one);
    assert_eq!(one.http.get("/v1/kv/else?keys").status, 404);
}

#[test]
fn exec_reads_a_script_from_standard_input_and_reports_errors() {
    let node = exec_node();
    let plain = run_with_input(
        &node,
        "exec -wait=3s -verbose -",
        "for n in 1 2\ndo echo $n\ndone\n",
    );
    assert_eq!(
        (plain.code, plain.stdout.as_str()),
        (0, "    n1: 1\n    n1: 2\n"),
        "{plain:?}"
    );
    for part in [
        "n1: acknowledged event",
        "n1: finished with exit code 0",
        "1 / 1 node(s) completed / acknowledged",
    ] {
        assert!(plain.stderr.contains(part), "{part} in {plain:?}");
    }
    let shebang = run_with_input(&node, "consul exec -wait 3s -", "#!/bin/cat\nitself\n");
    assert_eq!(
        (shebang.code, shebang.stdout.as_str()),
        (0, "    n1: #!/bin/cat\n    n1: itself\n"),
        "{shebang:?}"
    );
    let missing = run(&node, "exec -wait=3s -shell=false no-such-program-anywhere");
    assert_eq!(missing.code, 2, "{missing:?}");
    assert!(
        missing
            .stdout
            .contains("callboard: starting the program: No such file"),
        "{missing:?}"
    );
    check_error(&node, "exec -", 2, "standard input is empty");
    check_error(
        &node,
        "exec -tag=v1 uptime",
        2,
        "Cannot provide tag filter without service filter",
    );
    check_error(&node, "exec -node=( uptime", 2, "Invalid node filter");
    check_error(&node, "exec -wait=soon uptime", 2, "-wait");
    check_error(&node, "exec", 2, "PROGRAM");
    check_error(
        &node,
        "exec -datacenter=other uptime",
        2,
        "only in the datacenter of the agent",
    );
    assert_clean(&node);
}

#[test]
fn output_beyond_the_limit_is_cut_with_a_message() {
    let node = exec_node();
    let found = run(
        &node,
        "exec -wait=5s 'head -c 1200000 /dev/zero | tr \\\\0 x; echo; exit 1'",
    );
    assert_eq!(found.code, 2, "{}", found.stderr);
    assert_eq!(
        found.stdout.bytes().filter(|byte| *byte == b'x').count(),
        1 << 20
    );
    assert!(
        found
            .stdout
            .contains("n1: callboard: output beyond 1048576 bytes is dropped")
    );
}

/// Starts a remote program that does not end, and waits until it runs. Returns the client and the
/// id of the program.
fn long_running(node: &Node) -> (Process, u32) {
    let mut command = Command::new(binaries::control());
    command.args(["exec", "echo $$; exec sleep 300"]);
    command.env("CONSUL_HTTP_ADDR", node.http.address.to_string());
    let process = Process::start(&mut command);
    let line = process.line(LONG);
    let pid = line
        .strip_prefix("    n1: ")
        .and_then(|pid| pid.parse().ok());
    (process, pid.unwrap_or_else(|| panic!("{line}")))
}

#[test]
fn a_node_warns_if_exec_needs_no_token() {
    for more in ["", r#"acl { enabled = true default_policy = "allow" }"#] {
        let node = Node::dev_with(&["-hcl", EXEC_ENABLED, "-hcl", more]);
        wait::until_true(more, LONG, || {
            node.process.stderr().contains(OPEN_EXEC_WARNING)
        });
    }
}

fn until_ended(pid: u32) {
    wait::until_true("the program's end", LONG, || !process::exists(pid));
}

#[test]
fn the_remote_program_ends_with_the_session_of_its_caller() {
    let node = exec_node();
    let (mut terminated, pid) = long_running(&node);
    terminated.terminate();
    assert_eq!(
        terminated.wait(LONG).code(),
        Some(1),
        "{}",
        terminated.stderr()
    );
    until_ended(pid);
    assert_clean(&node);
    let (mut killed, pid) = long_running(&node);
    killed.kill();
    let sessions = node.http.get("/v1/session/list").ok().json();
    assert_eq!(sessions[0]["Name"], "Remote Exec");
    let session = sessions[0]["ID"].as_str().expect("an id").to_owned();
    assert!(
        process::exists(pid),
        "the program runs as long as the session exists"
    );
    let _ = node
        .http
        .put(&format!("/v1/session/destroy/{session}"), "")
        .ok();
    until_ended(pid);
    assert_clean(&node);
}

#[test]
fn a_closed_output_pipe_ends_the_remote_program() {
    let node = exec_node();
    let mut client = command(
        &node,
        "exec 'echo $$; while :; do echo more; sleep 0.1; done'",
    );
    let mut child = client
        .stdout(Stdio::piped())
        .spawn()
        .expect("the client starts");
    let mut line = String::new();
    BufReader::new(child.stdout.take().expect("a pipe"))
        .read_line(&mut line)
        .expect("a line");
    assert!(
        child.wait().expect("the client ends").success(),
        "a closed pipe is not an error"
    );
    until_ended(
        line.trim()
            .strip_prefix("n1: ")
            .and_then(|pid| pid.parse().ok())
            .unwrap_or_else(|| panic!("{line}")),
    );
    assert_clean(&node);
}

#[test]
fn a_node_runs_at_most_16_remote_programs() {
    let node = exec_node();
    let running: Vec<_> = (0..16).map(|_| long_running(&node)).collect();
    let refused = run(&node, "exec -wait=5s 'echo hello'");
    assert_eq!(refused.code, 2, "{refused:?}");
    assert_eq!(
        refused.stdout, "    n1: callboard: 16 remote commands are already running on this node\n",
        "{refused:?}"
    );
    for (client, _) in &running {
        client.terminate();
    }
    for (mut client, pid) in running {
        let _ = client.wait(LONG);
        until_ended(pid);
    }
    assert_eq!(
        run(&node, "exec -wait=3s 'echo hello'").stdout,
        "    n1: hello\n",
        "the limit counts running programs only"
    );
    assert_clean(&node);
}

#[test]
fn invalid_jobs_are_logged_and_not_run() {
    let node = exec_node();
    let made = node
        .http
        .put("/v1/session/create", r#"{"TTL":"1h","Behavior":"delete"}"#)
        .ok()
        .json();
    let session = made["ID"].as_str().expect("an id");
    let fire = |payload: &str| {
        let _ = node.http.put("/v1/event/fire/_rexec", payload).ok();
    };
    let until_logged =
        |part: &str| wait::until_true(part, LONG, || node.process.stderr().contains(part));
    fire("no JSON");
    until_logged("expected ident");
    fire(r#"{"Prefix":"p"}"#);
    until_logged("Session: not a session id");
    let call = json!({"Prefix": "p", "Session": session}).to_string();
    let job = |query: &str, job: &str| {
        let _ = node
            .http
            .put(&format!("/v1/kv/p/{session}/job{query}"), job)
            .ok();
    };
    // A job key must be locked by the session of the event.
    job("", r#"{"Command":"echo hello"}"#);
    fire(&call);
    until_logged("the session holds no job");
    let held = format!("?acquire={session}");
    job(&held, r#"{"Command":"echo hello","Wait":"soon"}"#);
    fire(&call);
    until_logged("Wait: ");
    job(&held, r#"{"Wait":1}"#);
    fire(&call);
    until_logged("Command: no command given");
    job(&held, r#"{"Command":"echo hello","Wait":1}"#);
    let keys = || node.http.get("/v1/kv/p?keys").ok().json();
    // The digest in the event belongs to another job.
    fire(
        &json!({
            "Prefix": "p",
            "Session": session,
            "Digest": "ungWv48Bz+pBQUDeXa4iI7ADYaOWF3qctBD/YfIAFa0=",
        })
        .to_string(),
    );
    until_logged("the job does not match its announced digest");
    assert_eq!(
        keys(),
        json!([format!("p/{session}/job")]),
        "no node acknowledged a job"
    );
    // A repeated event does not run the job again.
    fire(&call);
    let end = format!("p/{session}/n1/exit");
    wait::until_true("the end", LONG, || {
        keys()
            .as_array()
            .is_some_and(|keys| keys.contains(&json!(end)))
    });
    let done = keys();
    fire(&call);
    fire("no JSON");
    wait::until_true("both events to be processed", LONG, || {
        node.process.stderr().matches("expected ident").count() == 2
    });
    assert_eq!(keys(), done);
}

#[test]
fn heartbeats_of_a_silent_program_are_deleted() {
    let node = exec_node();
    let made = node
        .http
        .put("/v1/session/create", r#"{"TTL":"1h","Behavior":"delete"}"#)
        .ok()
        .json();
    let session = made["ID"].as_str().expect("an id");
    let job = json!({"Command": "sleep 300", "Wait": 200_000_000}).to_string();
    let _ = node
        .http
        .put(&format!("/v1/kv/p/{session}/job?acquire={session}"), &job)
        .ok();
    let call = json!({"Prefix": "p", "Session": session}).to_string();
    let _ = node.http.put("/v1/event/fire/_rexec", &call).ok();
    let out = format!("/v1/kv/p/{session}/n1/out?keys");
    let heartbeats = || -> Vec<String> {
        let reply = node.http.get(&out);
        if reply.status == 404 {
            Vec::new()
        } else {
            serde_json::from_value(reply.json()).expect("keys")
        }
    };
    let mut most = 0;
    wait::until_true("the eighth heartbeat", LONG, || {
        let heartbeats = heartbeats();
        most = most.max(heartbeats.len());
        heartbeats
            .last()
            .is_some_and(|last| last.ends_with("/00008"))
    });
    assert!(
        most <= 2,
        "the last heartbeat, and one that is being deleted: {most}"
    );
    let _ = node
        .http
        .put(&format!("/v1/session/destroy/{session}"), "")
        .ok();
    wait::until_true("the keys to be deleted", LONG, || {
        node.http.get("/v1/kv/p?keys").status == 404
    });
}

#[test]
fn a_stopping_node_ends_its_remote_programs() {
    let mut node = exec_node();
    let (mut client, pid) = long_running(&node);
    node.process.terminate();
    assert!(node.process.wait(Duration::from_secs(30)).success());
    until_ended(pid);
    let _ = client.wait(LONG);
}

/// Runs a line with a token.
fn run_as(node: &Node, token: &str, line: &str) -> CommandOutput {
    finish(command(node, line).env("CONSUL_HTTP_TOKEN", token))
}

#[test]
fn exec_needs_permissions_of_the_caller_and_of_the_agent() {
    let agents = "1f0a1c1e-52a7-4d0b-9f3e-0a6f0a1f7d11";
    let acl = format!(
        r#"acl {{ enabled = true default_policy = "deny" tokens {{ initial_management = "{MANAGEMENT}" agent = "{agents}" }} }}"#
    );
    let node = Node::dev_with(&["-hcl", &acl, "-hcl", EXEC_ENABLED]);
    let manage = |line: &str| {
        let found = run_as(&node, MANAGEMENT, line);
        assert_eq!(found.code, 0, "{line}: {found:?}");
        found.stdout
    };
    let token = |rules: &str, more: &str| -> String {
        let name = format!("p{}", rules.len());
        manage(&format!("acl policy create -name {name} -rules '{rules}'"));
        let made = manage(&format!(
            "acl token create -format=json -policy-name {name} {more}"
        ));
        let made: Value = serde_json::from_str(&made).expect("JSON");
        made["SecretID"].as_str().expect("a secret").to_owned()
    };
    let session = r#"session "n1" { policy = "write" }"#;
    let keys = r#"key_prefix "_rexec/" { policy = "write" }"#;
    let event = r#"event "_rexec" { policy = "write" }"#;
    // The agent's token does not exist yet: the node does not run the job, and logs the reason.
    let caller = token(&format!("{session} {keys} {event}"), "");
    let ignored = run_as(&node, &caller, "exec 'echo hello'");
    assert_eq!(
        (ignored.code, ignored.stdout.as_str()),
        (0, ""),
        "{ignored:?}"
    );
    wait::until_true("the reason", LONG, || {
        node.process.stderr().contains("ACL not found")
    });
    // The agent's token exists, but has no permission.
    let made = manage(&format!("acl token create -format=json -secret={agents}"));
    let made: Value = serde_json::from_str(&made).expect("JSON");
    let ignored = run_as(&node, &caller, "exec 'echo hello'");
    assert_eq!(
        (ignored.code, ignored.stdout.as_str()),
        (0, ""),
        "{ignored:?}"
    );
    wait::until_true("the rule", LONG, || {
        node.process
            .stderr()
            .contains("lacks permission 'key:read' on \"_rexec/")
    });
    manage(&format!("acl policy create -name agents -rules '{keys}'"));
    let accessor = made["AccessorID"].as_str().expect("an id");
    manage(&format!(
        "acl token update -accessor-id {accessor} -policy-name agents"
    ));
    let done = run_as(&node, &caller, "exec -wait=3s 'echo hello'");
    assert_eq!(
        (done.code, done.stdout.as_str()),
        (0, "    n1: hello\n"),
        "{done:?}"
    );
    for (rules, missing) in [
        (format!("{keys}  {event}"), "'session:write' on \"n1\""),
        (format!("{session}  {event}"), "'key:write' on \"_rexec/"),
        (format!("{session}  {keys}"), "'event:write' on \"_rexec\""),
    ] {
        let denied = run_as(&node, &token(&rules, ""), "exec 'echo hello'");
        assert!(
            denied.code == 4 && denied.stdout.is_empty(),
            "{missing}: {denied:?}"
        );
        assert!(denied.stderr.contains(missing), "{missing}: {denied:?}");
    }
    assert!(!node.process.stderr().contains(OPEN_EXEC_WARNING));
}
