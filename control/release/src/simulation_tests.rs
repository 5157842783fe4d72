//! Seeded releases with the default plan, beside plain rolling deployments.
//!
//! Callers report every five seconds, and neither eject nor retry. Both versions fail 0.2 % of
//! their calls anyway and answer 2 % with status 404, on six routes. Latencies are log-normal
//! around 20 ms. The rolling deployment replaces one of ten instances every 24 s.
#![allow(clippy::print_stdout, reason = "the test prints its table")]

use std::fmt::Write as _;
use std::time::{Duration, Instant};

use fastrand::Rng;

use crate::course::{Next, next};
use crate::crashes::{Health, InstanceStatus};
use crate::evidence::{BadCalls, Calls, Evidence, RouteSample, Side, Source, Times};
use crate::fleet::{Fleet, Group};
use crate::release::Release;
use crate::release::ReleaseState::{self, Aborted, Promoted, Running};

const RUNS: u64 = 100;
const INSTANCES: u64 = 10;
/// The seconds between two reports.
const PERIOD: u64 = 5;
/// The routes with their shares of the calls.
const ROUTES: [(&str, f64); 6] = [
    ("GET /export", 0.01),
    ("GET /search", 0.1),
    ("GET /cart", 0.09),
    ("POST /cart", 0.1),
    ("GET /items/*", 0.3),
    ("GET /", 0.4),
];

/// How the new version, or the world, behaves.
#[derive(Debug, Clone, Copy, PartialEq)]
enum Behavior {
    Equal,
    /// It fails this share of its calls.
    Fails(f64),
    Slower,
    /// Each instance dies after 25 s, and is back after 5 s. Callers avoid it meanwhile.
    Crashes,
    /// It answers all calls to a route with this status.
    LosesRoute(&'static str, u16),
    /// It fails 30 % of its calls while it gets more than 80 % of the load.
    Overloads,
    /// A miss takes ten times as long, and each instance caches 200 keys.
    ColdCache,
    /// Both versions fail this share of their calls for a minute, and the others take five times as
    /// long.
    CommonOutage(f64),
}

const SCENARIOS: [(&str, Behavior); 12] = [
    ("fails 5 %", Behavior::Fails(0.05)),
    ("fails 20 %", Behavior::Fails(0.2)),
    ("fails 100 %", Behavior::Fails(1.0)),
    ("3 times slower", Behavior::Slower),
    ("crashes every 25 s", Behavior::Crashes),
    (
        "404 on a route with 10 %",
        Behavior::LosesRoute("GET /search", 404),
    ),
    (
        "500 on a route with 1 %",
        Behavior::LosesRoute("GET /export", 500),
    ),
    ("fails 30 % at full load", Behavior::Overloads),
    ("equal", Behavior::Equal),
    ("equal, cold cache", Behavior::ColdCache),
    (
        "equal, both fail 30 % for 1 min",
        Behavior::CommonOutage(0.3),
    ),
    (
        "equal, both fail 100 % for 1 min",
        Behavior::CommonOutage(1.0),
    ),
];

/// One version in one period.
#[derive(Clone, Copy)]
struct Version {
    behavior: Behavior,
    /// Its share of all calls.
    load: f64,
    /// The calls that it has served before.
    served: f64,
    /// The share of calls that both versions fail.
    outage: f64,
}

/// The number of hits among trials: drawn by the gaps between them, or as a normal number if there
/// are many.
fn binomial(random: &mut Rng, trials: f64, chance: f64) -> f64 {
    let mean = trials * chance;
    if chance <= 0.0 || chance >= 1.0 {
        return trials * chance.clamp(0.0, 1.0);
    }
    if mean.min(trials - mean) > 30.0 {
        return (mean + (mean * (1.0 - chance)).sqrt() * normal(random)).round();
    }

    let mut at = 0.0;
    let hits = std::iter::repeat_with(|| {
        at += ((1.0 - random.f64()).ln() / (1.0 - chance).ln()).floor() + 1.0;
        at
    });
    hits.take_while(|at| *at <= trials).count() as f64
}

fn normal(random: &mut Rng) -> f64 {
    let radius = (-2.0 * (1.0 - random.f64()).ln()).sqrt();
    radius * (std::f64::consts::TAU * random.f64()).cos()
}

impl Version {
    /// Returns the calls, and how many of them were bad because of the version.
    fn serve(self, random: &mut Rng, all: f64) -> (Side, f64) {
        let mut side = Side::default();
        let mut own_bad = 0.0;
        let mut failed = 0.0;
        let mut calls_left = all;
        let mut share_left = 1.0;
        for (route, share) in ROUTES {
            let calls = binomial(random, calls_left, share / share_left + 1e-9);
            calls_left -= calls;
            share_left -= share;

            let (own_chance, own_status) = self.fault_on(route);
            let own = binomial(random, calls, own_chance);
            let common = binomial(random, calls - own, self.outage.max(0.002));
            let not_found = binomial(random, calls - own - common, 0.02);
            own_bad += own;
            for (status, calls) in [(own_status, own), (503, common), (404, not_found)] {
                if calls > 0.0 {
                    failed += if status >= 500 { calls } else { 0.0 };
                    side.bad.push(BadCalls {
                        route: route.to_owned(),
                        cause: format!("status {status}"),
                        is_doubtful: status < 500,
                        calls,
                    });
                }
            }
        }

        let good = all - failed;
        let mut times = Times::new(good, self.typical_ms());
        times.logarithms += good.sqrt() * normal(random);
        side.calls = Calls { all, failed, times };
        let is_slow = self.behavior == Behavior::Slower;
        (side, if is_slow { all } else { own_bad })
    }

    /// The share of the calls to a route that it answers wrongly, and the status.
    fn fault_on(self, route: &str) -> (f64, u16) {
        match self.behavior {
            Behavior::Fails(share) => (share, 500),
            Behavior::LosesRoute(lost, status) if lost == route => (1.0, status),
            Behavior::Overloads if self.load > 0.8 => (0.3, 500),
            _ => (0.0, 500),
        }
    }

    fn typical_ms(self) -> f64 {
        let factor = match self.behavior {
            Behavior::Slower => 3.0,
            Behavior::ColdCache => {
                let misses = (-self.served / INSTANCES as f64 / 200.0).exp();
                10_f64.powf(misses)
            }
            _ => 1.0,
        };
        20.0 * factor * if self.outage > 0.0 { 5.0 } else { 1.0 }
    }
}

/// The new instances at a time. Their lives begin at different seconds.
fn sightings(behavior: Behavior, second: u64, phase: u64) -> Vec<InstanceStatus> {
    let status_of = |number: u64| {
        let is_dead = behavior == Behavior::Crashes && (second + phase + 3 * number) % 30 >= 25;
        InstanceStatus {
            key: (number.to_string(), "web".to_owned()),
            created: 1,
            health: if is_dead {
                Health::Failing
            } else {
                Health::Usable
            },
        }
    };
    (0..INSTANCES).map(status_of).collect()
}

fn fleet() -> Fleet {
    let group = || Group {
        usable: INSTANCES as usize,
        ..Group::default()
    };
    Fleet {
        old: group(),
        new: group(),
        ..Fleet::default()
    }
}

/// Returns the end of a release, its seconds and its bad calls.
fn guarded(behavior: Behavior, rate: f64, seed: u64) -> (ReleaseState, u64, f64) {
    let mut random = Rng::with_seed(seed);
    let began = Instant::now();
    let fleet = fleet();
    let mut release = Release {
        state: Running,
        ..Release::default()
    };
    let mut evidence = Evidence::new(0, began);
    for (route, calls) in ROUTES {
        let sample = RouteSample {
            calls,
            ..RouteSample::default()
        };
        evidence.add_route(route, sample);
    }

    let outage_begins = random.u64(0..300);
    let mut served = 0.0;
    let mut bad = 0.0;
    for second in (0..).step_by(PERIOD as usize) {
        let now = began + Duration::from_secs(second);
        if second == 0 || behavior == Behavior::Crashes {
            let present = sightings(behavior, second, seed);
            evidence.new_crashes.observe(&present, |_| true, now);
        }
        if let Next::Become(changed) = next(&release, &fleet, &evidence, now) {
            release = *changed;
            evidence.begin_step(release.percent, now);
        }
        if release.state != Running {
            return (release.state, second, bad);
        }

        let is_outage = (outage_begins..outage_begins + 60).contains(&second);
        let new = Version {
            behavior,
            load: f64::from(release.percent) / 100.0,
            served,
            outage: match behavior {
                Behavior::CommonOutage(share) if is_outage => share,
                _ => 0.0,
            },
        };
        let old = Version {
            behavior: Behavior::Equal,
            ..new
        };
        let calls = rate * PERIOD as f64;
        let to_new = binomial(&mut random, calls, new.load);
        let (of_new, cost) = new.serve(&mut random, to_new);
        let (of_old, _) = old.serve(&mut random, calls - to_new);
        let reported = now + Duration::from_secs(PERIOD);
        evidence.add(Source::Callers, of_old, of_new, reported);
        served += to_new;
        bad += cost;
    }
    unreachable!("a release has a deadline")
}

/// Returns the bad calls until the last instance is replaced. They go on afterwards.
fn rolling(behavior: Behavior, rate: f64) -> f64 {
    let mut random = Rng::with_seed(0);
    let mut bad = 0.0;
    for replaced in 1..=INSTANCES {
        let version = Version {
            behavior,
            load: replaced as f64 / INSTANCES as f64,
            served: 0.0,
            outage: 0.0,
        };
        let calls = (24.0 * rate * version.load).round();
        bad += version.serve(&mut random, calls).1;
    }
    bad
}

#[test]
fn bad_versions_are_aborted_and_equal_ones_promoted() {
    let mut table = format!(
        "| New version | Calls/s | Aborted of {RUNS} | Mean seconds | Mean bad calls | Rolling \
         deployment |\n| --- | --- | --- | --- | --- | --- |\n"
    );
    let mut misjudged = Vec::new();
    for (name, behavior) in SCENARIOS {
        for rate in [10.0, 1000.0] {
            let runs: Vec<_> = (0..RUNS)
                .map(|seed| guarded(behavior, rate, seed))
                .collect();
            let count = |state| runs.iter().filter(|run| run.0 == state).count() as u64;
            let seconds = runs.iter().map(|run| run.1).sum::<u64>() / RUNS;
            let bad = runs.iter().map(|run| run.2).sum::<f64>() / RUNS as f64;
            let unguarded = rolling(behavior, rate);
            let aborted = count(Aborted);
            writeln!(
                table,
                "| {name} | {rate} | {aborted} | {seconds} | {bad:.0} | {unguarded:.0} |"
            )
            .unwrap();

            let is_right = if name.starts_with("equal") {
                count(Promoted) >= RUNS - RUNS / 100
            } else {
                aborted == RUNS && bad <= unguarded
            };
            if !is_right {
                misjudged.push((name, rate));
            }
        }
    }

    println!("{table}");
    assert_eq!(misjudged, []);
    assert!(
        include_str!("../../docs/release-reference.md").contains(&table),
        "release-reference.md must contain this table"
    );
}
