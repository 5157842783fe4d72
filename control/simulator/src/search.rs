//! Runs many seeds. Each has a process of its own, because libraries keep counters and random
//! numbers in globals.

use std::num::NonZero;
use std::ops::Range;
use std::process::{Command, ExitCode};
use std::thread;
use std::time::Instant;

use anyhow::Result;
use clap::ValueEnum as _;
use parking_lot::Mutex;

use crate::scenario::Scenario;

/// The number of findings after which a search ends.
const FINDINGS_MAX: usize = 10;

pub(crate) fn expect_no_finding(
    seeds: &Range<u64>,
    scenario: Option<Scenario>,
) -> Result<ExitCode> {
    let scenario = scenario.and_then(|scenario| scenario.to_possible_value());
    let flag = scenario.map(|scenario| format!("--scenario={}", scenario.get_name()));

    let begun = Instant::now();
    let findings = search(seeds, flag.as_deref().as_slice(), FINDINGS_MAX)?;
    let flag = flag.map(|flag| format!(" {flag}")).unwrap_or_default();
    let profile = if cfg!(debug_assertions) {
        ""
    } else {
        " --profile simulation"
    };
    for (seed, finding) in &findings {
        println!("seed {seed}: {finding}");
        println!(
            "  replay: cargo run{profile} --bin simulate -- --seed {seed}{flag} --log \
             info,openraft=off"
        );
    }
    if !findings.is_empty() {
        return Ok(ExitCode::FAILURE);
    }
    println!(
        "{} seeds without a finding in {:.0?}",
        seeds.end - seeds.start,
        begun.elapsed()
    );
    Ok(ExitCode::SUCCESS)
}

/// Prints the first seed that finds each bug, and has no finding without it.
#[cfg(feature = "bugs")]
pub(crate) fn expect_findings(
    seeds: &Range<u64>,
    bugs: &[callboard_consensus::bugs::Bug],
) -> Result<ExitCode> {
    let mut code = ExitCode::SUCCESS;
    for bug in bugs {
        match search(seeds, &["--bug", &format!("{bug:?}")], 1)?.first() {
            Some((seed, finding)) => {
                anyhow::ensure!(
                    run(*seed, &[])?.is_none(),
                    "seed {seed} has a finding without {bug:?} too"
                );
                println!(
                    "{bug:?}: found by seed {seed}: {}",
                    finding.lines().next().unwrap_or_default()
                );
            }
            None => {
                println!("{bug:?}: NOT FOUND by the seeds {seeds:?}");
                code = ExitCode::FAILURE;
            }
        }
    }
    Ok(code)
}

/// Runs the simulation for a range of seeds on all cores, until `enough` of them have failed.
/// Returns each failed seed with its finding, sorted by seed.
fn search(seeds: &Range<u64>, arguments: &[&str], enough: usize) -> Result<Vec<(u64, String)>> {
    let seeds = Mutex::new(seeds.clone());
    let findings = Mutex::new(Vec::new());

    // Each worker takes the next seed, until the seeds run out or there are enough findings.
    let next = || {
        seeds
            .lock()
            .next()
            .filter(|_| findings.lock().len() < enough)
    };
    let work = || {
        while let Some(seed) = next() {
            let finding = run(seed, arguments)?;
            findings
                .lock()
                .extend(finding.map(|finding| (seed, finding)));
        }
        anyhow::Ok(())
    };

    thread::scope(|scope| {
        let cores = thread::available_parallelism().map_or(1, NonZero::get);
        let workers: Vec<_> = (0..cores).map(|_| scope.spawn(work)).collect();
        workers
            .into_iter()
            .try_for_each(|worker| worker.join().expect("a worker does not panic"))
    })?;

    let mut findings = findings.into_inner();
    findings.sort();
    Ok(findings)
}

fn run(seed: u64, arguments: &[&str]) -> Result<Option<String>> {
    let output = Command::new(std::env::current_exe()?)
        .args(["--seed", &seed.to_string()])
        .args(arguments)
        .output()?;
    Ok(
        (!output.status.success()).then(|| match String::from_utf8_lossy(&output.stderr).trim() {
            "" => output.status.to_string(),
            finding => finding.to_owned(),
        }),
    )
}
