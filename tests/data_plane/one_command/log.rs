//! The log of a sidecar: what it says, and that nothing depends on it.

use std::process::Command;

use callboard_tests::binaries;
use callboard_tests::node::Node;
use callboard_tests::process::Process;

use super::{Run, until_passing};
use crate::sidecar::LIMIT;

#[test]
#[cfg_attr(not(target_os = "linux"), ignore = "needs Linux: /dev/full")]
fn a_log_that_is_full_closed_or_blocked_costs_only_lines() {
    let node = Node::dev();
    for spoil in [
        "exec >/dev/full 2>&1",
        "mkfifo log; exec 3<>log >log 2>&1 3<&-",
        "mkfifo log; exec 3<>log; dd if=/dev/zero of=log oflag=nonblock; exec >log 2>&1",
    ] {
        let directory = tempfile::tempdir().unwrap();
        let mut command = Command::new("sh");
        command
            .args(["-c", &format!("{spoil}; exec \"$@\""), "sh"])
            .arg(binaries::sidecar())
            .args(["--service", "web", "--port", "1", "--settle", "100ms"])
            .arg("--check-tcp=false")
            .args(["--control", &format!("http://{}", node.http.address)]);
        let mut sidecar = Process::start(command.current_dir(&directory));
        until_passing(&node.http, "web", 1);

        sidecar.terminate();
        assert_eq!(sidecar.wait(LIMIT).code(), Some(0), "{spoil}");
        until_passing(&node.http, "web", 0);
    }
}

#[test]
fn a_normal_life_has_no_warning_and_each_line_names_the_service() {
    let node = Node::dev();
    let mut runs = ["api --upstream web", "web --upstream api"].map(|flags| {
        let run = Run::start(node.http.address, &format!("--port auto --service {flags}"));
        (run.serve(""), run, &flags[..3])
    });
    for (_, _, name) in &runs {
        until_passing(&node.http, name, 1);
    }
    for (_, run, _) in &runs {
        run.process.terminate();
    }

    for (_, run, name) in &mut runs {
        run.process.wait(LIMIT);
        let log = run.process.stderr();
        assert!(
            log.contains("sidecar stopped") && !log.contains("WARN"),
            "{log}"
        );
        let ending = format!(" sidecar={name:?}");
        let mut lines = log.lines().filter(|line| line.contains("INFO"));
        assert!(lines.all(|line| line.ends_with(&ending)), "{log}");
    }
}
