//! A network namespace for one test. It has its own loopback interface and no other link.
//!
//! Created with `ip` of iproute2, which needs root; removed when the value is dropped.

use std::path::Path;
use std::process::Command;
use std::sync::atomic::{AtomicU32, Ordering};

use rustix::process::{Pid, Signal, kill_process};

use crate::needs;
use crate::process::succeed;

/// The namespace.
#[derive(Debug)]
pub struct Namespace {
    name: String,
}

impl Namespace {
    /// Creates a namespace. Its name contains `purpose` and the process id. The test [`needs`] root
    /// and `ip`.
    #[must_use]
    pub fn make(purpose: &str) -> Self {
        // Under `cargo test`, the tests of one process may have the same purpose.
        static MADE: AtomicU32 = AtomicU32::new(0);

        needs::root();
        needs::program("ip");
        let number = MADE.fetch_add(1, Ordering::Relaxed);
        let namespace = Self {
            name: format!("callboard-{purpose}-{}-{number}", std::process::id()),
        };
        if let Err(error) = ip(&["netns", "add", &namespace.name]) {
            needs::missing(&format!(
                "the permission to create network namespaces ({error})"
            ));
        }
        ip(&["-n", &namespace.name, "link", "set", "lo", "up"])
            .expect("a namespace has a loopback interface");
        namespace
    }

    /// The name, for `ip`.
    #[must_use]
    pub fn name(&self) -> &str {
        &self.name
    }

    /// Kills the processes in the namespace, also those that have left the process group of their
    /// parent.
    pub fn kill_processes(&self) {
        let listed = succeed(Command::new("ip").args(["netns", "pids", &self.name]));
        for pid in listed
            .lines()
            .filter_map(|line| Pid::from_raw(line.parse().ok()?))
        {
            // Fails if the process has ended meanwhile.
            let _ = kill_process(pid, Signal::KILL);
        }
    }

    /// Returns a command that runs a program in the namespace. Its process id is that of the
    /// program.
    #[must_use]
    pub fn inside(&self, program: &Path) -> Command {
        let mut command = Command::new("ip");
        command.args(["netns", "exec", &self.name]).arg(program);
        command
    }
}

impl Drop for Namespace {
    fn drop(&mut self) {
        // Removing fails if creating has failed.
        let _ = ip(&["netns", "del", &self.name]);
    }
}

/// Runs `ip`.
///
/// # Errors
/// The error output of `ip`.
pub fn ip(arguments: &[&str]) -> Result<(), String> {
    let output = Command::new("ip")
        .args(arguments)
        .output()
        .map_err(|error| format!("ip: {error}"))?;
    if output.status.success() {
        return Ok(());
    }
    Err(format!(
        "ip {}: {}",
        arguments.join(" "),
        String::from_utf8_lossy(&output.stderr).trim()
    ))
}
