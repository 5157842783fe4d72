//! `cargo verify`: the lints, and the tests that `cargo test` ignores, with the time of each step.
//!
//! It runs all steps and prints the output of those that fail. `cargo verify --list` lists the
//! steps. Arguments name steps, test binaries or their top modules: `cargo verify clippy interop
//! wire`. `cargo verify long` does the same with the steps that take too long for continuous
//! integration.
#![allow(
    clippy::print_stdout,
    reason = "a command-line program prints its result"
)]

mod book;
mod docker;
mod features;
mod fuzz;
mod install;
mod long;
mod nextest;
mod semver;
mod step;
mod steps;
mod systems;

use std::process::ExitCode;
use std::time::{Duration, Instant};

use step::{Outcome, Step, Stop};

/// The name, outcome and duration of a step.
type Report<'a> = (&'a str, Outcome, Duration);

/// Long steps that scripts may also name without `long`.
const ALIASES: [&str; 3] = ["features", "fuzz-targets", "semver"];

/// Runs the named steps, or all steps. Without `long`, a name that is no step selects tests.
fn main() -> ExitCode {
    let mut arguments = std::env::args().skip(1).peekable();
    let is_long = arguments.next_if_eq("long").is_some();
    let (command, steps) = if is_long {
        ("cargo verify long", long::STEPS)
    } else {
        ("cargo verify", steps::STEPS)
    };
    let names: Vec<String> = arguments.collect();

    if names
        .iter()
        .any(|name| ["--list", "--help", "-h"].contains(&name.as_str()))
    {
        println!("Usage: {command} [STEP]...\n");
        for step in steps {
            println!("{:<12} {}", step.name, step.about);
        }
        if !is_long {
            println!(
                "\nAny other name runs all tests of that test binary or top module, such as \
                 `interop` or `wire`."
            );
        }
        return ExitCode::SUCCESS;
    }

    // The names become steps to run, and `suites`: the names of test binaries or modules.
    let is_named = |step: &Step| names.iter().any(|name| name == step.name);
    let aliased = long::STEPS
        .iter()
        .filter(|step| !is_long && ALIASES.contains(&step.name) && is_named(step));
    let steps: Vec<&Step> = steps.iter().chain(aliased).collect();
    let suites: Vec<&String> = names
        .iter()
        .filter(|name| steps.iter().all(|step| step.name != *name))
        .collect();
    if let Some(unknown) = suites
        .iter()
        .find(|name| is_long || !name.chars().all(|c| c.is_alphanumeric() || c == '_'))
    {
        println!("unknown step {unknown:?}; `{command} --list` lists the steps");
        return ExitCode::from(2);
    }

    let start = Instant::now();
    let reports: Vec<Report<'_>> = std::thread::scope(|scope| {
        // The installation mostly waits for downloads, so it starts at once, beside the lints. It
        // ends before any test starts.
        let is_wanted = |step: &Step| names.is_empty() || is_named(step);
        let mut installing = is_wanted(&steps::INSTALL).then(|| scope.spawn(steps::INSTALL.run));
        let wanted = steps.iter().filter(|step| is_wanted(step));
        let wanted =
            wanted.map(
                |step| match installing.take_if(|_| step.name == steps::INSTALL.name) {
                    Some(thread) => run(step.name, step.about, || {
                        thread.join().expect("the installation does not panic")
                    }),
                    None => run(step.name, step.about, step.run),
                },
            );
        wanted
            .chain(
                suites
                    .iter()
                    .map(|name| run(name, "the tests with this name", || steps::suite(name))),
            )
            .collect()
    });
    summary(command, &reports, start.elapsed())
}

fn run<'a>(name: &'a str, about: &str, step: impl FnOnce() -> Outcome) -> Report<'a> {
    println!("── {name} · {about}");
    let start = Instant::now();
    let outcome = step();
    let elapsed = start.elapsed();
    match &outcome {
        Ok(()) => println!("   {name} passed in {:.1} s", elapsed.as_secs_f64()),
        Err(Stop::Skipped(reason)) => println!("   {name} skipped: {reason}"),
        Err(Stop::Failed(output)) => println!(
            "{output}\n   {name} FAILED after {:.1} s",
            elapsed.as_secs_f64()
        ),
    }
    (name, outcome, elapsed)
}

fn summary(command: &str, results: &[Report<'_>], total: Duration) -> ExitCode {
    println!("\n{:<12} {:>8}  result", "step", "seconds");
    let mut failed = Vec::new();
    for (name, outcome, elapsed) in results {
        let result = match outcome {
            Ok(()) => "passed",
            Err(Stop::Skipped(_)) => "skipped",
            Err(Stop::Failed(_)) => {
                failed.push(*name);
                "FAILED"
            }
        };
        println!("{name:<12} {:>8.1}  {result}", elapsed.as_secs_f64());
    }
    println!("{:<12} {:>8.1}", "total", total.as_secs_f64());
    if failed.is_empty() {
        println!("\nall steps passed or were skipped");
        return ExitCode::SUCCESS;
    }
    println!(
        "\nthe output of the failed steps is above; run them alone with `{command} {}`",
        failed.join(" ")
    );
    ExitCode::FAILURE
}
