//! `cargo verify`: the lints, and the tests that `cargo test` leaves out, with the time of each step.
//!
//! It runs all steps and prints the output of those that fail. `cargo verify --list` lists the
//! steps. Arguments name steps, test binaries or their top modules: `cargo verify clippy interop
//! wire`. `cargo verify long` has the steps that take too long for continuous integration.
#![allow(
    clippy::print_stdout,
    reason = "a command-line program prints its result"
)]

mod book;
mod build_cost;
mod docker;
mod documented;
mod features;
mod fuzz;
mod install;
mod long;
mod nextest;
mod report;
mod step;
mod steps;
mod suites;
mod systems;

use std::process::ExitCode;
use std::time::Instant;

use report::Report;
use step::Step;
use steps::{INSTALL, STEPS};

const COMMAND: &str = "cargo verify";

/// Long steps that scripts may also name without `long`.
const ALIASES: [&str; 2] = ["features", "fuzz-targets"];

fn main() -> ExitCode {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    let ended = match arguments.split_first() {
        Some((first, rest)) if first == "long" => long::main(rest),
        _ => verify(&arguments),
    };

    ended.unwrap_or_else(|problem| {
        println!("{problem}");
        ExitCode::from(2)
    })
}

/// Runs the named steps, or all steps. A name that is no step selects tests.
fn verify(names: &[String]) -> Result<ExitCode, String> {
    let asks_for_help = |name: &String| ["--list", "--help", "-h"].contains(&name.as_str());
    if names.iter().any(asks_for_help) {
        print_help();
        return Ok(ExitCode::SUCCESS);
    }

    let is_named = |step: &&Step| names.iter().any(|name| name == step.name);
    let own = STEPS
        .iter()
        .filter(|step| names.is_empty() || is_named(step));
    let aliased = ALIASES.into_iter().filter_map(long::find).filter(is_named);
    let steps: Vec<&Step> = own.chain(aliased).collect();

    let tests: Vec<&String> = names
        .iter()
        .filter(|name| steps.iter().all(|step| step.name != *name))
        .collect();
    let is_identifier = |name: &str| name.chars().all(|c| c.is_alphanumeric() || c == '_');
    if let Some(unknown) = tests.iter().find(|name| !is_identifier(name)) {
        return Err(format!(
            "unknown step {unknown:?}; `{COMMAND} --list` lists the steps"
        ));
    }

    let start = Instant::now();
    let mut reports = run_steps(&steps);
    for name in tests {
        let about = "the tests with this name";
        reports.push(report::run(name, about, || suites::named(name)));
    }
    Ok(report::summary(COMMAND, &reports, start.elapsed()))
}

/// The installation mostly waits for downloads, so it starts at once, beside the lints. It ends
/// before any test starts.
fn run_steps(steps: &[&Step]) -> Vec<Report> {
    std::thread::scope(|scope| {
        let installs = steps.iter().any(|step| step.name == INSTALL.name);
        let mut installing = installs.then(|| scope.spawn(INSTALL.run));

        let mut reports = Vec::new();
        for step in steps {
            reports.push(match installing.take_if(|_| step.name == INSTALL.name) {
                Some(thread) => report::run(step.name, step.about, || {
                    thread.join().expect("the installation does not panic")
                }),
                None => report::run(step.name, step.about, step.run),
            });
        }
        reports
    })
}

fn print_help() {
    println!("Usage: {COMMAND} [STEP]...\n");
    for step in STEPS {
        println!("{:<12} {}", step.name, step.about);
    }
    println!(
        "\nAny other name runs all tests of that test binary or top module, such as `interop` or \
         `wire`.\n`{COMMAND} long --list` lists the long steps."
    );
}
