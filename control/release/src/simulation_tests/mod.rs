//! Seeded sites in which one thing happens whose truth is known: a fault, a harmless event, or the
//! release of a bad or a good version. Its kind, size and place are random, as are the site and its
//! rate of calls.
//!
//! `graph` draws a site, `world` makes its calls with the SDK, and `site` gives it a leader.
//! `incidents` and `releases` list what can happen, as `effect`s.
#![allow(clippy::print_stdout, reason = "the tests print their tables")]

mod effect;
mod figures;
mod graph;
mod incidents;
mod random;
mod releases;
mod site;
mod world;

use std::fmt::Write as _;
use std::ops::Range;

use site::{Needs, Site};

/// The seconds until the right result, or what happened instead.
type Verdict = Result<u64, String>;

/// Makes something happen at the place of a site.
type Cause<T> = fn(&mut Site) -> T;

/// Kinds of things that happen, with the same right result.
struct Group<T: 'static> {
    title: &'static str,
    aim: &'static str,
    kinds: &'static [Kind<T>],
    run: fn(&mut Site, Cause<T>) -> Verdict,
}

struct Kind<T> {
    name: &'static str,
    needs: Needs,
    cause: Cause<T>,
}

/// The calls a second at the place, and the runs of each kind.
const RATES: Range<f64> = 0.5..1000.0;
const INCIDENT_SEEDS: u64 = 40;
const RELEASE_SEEDS: u64 = 20;
/// The runs of a kind are told apart at this rate of calls.
const FEW_CALLS: f64 = 5.0;

impl<T> Kind<T> {
    const fn new(name: &'static str, needs: Needs, cause: Cause<T>) -> Self {
        Self { name, needs, cause }
    }
}

/// The right runs among those with few calls, and among the others.
#[derive(Default, Clone, Copy)]
struct Score {
    right: [usize; 2],
    runs: [usize; 2],
}

impl Score {
    fn add(&mut self, rate: f64, is_right: bool) {
        let band = usize::from(rate >= FEW_CALLS);
        self.right[band] += usize::from(is_right);
        self.runs[band] += 1;
    }

    fn cells(self) -> String {
        let [few, more] = [0, 1].map(|band| format!("{} of {}", self.right[band], self.runs[band]));
        format!("{few} | {more}")
    }
}

impl<T> Group<T> {
    /// Runs each kind with some seeds, and prints a table and each wrong result. Returns the
    /// percentage of the right ones. `CALLBOARD_EVENTS=stall,cache` runs only the kinds with such a word.
    /// `CALLBOARD_ROUND=1` takes other seeds than those with which the judges are developed.
    fn simulate(&self, seeds: u64, rates: &Range<f64>) -> usize {
        let wanted = std::env::var("CALLBOARD_EVENTS").unwrap_or_default();
        let round: u64 = std::env::var("CALLBOARD_ROUND").map_or(0, |it| it.parse().unwrap());
        let Self { title, aim, .. } = self;
        let mut table = format!(
            "| {title} | {aim}, below {FEW_CALLS} calls/s | {aim}, from {FEW_CALLS} on | Median \
             seconds |\n| --- | --- | --- | --- |\n"
        );

        let mut total = Score::default();
        for (Kind { name, needs, cause }, number) in self.kinds.iter().zip(1..) {
            if !wanted.split(',').any(|word| name.contains(word)) {
                continue;
            }
            let mut score = Score::default();
            let mut times = Vec::new();
            for seed in (0..seeds).map(|run| 1_000_000 * round + 1000 * number + run) {
                let mut site = Site::new(seed, *needs, rates);
                let verdict = (self.run)(&mut site, *cause);
                score.add(site.rate, verdict.is_ok());
                total.add(site.rate, verdict.is_ok());
                match verdict {
                    Ok(seconds) => times.push(seconds),
                    Err(wrong) => println!("{name}, seed {seed}, {}: {wrong}", site.place()),
                }
            }

            times.sort_unstable();
            let median = times.get(times.len() / 2).copied().unwrap_or_default();
            writeln!(table, "| {name} | {} | {median} |", score.cells()).unwrap();
        }

        println!("\n{table}| all | {} | |\n", total.cells());
        let runs: usize = total.runs.iter().sum();
        (100 * total.right.iter().sum::<usize>())
            .checked_div(runs)
            .unwrap_or(100)
    }
}

/// Each kind once, at rates that take little time.
#[test]
#[ignore = "slow: cargo verify"]
fn the_first_seed_of_each_kind_is_judged_rightly() {
    const RATES: Range<f64> = 5.0..15.0;
    assert_eq!(incidents::FAULTS.simulate(1, &RATES), 100);
    assert_eq!(incidents::HARMLESS.simulate(1, &RATES), 100);
    assert_eq!(releases::BAD.simulate(1, &RATES), 100);
    assert_eq!(releases::GOOD.simulate(1, &RATES), 100);
}

#[test]
#[ignore = "takes minutes: cargo verify long judgments"]
fn long_the_first_problem_names_the_place_and_the_cause_of_a_fault() {
    assert!(incidents::FAULTS.simulate(INCIDENT_SEEDS, &RATES) >= 95);
}

#[test]
#[ignore = "takes minutes: cargo verify long judgments"]
fn long_a_harmless_event_raises_no_problem() {
    assert!(incidents::HARMLESS.simulate(INCIDENT_SEEDS, &RATES) >= 99);
}

#[test]
#[ignore = "takes minutes: cargo verify long judgments"]
fn long_a_bad_version_is_aborted() {
    assert!(releases::BAD.simulate(RELEASE_SEEDS, &RATES) >= 95);
}

#[test]
#[ignore = "takes minutes: cargo verify long judgments"]
fn long_a_good_version_is_promoted() {
    assert!(releases::GOOD.simulate(RELEASE_SEEDS, &RATES) >= 99);
}
