//! Runs one command against a node and returns its exit code and output.

use std::fs::File;
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::Duration;

use callboard_tests::binaries;
use callboard_tests::node::{Node, addresses};
use callboard_tests::port::FREE_NODE_PORTS;
use callboard_tests::process::Process;

/// The result of a command.
#[derive(Debug)]
pub(crate) struct CommandOutput {
    /// The exit code.
    pub(crate) code: i32,
    /// Standard output.
    pub(crate) stdout: String,
    /// Standard error.
    pub(crate) stderr: String,
}

/// Splits a line at spaces; text in `'…'` stays one argument.
pub(crate) fn arguments(line: &str) -> Vec<String> {
    let mut words = Vec::new();
    let mut word = String::new();
    let mut quoted = false;
    let mut begun = false;
    for letter in line.chars() {
        match letter {
            '\'' => {
                quoted = !quoted;
                begun = true;
            }
            ' ' if !quoted => {
                if begun {
                    words.push(std::mem::take(&mut word));
                }
                begun = false;
            }
            letter => {
                word.push(letter);
                begun = true;
            }
        }
    }
    if begun {
        words.push(word);
    }
    words
}

/// Time limit for everything that ends much sooner on a working node.
pub(crate) const LONG: Duration = Duration::from_secs(30);

/// Starts an agent with these flags without waiting for a leader; returns the process and its HTTP
/// address.
pub(crate) fn agent(folder: &Path, name: &str, flags: &[&str]) -> (Process, String) {
    let mut command = Command::new(binaries::control());
    command
        .args([
            "agent",
            "-bind",
            "127.0.0.1",
            "-client",
            "127.0.0.1",
            "-node",
            name,
            "-data-dir",
        ])
        .arg(folder);
    command
        .args(["-http-port", "0", "-dns-port", "-1"])
        .args(FREE_NODE_PORTS)
        .args(flags);
    let process = Process::start(&mut command);
    let address = addresses(&process).http.to_string();
    (process, address)
}

/// The start of a command line that ends a program that hangs. macOS has Perl, but no `timeout`.
pub(crate) const TIMEOUT: &str = if cfg!(target_os = "linux") {
    "timeout 120"
} else {
    "perl -e 'alarm 120; exec @ARGV or die $!'"
};

/// The command for a line, sent to the node; [`TIMEOUT`] ends it if it hangs.
pub(crate) fn command(node: &Node, line: &str) -> Command {
    command_at(&node.http.address.to_string(), line)
}

/// As `command`, for an address.
pub(crate) fn command_at(address: &str, line: &str) -> Command {
    let timeout = arguments(TIMEOUT);
    let mut command = Command::new(&timeout[0]);
    command
        .args(&timeout[1..])
        .arg(binaries::control())
        .args(arguments(line));
    for name in ["HTTP_ADDR", "HTTP_TOKEN", "HTTP_AUTH", "HTTP_SSL"] {
        command
            .env_remove(format!("CALLBOARD_{name}"))
            .env_remove(format!("CONSUL_{name}"));
    }
    command
        .env("CONSUL_HTTP_ADDR", address)
        .stdin(Stdio::null());
    command
}

/// Runs a command to its end.
pub(crate) fn finish(command: &mut Command) -> CommandOutput {
    let output = command
        .output()
        .unwrap_or_else(|error| panic!("starting {command:?}: {error}"));
    let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
    CommandOutput {
        code: output.status.code().unwrap_or(-1),
        stdout: text(&output.stdout),
        stderr: text(&output.stderr),
    }
}

/// Runs a line.
pub(crate) fn run(node: &Node, line: &str) -> CommandOutput {
    finish(&mut command(node, line))
}

/// Runs a line with this standard input.
pub(crate) fn run_with_input(node: &Node, line: &str, input: &str) -> CommandOutput {
    let folder = tempfile::tempdir().expect("a temporary directory can be made");
    let path = folder.path().join("input");
    std::fs::write(&path, input).expect("a file can be written");
    finish(command(node, line).stdin(File::open(&path).expect("the file is there")))
}

/// Runs a line; panics unless it succeeds and prints `expect`.
#[track_caller]
pub(crate) fn check(node: &Node, line: &str, expect: &str) {
    let found = run(node, line);
    assert_eq!(
        (found.code, found.stdout.trim_end()),
        (0, expect),
        "{line}: {}",
        found.stderr
    );
}

/// Runs a line; panics unless it fails with this code and a message that contains `part`.
#[track_caller]
pub(crate) fn check_error(node: &Node, line: &str, code: i32, part: &str) {
    let found = run(node, line);
    assert_eq!(found.code, code, "{line}: {}", found.stderr);
    assert!(found.stderr.contains(part), "{line}: {}", found.stderr);
    assert_eq!(
        found.stdout, "",
        "{line}: a failed command prints nothing to standard output"
    );
}
