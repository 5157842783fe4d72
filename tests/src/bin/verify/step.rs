//! A step, its outcome, and how it runs a command.

use std::process::{Command, Output, Stdio};

use callboard_tests::cargo::cargo;
use callboard_tests::needs;
use serde_json::Value;

/// The arguments of two cargo commands that together select all libraries, programs, tests and
/// benchmarks. `--all-targets` leaves out the suites, which have `test = false`.
pub(crate) const EVERY_TARGET: [&[&str]; 2] = [
    &["--workspace", "--all-targets"],
    &["--workspace", "--test", "*"],
];

/// A step.
pub(crate) struct Step {
    /// The name on the command line.
    pub(crate) name: &'static str,
    /// What the step checks.
    pub(crate) about: &'static str,
    pub(crate) run: fn() -> Outcome,
}

impl Step {
    pub(crate) const fn new(name: &'static str, about: &'static str, run: fn() -> Outcome) -> Step {
        Step { name, about, run }
    }
}

/// The result of a step.
pub(crate) type Outcome = Result<(), Stop>;

/// Why a step did not pass.
pub(crate) enum Stop {
    /// The step cannot run on this machine, with the reason.
    Skipped(String),
    /// The step failed, with the output of its command.
    Failed(String),
}

impl From<String> for Stop {
    fn from(output: String) -> Stop {
        Stop::Failed(output)
    }
}

/// Stops a step whose tool is missing. That is a failure in continuous integration.
pub(crate) fn missing(problem: String) -> Stop {
    if needs::strict() {
        Stop::Failed(problem)
    } else {
        Stop::Skipped(problem)
    }
}

/// Runs all parts of a step, also after one has failed.
pub(crate) fn all(parts: impl IntoIterator<Item = Result<(), String>>) -> Outcome {
    let failures: Vec<String> = parts.into_iter().filter_map(Result::err).collect();
    if failures.is_empty() {
        Ok(())
    } else {
        Err(Stop::Failed(failures.join("\n")))
    }
}

/// Runs a command, and returns its output as the error if it fails.
pub(crate) fn run(command: &mut Command) -> Result<(), String> {
    let Output {
        status,
        stdout,
        stderr,
    } = output(command)?;
    if status.success() {
        return Ok(());
    }
    Err(format!(
        "{command:?} ended with {status}\n{}",
        String::from_utf8_lossy(&[stdout, stderr].concat())
    ))
}

/// Runs a command, whatever its exit status.
pub(crate) fn output(command: &mut Command) -> Result<Output, String> {
    command
        .stdin(Stdio::null())
        .output()
        .map_err(|error| format!("starting {command:?} failed: {error}"))
}

/// Runs a command, and returns the JSON that it prints.
pub(crate) fn json(command: &mut Command) -> Result<Value, String> {
    let printed = output(command)?;
    serde_json::from_slice(&printed.stdout).map_err(|error| {
        format!(
            "{command:?} printed no JSON: {error}\n{}",
            String::from_utf8_lossy(&printed.stderr)
        )
    })
}

/// Returns what `cargo metadata` prints with these arguments.
pub(crate) fn metadata(arguments: &[&str]) -> Result<Value, String> {
    json(cargo(&["metadata", "--format-version=1"]).args(arguments))
}
