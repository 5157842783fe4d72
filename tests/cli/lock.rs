//! The `lock` command: locks and semaphores that are held, contended, lost, and released after a
//! crash.

use std::process::Command;
use std::time::{Duration, Instant};

use callboard_tests::binaries;
use callboard_tests::node::Node;
use callboard_tests::process::{self, Process};
use callboard_tests::wait;
use rustix::process::Signal;
use serde_json::Value;

use crate::run::{check, run};

const LIMIT: Duration = Duration::from_secs(20);
/// Limit until a killed holder loses its lock: the session TTL of 10 s, which may run twice, plus
/// 15 s lock delay.
const RELEASED: Duration = Duration::from_secs(90);

/// Starts `lock` directly, without `timeout`, so that signals reach it.
fn contender(node: &Node, arguments: &[&str]) -> Process {
    let mut command = Command::new(binaries::control());
    start(node, command.arg("lock").args(arguments))
}

fn start(node: &Node, command: &mut Command) -> Process {
    command
        .env("CONSUL_HTTP_ADDR", node.http.address.to_string())
        .env("SHELL", "/bin/sh");
    Process::start(command)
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
    for (line, code) in [
        ("lock jobs 'exit 3'", 3),
        ("lock -n=2 more 'exit 3'", 3),
        ("lock jobs 'kill -9 $$'", 137),
        ("lock -child-exit-code jobs 'exit 3'", 2),
        ("consul lock jobs 'exit 3'", 0),
        ("consul lock -child-exit-code jobs 'exit 3'", 2),
    ] {
        assert_eq!(run(&node, line).code, code, "{line}");
    }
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
    assert_eq!(holder.wait(LIMIT).code(), Some(143));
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
fn a_lock_that_is_told_to_end_has_the_status_of_its_program() {
    const CUT_SHORT: &str = "echo in; sleep 300";
    const ORDERLY: &str = "trap 'exit 0' TERM; echo in; while :; do sleep 0.1; done";
    let node = Node::dev();
    for (words, program, signal, code) in [
        (&["lock"][..], CUT_SHORT, Signal::TERM, 143),
        (&["lock"], CUT_SHORT, Signal::INT, 143),
        (&["lock"], ORDERLY, Signal::TERM, 0),
        (&["lock"], ORDERLY, Signal::QUIT, 0),
        (&["consul", "lock"], CUT_SHORT, Signal::TERM, 0),
    ] {
        let mut command = Command::new(binaries::control());
        let mut process = start(&node, command.args(words).args(["jobs", program]));
        assert_eq!(process.line(LIMIT), "in");
        process.signal(signal);
        assert_eq!(process.wait(LIMIT).code(), Some(code), "{signal:?}");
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

/// A job with a process in its own group, one under `timeout`, one without the environment, and a
/// daemon. Each of the four prints its id.
const SCATTERED: &str = "job='echo $$; exec sleep 300'; sh -c \"$job\" & timeout 300 sh -c \"$job\" & \
                         env -i timeout 300 sh -c \"$job\" & setsid -f sh -c \"$job\"; wait";

/// Starts a holder of [`SCATTERED`] behind `env` with a flag for SIGHUP. Returns also the ids.
fn scattered(node: &Node, hangup: &str, n: &str) -> (Process, Vec<String>) {
    let mut command = Command::new("env");
    command.arg(hangup).arg(binaries::control());
    command.args(["lock", "-ttl=10s", "-lock-delay=0s", "-n", n]);
    let process = start(node, command.args(["jobs", SCATTERED]));
    let pids = (0..4).map(|_| process.line(LIMIT)).collect();
    (process, pids)
}

/// A zombie does no work, and the first process of a container may never reap it.
fn is_at_work(pid: &str) -> bool {
    let stat = std::fs::read_to_string(format!("/proc/{pid}/stat"));
    stat.is_ok_and(|stat| !stat.contains(") Z "))
}

/// Runs the next holder, and returns the processes that are at work when it has the lock.
fn at_work_for_the_next(node: &Node, n: &str, pids: &[String]) -> Vec<String> {
    let mut next = contender(node, &["-n", n, "jobs", "echo in"]);
    assert_eq!(next.line(RELEASED), "in");
    let at_work = pids.iter().filter(|pid| is_at_work(pid)).cloned().collect();
    assert!(next.wait(LIMIT).success());
    at_work
}

#[test]
#[cfg_attr(not(target_os = "linux"), ignore = "needs Linux: /proc")]
fn no_process_of_a_job_runs_beside_the_next_holder_however_lock_ends() {
    for n in ["1", "2"] {
        let node = Node::dev();
        let _other_slot = (n == "2").then(|| holder(&node, n, "jobs", LIMIT));
        for signal in [Signal::HUP, Signal::QUIT, Signal::TERM, Signal::KILL] {
            let (mut first, pids) = scattered(&node, "--default-signal=HUP", n);
            first.signal(signal);
            let at_work = at_work_for_the_next(&node, n, &pids);
            assert!(at_work.is_empty(), "{signal:?}, -n {n}: {at_work:?}");

            let code = (signal != Signal::KILL).then_some(143);
            assert_eq!(first.wait(LIMIT).code(), code, "{signal:?}, -n {n}");
        }
    }
}

#[test]
#[cfg_attr(not(target_os = "linux"), ignore = "needs Linux: /proc")]
fn under_nohup_a_job_outlasts_its_terminal() {
    let node = Node::dev();
    let (mut first, pids) = scattered(&node, "--ignore-signal=HUP", "1");
    first.signal(Signal::HUP);
    assert_eq!(run(&node, "lock -timeout=1s jobs 'echo in'").code, 7);
    assert!(first.is_alive() && pids.iter().all(|pid| is_at_work(pid)));
}

#[test]
#[cfg_attr(not(target_os = "linux"), ignore = "needs Linux: /proc")]
fn the_job_of_a_suspended_lock_ends_before_the_next_one_starts() {
    let node = Node::dev();
    let (mut first, pids) = scattered(&node, "--default-signal=HUP", "1");
    first.signal(Signal::STOP);
    assert_eq!(at_work_for_the_next(&node, "1", &pids), [""; 0]);

    first.signal(Signal::CONT);
    assert_eq!(first.wait(LIMIT).code(), Some(5), "{}", first.stderr());
}

#[test]
#[cfg_attr(not(target_os = "linux"), ignore = "needs Linux: setsid")]
fn the_lock_is_held_for_background_processes_but_not_for_daemons() {
    let node = Node::dev();
    let directory = tempfile::tempdir().unwrap();
    let gate = directory.path().join("gate");
    std::fs::write(&gate, "").unwrap();
    let waits = format!(
        "sh -c 'while [ -e {} ]; do sleep 0.05; done'",
        gate.display()
    );

    for line in [
        format!("consul lock jobs|{waits} > /dev/null 2>&1 &"),
        format!("lock jobs|setsid {waits} > /dev/null 2>&1 &"),
    ] {
        let (words, program) = line.split_once('|').unwrap();
        let mut command = Command::new(binaries::control());
        let mut process = start(&node, command.args(words.split(' ')).arg(program));
        assert!(process.wait(LIMIT).success(), "{line}");
    }

    let mut first = contender(&node, &["jobs", &format!("timeout 300 {waits} & exit 3")]);
    wait::until_true("the note", LIMIT, || {
        first
            .stderr()
            .contains("holding the lock for its background")
    });
    assert_eq!(run(&node, "lock -timeout=1s jobs 'echo in'").code, 7);
    std::fs::remove_file(&gate).unwrap();
    assert_eq!(first.wait(LIMIT).code(), Some(3));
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
    let (mut first, _) = holder(&node, "1", "jobs", LIMIT);
    let mut second = contender(&node, &["jobs", "echo in"]);
    node.until_waiters(2);
    assert!(second.is_alive());
    first.kill();
    assert_eq!(second.line(RELEASED), "in");
    assert!(second.wait(LIMIT).success());
}

#[test]
#[ignore = "slow: cargo verify"]
fn a_semaphore_limits_its_holders_and_frees_the_slot_of_a_killed_one() {
    let node = Node::dev();
    let (mut first, _) = holder(&node, "2", "pool", LIMIT);
    let (mut second, _) = holder(&node, "2", "pool", LIMIT);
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

    let killed = Instant::now();
    first.kill();
    let (_third, _) = holder(&node, "2", "pool", RELEASED);
    assert!(
        killed.elapsed() >= Duration::from_secs(15),
        "the lock delay"
    );
    assert!(second.is_alive());
}
