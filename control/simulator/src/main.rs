//! Deterministic simulation of a cluster of servers: `control/simulator/README.md`.
//!
//! The nodes are the real ones from `Cluster` down, on a simulated `network`, `disk` and `system`.
//! A `scenario` runs `clients` and `faults` against them; `invariants` are checked after every step
//! and the `history` at the end. In that of the `operator`, faults last and the servers change.
//!
//! A seed determines the whole run. Everything runs on one thread, and the order of all draws of
//! random numbers is part of the run: a change that reorders them makes each seed another run.

#[path = "../../../tests/cluster/linear/checker.rs"]
mod checker;
mod clients;
mod datacenters;
mod disk;
mod faults;
mod heartbeats;
mod history;
mod invariants;
mod network;
mod node;
mod operator;
mod recovery;
mod scenario;
mod scheduler;
mod search;
mod surroundings;
mod system;

use std::process::ExitCode;

use anyhow::Result;
use clap::Parser;

use crate::scenario::Scenario;

/// Simulate clusters under faults
#[derive(Parser)]
struct Arguments {
    /// Run this one seed
    #[arg(long, conflicts_with_all = ["seeds", "first"])]
    seed: Option<u64>,
    /// Print the log of that run, with a filter such as info,simulate=debug
    #[arg(long, requires = "seed")]
    log: Option<String>,
    /// Number of seeds
    #[arg(long, default_value_t = 1000)]
    seeds: u64,
    /// First of the seeds
    #[arg(long, default_value_t = 1)]
    first: u64,
    /// Run only this scenario [default: the seed chooses one]
    #[arg(long)]
    scenario: Option<Scenario>,
    /// Switch a known bug on and search for it; `all` takes one after the other
    #[cfg(feature = "bugs")]
    #[arg(long)]
    bug: Option<String>,
}

fn main() -> Result<ExitCode> {
    let arguments = Arguments::parse();
    let seeds = arguments.first..arguments.first.saturating_add(arguments.seeds);
    #[cfg(feature = "bugs")]
    if let Some(name) = &arguments.bug {
        use callboard_consensus::bugs::Bug;
        let bugs: Vec<Bug> = Bug::ALL
            .into_iter()
            .filter(|bug| name == "all" || format!("{bug:?}") == *name)
            .collect();
        match (arguments.seed, &bugs[..]) {
            (Some(_), [bug]) => bug.switch_on(),
            (None, [_, ..]) => return search::expect_findings(&seeds, &bugs),
            _ => anyhow::bail!("--bug {name}: expected one of {:?}", Bug::ALL),
        }
    }
    match arguments.seed {
        Some(seed) => scenario::run(seed, arguments.scenario, arguments.log),
        None => search::expect_no_finding(&seeds, arguments.scenario),
    }
}
