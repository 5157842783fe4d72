//! Runs a step, and prints its result and its time.

use std::process::ExitCode;
use std::time::{Duration, Instant};

use crate::step::{Outcome, Stop};

/// A step that has ended.
pub(crate) struct Report {
    name: String,
    pub(crate) outcome: Outcome,
    elapsed: Duration,
}

/// Runs a step. Prints its output only if it fails.
pub(crate) fn run(name: &str, about: &str, step: impl FnOnce() -> Outcome) -> Report {
    println!("── {name} · {about}");
    let start = Instant::now();
    let outcome = step();
    let elapsed = start.elapsed();

    let seconds = elapsed.as_secs_f64();
    match &outcome {
        Ok(()) => println!("   {name} passed in {seconds:.1} s"),
        Err(Stop::Skipped(reason)) => println!("   {name} skipped: {reason}"),
        Err(Stop::Failed(output)) => println!("{output}\n   {name} FAILED after {seconds:.1} s"),
    }
    Report {
        name: name.to_owned(),
        outcome,
        elapsed,
    }
}

/// Prints the table of all steps, and returns the exit code of `command`.
pub(crate) fn summary(command: &str, reports: &[Report], total: Duration) -> ExitCode {
    println!("\n{:<12} {:>8}  result", "step", "seconds");
    let mut failed = Vec::new();
    for report in reports {
        let result = match report.outcome {
            Ok(()) => "passed",
            Err(Stop::Skipped(_)) => "skipped",
            Err(Stop::Failed(_)) => {
                failed.push(report.name.as_str());
                "FAILED"
            }
        };
        let seconds = report.elapsed.as_secs_f64();
        println!("{:<12} {seconds:>8.1}  {result}", report.name);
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
