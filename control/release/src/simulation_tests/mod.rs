//! Seeded releases with the default plan, beside plain rolling deployments.
#![allow(clippy::print_stdout, reason = "the tests print their tables")]

mod behavior;
mod random;
mod world;

use std::fmt::Write as _;
use std::ops::Range;
use std::time::{Duration, Instant};

use behavior::{BAD, Behavior, GOOD, INSTANCES, MAJOR};
use callboard_proto::api::traffic::ProcessExit;
use callboard_registry::Registry;
use world::{PERIOD, World, key};

use crate::course::{Next, next};
use crate::crashes::{Crashes, Health, InstanceStatus};
use crate::evidence::Source;
use crate::fleet::Group;
use crate::neighbors::look;
use crate::release::ReleaseState::{Promoted, Running};
use crate::release::{Release, following};
use crate::watch::ReleaseWatch;

const RUNS: u64 = 100;
const RATES: [f64; 2] = [10.0, 1000.0];
/// The seconds of calls before a release.
const BEFORE: u64 = 120;

/// The sums of the runs of one row.
#[derive(Default)]
struct Ends {
    aborted: u64,
    seconds: u64,
    harmed: f64,
}

fn group(instances: Range<usize>) -> Group {
    Group {
        usable: instances.len(),
        keys: instances.map(key).collect(),
        ..Group::default()
    }
}

/// Shows the new instances at a time. Their lives begin at different seconds.
fn observe_instances(behavior: Behavior, second: u64, crashes: &mut Crashes, now: Instant) {
    let mut present = Vec::new();
    for instance in INSTANCES..2 * INSTANCES {
        let owner = instance.to_string();
        if let Behavior::Exits(code) = behavior
            && (second + 7 * instance as u64) % 30 >= 25
        {
            let mut exit = ProcessExit::default();
            exit.code = code;
            crashes.exited(&owner, exit, now);
        } else {
            present.push(InstanceStatus {
                key: key(instance),
                created: 1,
                owner: Some(owner),
                health: Health::Usable,
            });
        }
    }
    crashes.observe(&present, |_| false, now);
}

/// Returns the end of a release, and its seconds.
fn guarded(behavior: Behavior, world: &mut World) -> (Release, u64) {
    let period = Duration::from_secs(PERIOD);
    let mut now = Instant::now();
    for _ in 0..BEFORE / PERIOD {
        now += period;
        world.calls(0, 0, now);
    }

    let mut release = Release {
        state: Running,
        ..Release::default()
    };
    if behavior == Behavior::RemovesRoute {
        release.details.changed_routes.push(MAJOR.to_owned());
    }
    let mut watch = ReleaseWatch::new(&Registry::default(), &release, now);
    watch.fleet.old = group(0..INSTANCES);
    watch.fleet.new = group(INSTANCES..2 * INSTANCES);

    for second in (0..).step_by(PERIOD as usize) {
        let ReleaseWatch {
            release,
            fleet,
            evidence,
            neighbors,
            ..
        } = &mut watch;
        if second == 0 || matches!(behavior, Behavior::Exits(_)) {
            observe_instances(behavior, second, &mut evidence.new_crashes, now);
        }
        look(release, evidence, neighbors, &world.flows, now);
        if let Next::Become(changed) = next(release, fleet, evidence, neighbors, now) {
            *release = following(Some(release), *changed, 0);
            neighbors.begin_step(evidence.step.percent, release.percent, now);
            evidence.begin_step(release.percent, now);
        }
        if release.state != Running {
            return (watch.release, second);
        }

        now += period;
        let calls = world.calls(release.percent, second, now);
        watch.count(Source::Callers, &calls, now);
    }
    unreachable!("a release has a deadline")
}

fn simulate(behavior: Behavior, rate: f64, runs: u64) -> Ends {
    let mut ends = Ends::default();
    for seed in 0..runs {
        let mut world = World::new(behavior, rate, seed);
        let (release, seconds) = guarded(behavior, &mut world);
        ends.aborted += u64::from(release.state != Promoted);
        ends.seconds += seconds;
        ends.harmed += world.harmed;
    }
    ends
}

/// Returns the bad calls while one instance a minute is replaced. They go on afterwards.
fn rolling(behavior: Behavior, rate: f64) -> f64 {
    let mut world = World::new(behavior, rate, 0);
    for replaced in 1..=INSTANCES {
        for _ in 0..60 / PERIOD {
            world.calls((100 * replaced / INSTANCES) as u8, 0, Instant::now());
        }
    }
    world.harmed
}

fn assert_documented(table: &str) {
    assert!(
        include_str!("../../../docs/release-reference.md").contains(table),
        "release-reference.md must contain this table"
    );
}

#[test]
fn the_first_seeds_judge_every_version_rightly() {
    const FIRST_RUNS: u64 = 3;
    for rate in RATES {
        for (name, behavior) in BAD {
            let ends = simulate(behavior, rate, FIRST_RUNS);
            assert_eq!(ends.aborted, FIRST_RUNS, "{name} at {rate} calls/s");
        }
        for (name, behavior) in GOOD {
            let ends = simulate(behavior, rate, FIRST_RUNS);
            assert_eq!(ends.aborted, 0, "{name} at {rate} calls/s");
        }
    }
}

#[test]
#[ignore = "slow: cargo verify"]
fn bad_versions_are_aborted() {
    let mut table = format!(
        "| Bad version | Calls/s | Aborted of {RUNS} | Mean seconds | Mean bad calls | Rolling \
         deployment |\n| --- | --- | --- | --- | --- | --- |\n"
    );
    let mut misjudged = Vec::new();
    for (name, behavior) in BAD {
        for rate in RATES {
            let Ends {
                aborted,
                seconds,
                harmed,
            } = simulate(behavior, rate, RUNS);
            let seconds = seconds / RUNS;
            let bad = harmed / RUNS as f64;
            let unguarded = rolling(behavior, rate);
            writeln!(
                table,
                "| {name} | {rate} | {aborted} | {seconds} | {bad:.0} | {unguarded:.0} |"
            )
            .unwrap();

            // Broken data does its harm until the deadline, without the new version.
            if aborted < RUNS || bad > unguarded && behavior != Behavior::BreaksData {
                misjudged.push((name, rate));
            }
        }
    }

    println!("{table}");
    assert_eq!(misjudged, []);
    assert_documented(&table);
}

#[test]
#[ignore = "slow: cargo verify"]
fn good_versions_are_promoted() {
    let mut table = format!(
        "| Good version | Calls/s | Aborted of {RUNS} | Mean seconds |\n| --- | --- | --- | --- |\n"
    );
    let mut misjudged = Vec::new();
    for (name, behavior) in GOOD {
        for rate in RATES {
            let Ends {
                aborted, seconds, ..
            } = simulate(behavior, rate, RUNS);
            writeln!(
                table,
                "| {name} | {rate} | {aborted} | {} |",
                seconds / RUNS
            )
            .unwrap();
            if aborted > RUNS / 100 {
                misjudged.push((name, rate));
            }
        }
    }

    println!("{table}");
    assert_eq!(misjudged, []);
    assert_documented(&table);
}
