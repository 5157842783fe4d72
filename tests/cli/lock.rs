//! The `lock` command: locks and semaphores that are held, contended, lost, and released after a
//! crash.

use std::process::Command;
use std::time::Duration;

use callboard_tests::binaries;
use callboard_tests::node::Node;
use callboard_tests::process::{self, Process};
use callboard_tests::wait;
use rustix::process::{Pid, Signal, kill_process_group};
use serde_json::Value;

use crate::run::{check, run};

const LIMIT: Duration = Duration::from_secs(20);
/// Limit until a killed holder loses its lock: the session TTL of 10 s, which may run twice, plus
/// 15 s lock delay.
const RELEASED: Duration = Duration::from_secs(90);

/// Starts `lock` directly, without `timeout`, so that signals reach it.
fn contender(node: &Node, arguments: &[&str]) -> Process {
    let mut command = Command::new(binaries::control());
    command.arg("lock").args(arguments);
    command
        .env("CONSUL_HTTP_ADDR", node.http.address.to_string())
        .env("SHELL", "/bin/sh");
    Process::start(&mut command)
}

/// Starts `lock` with a program that does not end, and waits until it runs. Returns also the
/// process id of the program.
fn holder(node: &Node, n: &str, prefix: &str, limit: Duration) -> (Process, u32) {
    let process = contender(
        node,
        &["-ttl=10s", "-n", n, prefix, "echo in $$; sleep 300"],
    );
    let line = process.line(limit);
    let pid = line.strip_prefix("in ").and_then(|pid| pid.parse().ok());
    (process, pid.unwrap_or_else(|| panic!("{line}")))
}

/// Kills a program whose `lock` process was killed.
fn kill_group(pid: u32) {
    if let Some(pid) = Pid::from_raw(pid.cast_signed()) {
        // It may have ended already.
        let _ = kill_process_group(pid, Signal::KILL);
    }
}

fn rows(node: &Node, prefix: &str) -> Vec<Value> {
    let reply = node.http.get(&format!("/v1/kv/{prefix}?recurse"));
    if reply.status == 404 {
        Vec::new()
    } else {
        reply.json().as_array().expect("a list").clone()
    }
}

#[test]
fn lock_runs_a_program_and_releases_the_lock() {
    let node = Node::dev();
    check(
        &node,
        "lock jobs 'echo held=$CONSUL_LOCK_HELD'",
        "held=true",
    );
    check(&node, "lock -shell=false jobs echo -n a b", "a b");
    check(&node, "lock -n=2 more 'echo one of two'", "one of two");
    assert_eq!(
        (rows(&node, "jobs/"), rows(&node, "more/")),
        (Vec::new(), Vec::new()),
        "no key is left behind"
    );
    assert_eq!(run(&node, "lock jobs 'exit 3'").code, 0);
    assert_eq!(run(&node, "lock -child-exit-code jobs 'exit 3'").code, 2);
    assert!(
        node.http
            .get("/v1/session/list")
            .json()
            .as_array()
            .is_some_and(Vec::is_empty),
        "the session is destroyed"
    );
}

#[test]
fn waiting_for_a_held_lock_ends_after_the_timeout() {
    let node = Node::dev();
    let (mut holder, pid) = holder(&node, "1", "jobs", LIMIT);
    let found = run(&node, "lock -timeout=1s jobs 'echo in'");
    assert_eq!((found.code, found.stdout.as_str()), (7, ""), "{found:?}");
    let found = run(&node, "consul lock -try 1s jobs 'echo in'");
    assert_eq!((found.code, found.stdout.as_str()), (1, ""), "{found:?}");
    holder.terminate();
    assert!(holder.wait(LIMIT).success());
    wait::until_true("the program's end", LIMIT, || !process::exists(pid));
    check(&node, "lock -timeout=10s jobs 'echo in'", "in");
}

#[test]
fn losing_the_lock_ends_the_program() {
    let node = Node::dev();
    let program = "trap 'echo terminated; exit 0' TERM; echo in; while :; do sleep 0.1; done";
    let mut process = contender(&node, &["jobs", program]);
    assert_eq!(process.line(LIMIT), "in");
    let session = rows(&node, "jobs/")[0]["Session"]
        .as_str()
        .expect("the lock is held")
        .to_owned();
    let _ = node
        .http
        .put(&format!("/v1/session/destroy/{session}"), "")
        .ok();
    assert_eq!(process.line(LIMIT), "terminated");
    assert_eq!(process.wait(LIMIT).code(), Some(5));
    assert!(
        process.stderr().contains("Lock lost"),
        "{}",
        process.stderr()
    );
}

#[test]
fn a_lock_that_is_told_to_end_succeeds() {
    let node = Node::dev();
    for signal in [Signal::TERM, Signal::INT] {
        let (mut process, _) = holder(&node, "1", "jobs", LIMIT);
        process.signal(signal);
        assert_eq!(process.wait(LIMIT).code(), Some(0), "{signal:?}");
        assert!(
            rows(&node, "jobs/")
                .iter()
                .all(|row| row["Session"].is_null()),
            "the lock is free"
        );
    }
}

#[test]
fn the_lock_is_released_after_all_child_processes_have_ended() {
    let node = Node::dev();
    let folder = tempfile::tempdir().expect("a temporary directory can be made");
    let file = folder.path().join("order");
    let path = file.display();
    // The signal ends the shell at once; its child needs a second more.
    let slow = format!(
        "trap 'sleep 1; echo first >> {path}; exit' TERM; echo in; while :; do sleep 0.1; done"
    );
    let first = contender(&node, &["jobs", &format!("({slow}) & wait")]);
    assert_eq!(first.line(LIMIT), "in");
    let mut second = contender(&node, &["jobs", &format!("echo second >> {path}")]);
    node.until_waiters(2);
    first.terminate();
    assert!(second.wait(LIMIT).success(), "{}", second.stderr());
    assert_eq!(
        std::fs::read_to_string(&file).expect("the file exists"),
        "first\nsecond\n"
    );
}

#[test]
fn the_lock_is_released_if_the_program_cannot_be_started() {
    let node = Node::dev();
    let found = run(&node, "lock -shell=false jobs /no/such/program");
    assert_eq!(found.code, 1, "{found:?}");
    assert!(found.stderr.contains("starting the program"), "{found:?}");
    assert_eq!(
        rows(&node, "jobs/"),
        Vec::<Value>::new(),
        "the lock is released"
    );
    assert!(
        node.http
            .get("/v1/session/list")
            .json()
            .as_array()
            .is_some_and(Vec::is_empty),
        "the session is destroyed"
    );
}

#[test]
fn monitor_retry_limits_the_failed_reads_of_a_held_lock() {
    let mut node = Node::dev();
    let lock = contender(
        &node,
        &[
            "-monitor-retry=0",
            "-ttl=1h",
            "jobs",
            "echo in; exec sleep 300",
        ],
    );
    let semaphore = contender(
        &node,
        &[
            "-monitor-retry=1",
            "-ttl=1h",
            "-n=2",
            "pool",
            "echo in; exec sleep 300",
        ],
    );
    let both = [lock, semaphore].map(|process| {
        assert_eq!(process.line(LIMIT), "in");
        process
    });
    node.process.kill();
    for mut process in both {
        assert_eq!(process.wait(LIMIT).code(), Some(5));
        assert!(
            process.stderr().contains("Lock lost (Unwatched)"),
            "{}",
            process.stderr()
        );
    }
}

#[test]
#[ignore = "slow: cargo verify"]
fn a_killed_holder_loses_the_lock() {
    let node = Node::dev();
    let (mut first, first_pid) = holder(&node, "1", "jobs", LIMIT);
    let mut second = contender(&node, &["jobs", "echo in"]);
    node.until_waiters(2);
    assert!(second.is_alive());
    first.kill();
    kill_group(first_pid);
    assert_eq!(second.line(RELEASED), "in");
    assert!(second.wait(LIMIT).success());
}

#[test]
#[ignore = "slow: cargo verify"]
fn a_semaphore_limits_its_holders_and_frees_the_slot_of_a_killed_one() {
    let node = Node::dev();
    let (mut first, first_pid) = holder(&node, "2", "pool", LIMIT);
    let (mut second, second_pid) = holder(&node, "2", "pool", LIMIT);
    let found = run(&node, "lock -n=2 -timeout=1s pool 'echo in'");
    assert_eq!(
        (found.code, found.stdout.as_str()),
        (7, ""),
        "both slots are taken: {found:?}"
    );
    let found = run(&node, "lock -n=3 -timeout=5s pool 'echo in'");
    assert_eq!(
        found.code, 5,
        "all contenders must use the same limit: {found:?}"
    );
    first.kill();
    kill_group(first_pid);
    let (mut third, third_pid) = holder(&node, "2", "pool", RELEASED);
    assert!(second.is_alive());
    for (process, pid) in [(&mut second, second_pid), (&mut third, third_pid)] {
        process.kill();
        kill_group(pid);
    }
}
