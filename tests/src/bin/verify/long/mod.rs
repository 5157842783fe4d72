//! `cargo verify long`: further builds, upgrades, peripheral clients, random seeds and soaks.
//! Together they take half a day, so they run in rotation.
//!
//! `steps` lists them in groups, and `runs` has the longer ones. `record` knows where each has last
//! passed, and `changes` what has changed since. `rotation` chooses from that what `request` asks
//! for.

mod changes;
mod record;
mod request;
mod rotation;
mod runs;
mod steps;

use std::process::ExitCode;
use std::time::Instant;

use callboard_tests::binaries::workspace;

use self::changes::Repository;
use self::record::Record;
use self::request::{Request, USAGE};
use self::rotation::{Candidate, Rotation};
use self::steps::{GROUPS, LongStep};
use crate::report::{self, Report};
use crate::step::Step;
use crate::steps::INSTALL;

const COMMAND: &str = "cargo verify long";

/// Returns the step of a name.
pub(crate) fn find(name: &str) -> Option<&'static Step> {
    let mut steps = GROUPS.iter().flat_map(|group| group.steps);
    Some(&steps.find(|long| long.step.name == name)?.step)
}

/// Runs or lists the steps that the arguments ask for.
pub(crate) fn main(arguments: &[String]) -> Result<ExitCode, String> {
    let request = Request::parse(arguments)?;
    let repository = Repository::at(workspace());
    let record = Record::read(workspace())?;
    let candidates = rotation::candidates(GROUPS, &request, &record, &repository)?;

    if request.lists {
        println!("{USAGE}");
        print_by_group(&candidates);
        return Ok(ExitCode::SUCCESS);
    }

    let start = Instant::now();
    let mut reports = Vec::new();
    if request.installs {
        reports.push(report::run(INSTALL.name, INSTALL.about, INSTALL.run));
    }
    let mut rotation = Rotation::new(candidates, request.time);
    while let Some(long) = rotation.next(start.elapsed()) {
        reports.push(run_and_record(long, &repository)?);
    }

    print_left(&rotation.left());
    if reports.is_empty() {
        println!("no step was run");
        return Ok(ExitCode::SUCCESS);
    }
    Ok(report::summary(COMMAND, &reports, start.elapsed()))
}

/// Runs a step. A pass is written at once, so that it outlasts an interrupted run.
fn run_and_record(long: &LongStep, repository: &Repository) -> Result<Report, String> {
    let before = repository.clean_commit();
    let report = report::run(long.step.name, long.step.about, long.step.run);
    if report.outcome.is_err() {
        return Ok(report);
    }

    match tested_commit(long, before, repository) {
        Ok(commit) => {
            // Another run may have recorded a step meanwhile.
            let mut record = Record::read(workspace())?;
            record.note_pass(long.step.name, &commit);
            record.write(workspace())?;
            println!("   recorded in {}; commit that file", record::FILE);
        }
        Err(reason) => println!("   not recorded: {reason}"),
    }
    Ok(report)
}

/// Returns the commit that a step has tested in full, or why there is none. `before` is the commit
/// at its start.
fn tested_commit(
    long: &LongStep,
    before: Result<String, String>,
    repository: &Repository,
) -> Result<String, String> {
    if let Some(variable) = long.length_variable
        && std::env::var_os(variable).is_some()
    {
        return Err(format!("{variable} has changed its length"));
    }

    let commit = repository.clean_commit()?;
    if before? != commit {
        return Err("the commit changed while it ran".to_owned());
    }
    Ok(commit)
}

fn print_by_group(candidates: &[Candidate]) {
    for group in GROUPS {
        let members: Vec<&Candidate> = candidates
            .iter()
            .filter(|candidate| candidate.group.name == group.name)
            .collect();
        if members.is_empty() {
            continue;
        }

        println!("\n{}: needs {}", group.name, group.needs);
        if group.build_minutes > 0 {
            let minutes = group.build_minutes;
            println!("  (their common build takes about {minutes} minutes)");
        }
        for candidate in members {
            println!("  {candidate}");
            println!("  {:<12} {}", "", candidate.long.step.about);
        }
    }
}

fn print_left(left: &[Candidate]) {
    if left.is_empty() {
        return;
    }

    println!(
        "\nleft for later, about {} minutes with their builds:",
        rotation::minutes_for(left)
    );
    for candidate in left {
        println!("  {candidate}");
    }
}
