//! Runs tests with cargo-nextest, which compiles first and then schedules them as
//! `.config/nextest.toml` says.
//!
//! A test that ends with an unmet need is reported as ignored, with the reason. No test is retried.

use std::collections::BTreeMap;
use std::process::Command;

use callboard_tests::binaries::{BIN_DIR_VARIABLE, build_command};
use callboard_tests::cargo::{cargo, cargo_by};
use callboard_tests::needs::{self, MISSING, UNAVAILABLE};
use callboard_tests::tools::Source;
use serde_json::Value;

use crate::install;
use crate::step::{self, Outcome, Stop};

/// The tests that only `cargo verify long` runs.
pub(crate) const LONG: &str =
    "((kind(test) or package(callboard-release)) and test(/^upgrade::|::long_/))";

/// Nextest's exit code when all tests ran and some failed.
const TESTS_FAILED: i32 = 100;

/// The number of tests whose time is printed.
const SLOWEST: usize = 20;

const VERSION: &str = "0.9.132";

/// How the control node and the sidecar are built. The tests are always those that `cargo test`
/// builds.
#[derive(Clone, Copy)]
pub(crate) enum Build {
    Debug,
    Release,
}

/// The arguments that select the test binaries. Cargo's default would leave out the suites, which
/// have `test = false`. Other programs than this one have no ignored tests, as a tidy test checks.
pub(crate) const ALL_BINARIES: &[&str] = &["--lib", "--bin", "verify", "--test", "*"];

/// Builds the programs, and returns a command that runs the tests of a filter expression, the
/// ignored ones too.
pub(crate) fn command(build: Build, filter: &str) -> Result<Command, Stop> {
    let mut command = run_command(build, filter)?;
    command.args(ALL_BINARIES);
    Ok(command)
}

/// The same for one test binary. No other is built.
pub(crate) fn command_for(binary: &str, build: Build, filter: &str) -> Result<Command, Stop> {
    let mut command = run_command(build, filter)?;
    command.args(["--test", binary]);
    Ok(command)
}

/// Installs nextest, and returns one of its commands for the whole workspace.
pub(crate) fn nextest(subcommand: &str) -> Result<Command, Stop> {
    let sources = [Source::Conda(VERSION), Source::Crate(VERSION)];
    let mut command = cargo_by(&install::cargo_tool("cargo-nextest", &sources)?);
    command.args(["nextest", subcommand, "--workspace", "--cargo-quiet"]);
    command.arg("--run-ignored=all");
    Ok(command)
}

fn run_command(build: Build, filter: &str) -> Result<Command, Stop> {
    step::run(&mut build_command())?;
    let directory = match build {
        Build::Debug => "debug",
        Build::Release => {
            // Each package is built by itself, as `cargo install` does it. So it has the same
            // features, and can share that build.
            for package in ["callboard-control", "callboard-sidecar"] {
                step::run(&mut cargo(&[
                    "build",
                    "--quiet",
                    "--release",
                    "--package",
                    package,
                ]))?;
            }
            "release"
        }
    };

    let mut command = nextest("run")?;
    command.args(["--filterset", filter]);
    command
        .args(["--message-format", "libtest-json", "--color", "never"])
        .env("NEXTEST_EXPERIMENTAL_LIBTEST_JSON", "1");

    // The tests take the binaries that were built above, instead of building them each.
    let this_binary = std::env::current_exe().expect("the path of this binary is known");
    command.env(
        BIN_DIR_VARIABLE,
        this_binary
            .ancestors()
            .nth(2)
            .expect("the binary is in a target directory")
            .join(directory),
    );
    Ok(command)
}

/// Runs a [`command`]. It passes even if some of its tests cannot run on this machine.
pub(crate) fn run(command: &mut Command) -> Outcome {
    run_and_print(command).map(|_ignored| ())
}

/// Runs a [`command`], which passes only if all of its tests have run.
pub(crate) fn run_whole(command: &mut Command) -> Outcome {
    match run_and_print(command)? {
        0 => Ok(()),
        ignored => Err(Stop::Skipped(format!(
            "{ignored} of its tests cannot run on this machine; the others passed"
        ))),
    }
}

/// Runs nextest with JSON output, and returns the number of tests that cannot run. Prints the
/// measurements that tests log on lines starting with `figure:`, the slowest tests, and the totals.
fn run_and_print(command: &mut Command) -> Result<usize, Stop> {
    let output = step::output(command)?;
    let log = String::from_utf8_lossy(&output.stderr);
    let tally = Tally::of(&String::from_utf8_lossy(&output.stdout), needs::strict());

    log.lines()
        .map(str::trim)
        .filter(|line| line.starts_with("figure:"))
        .for_each(|line| println!("   {line}"));
    println!("   slowest tests:");
    tally
        .slowest
        .iter()
        .for_each(|(seconds, name)| println!("   {seconds:>8.1} s  {name}"));
    for (reason, names) in &tally.ignored {
        println!("   ignored, needs {reason}:");
        for name in names {
            println!("      {name}");
        }
    }
    let ignored: usize = tally.ignored.values().map(Vec::len).sum();
    println!(
        "   {} passed, {} failed, {ignored} ignored",
        tally.passed,
        tally.failed.len()
    );

    if !tally.failed.is_empty() {
        return Err(Stop::Failed(tally.failed.join("\n")));
    }

    // A test that lacks software or root on this machine fails for nextest, but counts as ignored
    // here. Any other unsuccessful exit of nextest is an error.
    let is_explained =
        output.status.success() || (output.status.code() == Some(TESTS_FAILED) && ignored > 0);
    if !is_explained {
        return Err(Stop::Failed(format!(
            "{command:?} ended with {}\n{log}",
            output.status
        )));
    }
    if tally.passed == 0 {
        Err(Stop::Skipped("no test can run on this machine".to_owned()))
    } else {
        Ok(ignored)
    }
}

/// The results of a run.
#[derive(Default)]
struct Tally {
    passed: usize,
    /// The name and output of each failed test.
    failed: Vec<String>,
    /// The names of the tests that cannot run, by their unmet need.
    ignored: BTreeMap<String, Vec<String>>,
    /// The seconds and names of the slowest tests, the slowest first.
    slowest: Vec<(f64, String)>,
}

impl Tally {
    /// Counts the results in nextest's events, one JSON object a line. A test that lacks something
    /// on this machine counts as ignored. With `is_strict`, it counts as failed if that could be
    /// installed.
    fn of(events: &str, is_strict: bool) -> Tally {
        let mut tally = Tally::default();
        for line in events.lines() {
            let Ok(event) = serde_json::from_str::<Value>(line) else {
                tally.failed.push(format!("unreadable result: {line}"));
                continue;
            };
            let text = |field: &str| event[field].as_str().unwrap_or_default();
            // A test that lacks something on this machine fails, and names that need in its output.
            let unmet = text("stdout").lines().find_map(|line| {
                line.strip_prefix(UNAVAILABLE)
                    .or_else(|| line.strip_prefix(MISSING).filter(|_| !is_strict))
            });

            if let ("test", Some(seconds)) = (text("type"), event["exec_time"].as_f64()) {
                tally.slowest.push((seconds, text("name").to_owned()));
            }
            match (text("type"), text("event"), unmet) {
                ("test", "ok", _) => tally.passed += 1,
                ("test", "failed", Some(need)) => {
                    tally
                        .ignored
                        .entry(need.to_owned())
                        .or_default()
                        .push(text("name").to_owned());
                }
                ("test", "failed", None) => {
                    tally.failed.push(format!(
                        "FAILED {} {}\n{}",
                        text("name"),
                        text("reason"),
                        text("stdout")
                    ));
                }
                _ => {}
            }
        }

        tally.slowest.sort_by(|a, b| b.0.total_cmp(&a.0));
        tally.slowest.truncate(SLOWEST);
        tally
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn an_unmet_need_is_never_a_pass() {
        let event = |event: &str, message: &str| {
            json!({
                "type": "test",
                "event": event,
                "name": "a",
                "stdout": format!("panicked:\n{message}\n"),
            })
            .to_string()
        };
        let events = [
            event("started", ""),
            event("ok", ""),
            event("failed", "1 != 2"),
            event("failed", &format!("{MISSING}root")),
            event("failed", &format!("{UNAVAILABLE}go")),
        ];
        for (is_strict, failed, ignored) in [(false, 1, &["go", "root"][..]), (true, 2, &["go"])] {
            let tally = Tally::of(&events.join("\n"), is_strict);
            assert_eq!((tally.passed, tally.failed.len()), (1, failed));
            assert!(tally.ignored.keys().eq(ignored));
        }
    }

    #[test]
    fn the_twenty_slowest_tests_are_kept() {
        let event = |kind: &str, seconds: u32| {
            json!({"type": kind, "event": "ok", "name": "a", "exec_time": seconds}).to_string()
        };
        let events: Vec<String> = (1..=30)
            .map(|seconds| event("test", seconds))
            .chain([event("suite", 99)])
            .collect();
        let slowest = Tally::of(&events.join("\n"), true).slowest;
        assert!(
            slowest
                .iter()
                .map(|(seconds, _)| *seconds)
                .eq((11..=30).rev().map(f64::from)),
            "{slowest:?}"
        );
    }
}
