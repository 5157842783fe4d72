//! All policies in six scenarios. Prequal is close to an ideal balancer, and never worse than the
//! power of two choices.
//!
//! The scenarios are difficult for policies that only know their own calls: many clients with few
//! calls each, servers of different speed, and changing speeds. `cargo test --test sdk
//! -- simulation::policies --include-ignored --nocapture` prints the table; with `--release`, more
//! requests are sent.

use std::collections::BTreeMap;
use std::thread;

use callboard::balance::Policy;

use crate::simulation::world::{Chooser, Scenario, World, quantile};

const SEED: u64 = 20_240_416;
/// The least number of requests per scenario and policy, and per client, so that the long-term
/// behaviour dominates.
const REQUESTS: usize = if cfg!(debug_assertions) {
    60_000
} else {
    400_000
};
const PER_CLIENT: usize = 300;
/// The limit for Prequal's p99, relative to the ideal balancer.
const ORACLE_RATIO: f64 = 1.25;
/// Percentiles this close are a tie: with one client and equal servers, both policies are within 2
/// % of the ideal.
const TIE_RATIO: f64 = 1.01;

const EQUAL: Scenario = Scenario {
    name: "",
    clients: 1,
    servers: 100,
    slow: 0,
    factor: 3.0,
    shuffle: None,
    utilisation: 0.75,
};
const MIXED: Scenario = Scenario { slow: 20, ..EQUAL };

const SCENARIOS: [Scenario; 6] = [
    Scenario {
        name: "1 client, equal servers, 75 %",
        ..EQUAL
    },
    Scenario {
        name: "50 clients, equal, 75 %",
        clients: 50,
        ..EQUAL
    },
    Scenario {
        name: "50 clients, 20 % of servers 3x slow, 75 %",
        clients: 50,
        ..MIXED
    },
    Scenario {
        name: "the same, others slow every 500 ms",
        clients: 50,
        shuffle: Some(500_000),
        ..MIXED
    },
    Scenario {
        name: "500 clients, 20 % 3x slow, 85 %",
        clients: 500,
        utilisation: 0.85,
        ..MIXED
    },
    Scenario {
        name: "5 clients, equal, 90 %",
        clients: 5,
        utilisation: 0.9,
        ..EQUAL
    },
];

fn choosers() -> Vec<(&'static str, Chooser)> {
    vec![
        ("random", Chooser::Sdk(Policy::Random)),
        ("rr", Chooser::Sdk(Policy::RoundRobin)),
        ("p2c", Chooser::Sdk(Policy::LeastRequest { scan_max: 0 })),
        ("peak ewma", Chooser::Sdk(Policy::PeakEwma)),
        ("no probes", Chooser::Unreported),
        ("prequal", Chooser::Sdk(Policy::PREQUAL)),
        ("oracle", Chooser::Oracle),
    ]
}

/// Runs all balancers in parallel, a thread each. Returns p99 in milliseconds and probes per
/// request.
fn compare(scenario: Scenario) -> BTreeMap<&'static str, (f64, f64)> {
    let run = |chooser: &Chooser| {
        let mut world = World::new(scenario, chooser, SEED);
        let requests = REQUESTS.max(scenario.clients * PER_CLIENT);
        let p99 = quantile(world.run(requests), 0.99) / 1000.0;
        (p99, world.probes as f64 / requests as f64)
    };
    thread::scope(|scope| {
        let running: Vec<_> = choosers()
            .into_iter()
            .map(|(name, chooser)| (name, scope.spawn(move || run(&chooser))))
            .collect();
        running
            .into_iter()
            .map(|(name, thread)| {
                (
                    name,
                    thread.join().expect("the simulation ends without a panic"),
                )
            })
            .collect()
    })
}

#[test]
#[ignore = "slow: cargo verify long incidents"]
fn long_prequal_is_close_to_ideal_and_never_worse_than_two_choices() {
    println!("p99 in ms, {REQUESTS} requests or {PER_CLIENT} per client, seed {SEED}");
    print!("{:<44}", "scenario");
    for (name, _) in choosers() {
        print!("{name:>10}");
    }
    println!("{:>8} {:>12}", "ratio", "probes/call");
    let mut missed = Vec::new();
    for scenario in SCENARIOS {
        let results = compare(scenario);
        let figures: String = choosers()
            .iter()
            .map(|(name, _)| format!("{:>10.1}", results[name].0))
            .collect();
        let (prequal, probes) = results["prequal"];
        let oracle = results["oracle"].0;
        let p2c = results["p2c"].0;
        println!(
            "{:<44}{figures}{:>8.2} {probes:>12.2}",
            scenario.name,
            prequal / oracle
        );
        if prequal > oracle * ORACLE_RATIO || prequal > p2c * TIE_RATIO {
            missed.push((scenario.name, prequal, oracle, p2c));
        }
    }
    assert!(
        missed.is_empty(),
        "scenario, Prequal, oracle, P2C: {missed:?}"
    );
}
