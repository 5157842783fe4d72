//! Seeded releases with the default plan, beside plain rolling deployments.
//!
//! Callers report every five seconds, and neither eject nor retry. Both versions fail 0.2 % of
//! their calls anyway, and latencies are log-normal around 20 ms. The rolling deployment replaces
//! one of ten instances every 24 s, and so takes as long as a good release.
#![allow(clippy::print_stdout, reason = "the test prints its table")]

use std::time::{Duration, Instant};

use fastrand::Rng;

use crate::course::{Next, next};
use crate::evidence::{Calls, Evidence, Window};
use crate::fleet::{Fleet, Group};
use crate::release::Release;
use crate::release::ReleaseState::{self, Aborted, Promoted, Running};

const RUNS: u64 = 100;

#[derive(Clone, Copy)]
struct Scenario {
    name: &'static str,
    /// The share of its calls that only the new version fails, and its factor of latency.
    failing: f64,
    slowdown: f64,
    /// The share of all calls that fail for a minute, in which the others take five times as long.
    outage: f64,
}

const EQUAL: Scenario = Scenario {
    name: "equal",
    failing: 0.0,
    slowdown: 1.0,
    outage: 0.0,
};
const SCENARIOS: [Scenario; 7] = [
    Scenario {
        name: "fails 5 %",
        failing: 0.05,
        ..EQUAL
    },
    Scenario {
        name: "fails 20 %",
        failing: 0.2,
        ..EQUAL
    },
    Scenario {
        name: "fails 100 %",
        failing: 1.0,
        ..EQUAL
    },
    Scenario {
        name: "3 times slower",
        slowdown: 3.0,
        ..EQUAL
    },
    EQUAL,
    Scenario {
        name: "equal, both fail 30 % for 1 min",
        outage: 0.3,
        ..EQUAL
    },
    Scenario {
        name: "equal, both fail 100 % for 1 min",
        outage: 1.0,
        ..EQUAL
    },
];

/// The number of hits among trials, drawn by the gaps between them.
fn binomial(random: &mut Rng, trials: f64, chance: f64) -> f64 {
    let mut at = 0.0;
    let hits = std::iter::repeat_with(|| {
        at += ((1.0 - random.f64()).ln() / (1.0 - chance).ln()).floor() + 1.0;
        at
    });
    if chance > 0.0 {
        hits.take_while(|at| *at <= trials).count() as f64
    } else {
        0.0
    }
}

/// Returns the calls of one second, and how many of them were bad because of the version.
fn serve(random: &mut Rng, all: f64, version: Scenario, outage: f64) -> (Calls, f64) {
    let own = binomial(random, all, version.failing);
    let failed = own + binomial(random, all - own, outage.max(0.002));
    let timed = all - failed;
    let typical = 20.0 * version.slowdown * if outage > 0.0 { 5.0 } else { 1.0 };
    let normal = (0..12).map(|_| random.f64()).sum::<f64>() - 6.0;
    let calls = Calls {
        all,
        failed,
        timed,
        logarithms: timed * typical.ln() + timed.sqrt() * normal,
    };
    (calls, if version.slowdown > 1.0 { all } else { own })
}

/// Returns the end of a release, its seconds and its bad calls.
fn guarded(scenario: Scenario, rate: f64, seed: u64) -> (ReleaseState, u64, f64) {
    let mut random = Rng::with_seed(seed);
    let began = Instant::now();
    let group = || Group {
        usable: 10,
        ..Group::default()
    };
    let fleet = Fleet {
        old: group(),
        new: group(),
        others: 10,
    };
    let mut release = Release {
        state: Running,
        ..Release::default()
    };
    let mut evidence = Evidence::new(began);
    let mut unreported = Window::default();
    let mut bad = 0.0;
    let outage_begins = random.u64(0..230);
    for second in 0..3600 {
        let now = began + Duration::from_secs(second);
        if let Next::Become(changed) = next(&release, &fleet, &evidence, now) {
            release = *changed;
            evidence.begin_step(now);
        }
        if release.state != Running {
            return (release.state, second, bad);
        }
        let outage = if (outage_begins..outage_begins + 60).contains(&second) {
            scenario.outage
        } else {
            0.0
        };
        let to_new = binomial(&mut random, rate, f64::from(release.percent) / 100.0);
        let (new, cost) = serve(&mut random, to_new, scenario, outage);
        unreported.add(&Window {
            old: serve(&mut random, rate - to_new, EQUAL, outage).0,
            new,
        });
        bad += cost;
        if second % 5 == 4 {
            evidence.add(&std::mem::take(&mut unreported), now);
        }
    }
    panic!(
        "{} with seed {seed} is undecided after an hour",
        scenario.name
    )
}

/// Returns the bad calls until the last instance is replaced. They go on afterwards.
fn rolling(scenario: Scenario, rate: f64) -> f64 {
    let mut random = Rng::with_seed(0);
    (1..=10)
        .map(|replaced| {
            serve(
                &mut random,
                24.0 * rate * f64::from(replaced) / 10.0,
                scenario,
                0.0,
            )
            .1
        })
        .sum()
}

#[test]
fn bad_versions_are_aborted_and_equal_ones_promoted() {
    println!(
        "| New version | Calls/s | Aborted of {RUNS} | Mean seconds | Mean bad calls | Rolling \
         deployment |"
    );
    println!("| --- | --- | --- | --- | --- | --- |");
    for (scenario, rate) in SCENARIOS
        .into_iter()
        .flat_map(|scenario| [(scenario, 10.0), (scenario, 1000.0)])
    {
        let runs: Vec<_> = (0..RUNS)
            .map(|seed| guarded(scenario, rate, seed))
            .collect();
        let count = |state| runs.iter().filter(|run| run.0 == state).count() as u64;
        let seconds = runs.iter().map(|run| run.1).sum::<u64>() / RUNS;
        let bad = runs.iter().map(|run| run.2).sum::<f64>() / RUNS as f64;
        let unguarded = rolling(scenario, rate);
        println!(
            "| {} | {rate} | {} | {seconds} | {bad:.0} | {unguarded:.0} |",
            scenario.name,
            count(Aborted)
        );
        if unguarded > 0.0 {
            assert!(count(Aborted) == RUNS && bad < unguarded / 2.0);
        } else {
            assert!(count(Promoted) >= RUNS - RUNS / 100);
        }
    }
}
