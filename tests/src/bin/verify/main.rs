//! `cargo verify`: every check of this repository, in order, with the time of each step.
//!
//! It stops at the first step that fails and prints that step's output. Continuous integration runs the same program.
//! `cargo verify` runs all steps, `cargo verify tidy wire` only the named ones, and `cargo verify --list` lists them.
//! `cargo verify long` does the same with the steps that take too long for continuous integration.
#![allow(clippy::print_stdout, reason = "a command-line program prints its result")]

mod background;
mod install;
mod long;
mod semver;
mod steps;

use std::process::ExitCode;
use std::time::{Duration, Instant};

use background::Background;
use steps::{Outcome, Step};

fn main() -> ExitCode {
    let mut arguments = std::env::args().skip(1).peekable();
    let (command, steps) = match arguments.next_if_eq("long") {
        Some(_) => ("cargo verify long", long::all()),
        None => ("cargo verify", steps::all()),
    };
    let names: Vec<String> = arguments.collect();
    if names.iter().any(|name| name == "--list") {
        for step in &steps {
            println!("{:<12} {}", step.name, step.about);
        }
        return ExitCode::SUCCESS;
    }
    if let Some(unknown) = names.iter().find(|name| steps.iter().all(|step| step.name != name.as_str())) {
        println!("unknown step {unknown:?}; `{command} --list` lists the steps");
        return ExitCode::from(2);
    }
    let start = Instant::now();
    let mut results = Vec::new();
    let wanted = |step: &&Step| names.is_empty() || names.iter().any(|name| name == step.name);
    let wanted: Vec<&Step> = steps.iter().filter(wanted).collect();
    let program = std::env::current_exe().expect("a process knows its program");
    let mut background = Vec::new();
    for step in &wanted {
        let beginning = wanted.iter().filter(|other| names.is_empty() && other.begins_with == Some(step.name));
        background.push(Background::start(&program, beginning.map(|other| other.name).collect()));
        let in_background = background.iter_mut().find_map(|group| group.wait_for(step.name));
        let (outcome, elapsed) = in_background.unwrap_or_else(|| run(step));
        let is_failed = matches!(outcome, Outcome::Failed(_));
        results.push((step.name, outcome, elapsed));
        if is_failed {
            break;
        }
    }
    background.into_iter().for_each(Background::stop);
    summary(command, &results, start.elapsed())
}

fn run(step: &Step) -> (Outcome, Duration) {
    println!("── {} · {}", step.name, step.about);
    let start = Instant::now();
    let outcome = (step.run)();
    let elapsed = start.elapsed();
    match &outcome {
        Outcome::Passed => println!("   {} passed in {:.1} s", step.name, elapsed.as_secs_f64()),
        Outcome::Skipped(reason) => println!("   {} skipped: {reason}", step.name),
        Outcome::Failed(output) => println!("{output}\n   {} FAILED after {:.1} s", step.name, elapsed.as_secs_f64()),
    }
    (outcome, elapsed)
}

fn summary(command: &str, results: &[(&str, Outcome, Duration)], total: Duration) -> ExitCode {
    println!("\n{:<12} {:>8}  result", "step", "seconds");
    let mut failed = None;
    for (name, outcome, elapsed) in results {
        let result = match outcome {
            Outcome::Passed => "passed",
            Outcome::Skipped(_) => "skipped",
            Outcome::Failed(_) => {
                failed = Some(name);
                "FAILED"
            }
        };
        println!("{name:<12} {:>8.1}  {result}", elapsed.as_secs_f64());
    }
    println!("{:<12} {:>8.1}", "total", total.as_secs_f64());
    match failed {
        None => {
            println!("\nall steps passed or were skipped");
            ExitCode::SUCCESS
        }
        Some(name) => {
            println!("\n{name} failed: see its output above, and run it alone with `{command} {name}`");
            ExitCode::FAILURE
        }
    }
}
