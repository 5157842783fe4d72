//! A call that would succeed through a plain round-robin proxy succeeds through the SDK with its
//! defaults. The same calls go both ways in generated worlds, in paused time.
//!
//! `CALLBOARD_SEED` sets the first world, and `CALLBOARD_SEEDS` their number.

mod application;
mod calls;
mod proxies;
mod registry;
mod world;

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use callboard_tests::seed;
use calls::Call;
use proxies::{End, Side};
use world::{Client, Kind, Room, Route, Spread, World};

/// A suspicion is tested with so many further draws of the world's calls. The losses of one run
/// come in clusters, so only the difference between runs shows what chance can do.
const REPEATS: u64 = 10;
/// The standard errors by which the SDK must do worse. With [`REPEATS`], chance gets that far once
/// in 10,000 times.
const STANDARD_ERRORS_MIN: f64 = 6.0;

/// Calls that are compared together.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Group {
    Route(usize),
    Client(usize),
}

/// The calls of a group in one run, or in several.
#[derive(Clone, Debug, Default)]
struct Tally {
    calls: u32,
    /// Those that only plain round robin has served.
    harmed: u32,
    /// Those that only the SDK has served.
    helped: u32,
    failed_on_both: u32,
    /// How the harmed calls have ended.
    ends: BTreeMap<String, u32>,
}

/// A group that does worse with the SDK.
struct Finding {
    group: Group,
    total: Tally,
}

impl Tally {
    fn add(&mut self, plain: End, ours: End) {
        self.calls += 1;
        match (plain == End::Served, ours == End::Served) {
            (true, false) => {
                self.harmed += 1;
                *self.ends.entry(format!("{ours:?}")).or_default() += 1;
            }
            (false, true) => self.helped += 1,
            (false, false) => self.failed_on_both += 1,
            (true, true) => {}
        }
    }

    /// Returns how many more calls have failed with the SDK.
    fn excess(&self) -> f64 {
        f64::from(self.harmed) - f64::from(self.helped)
    }

    /// Reports whether the excess would be unusual if calls failed independently.
    fn is_suspicious(&self) -> bool {
        self.excess() > 2.0 * f64::from(self.harmed + self.helped).sqrt()
    }
}

impl fmt::Display for Finding {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let total = &self.total;
        let percent = |calls| 100.0 * f64::from(calls) / f64::from(total.calls);
        write!(
            f,
            "{:?}: {:.1} % of {} calls fail, against {:.1} % with plain round robin: {:?}",
            self.group,
            percent(total.harmed + total.failed_on_both),
            total.calls,
            percent(total.helped + total.failed_on_both),
            total.ends
        )
    }
}

/// Makes one draw of a world's calls through both proxies. Returns each call with its two ends.
fn run_both(world: &Arc<World>, draw: u64) -> Vec<(Call, End, End)> {
    let calls = calls::draw(world, draw);
    let [plain, ours] = [Side::Plain, Side::Callboard].map(|side| {
        fastrand::seed(draw);
        let runtime = tokio::runtime::Builder::new_current_thread()
            .enable_all()
            .start_paused(true)
            .build();
        runtime.unwrap().block_on(proxies::run(world, &calls, side))
    });

    let ends = calls.into_iter().zip(plain).zip(ours);
    ends.map(|((call, plain), ours)| (call, plain, ours))
        .filter(|(call, ..)| !call.is_cancelled)
        .collect()
}

fn tally<'a>(group: Group, ends: impl IntoIterator<Item = &'a (Call, End, End)>) -> Tally {
    let mut tally = Tally::default();
    for (call, plain, ours) in ends {
        if [Group::Route(call.route), Group::Client(call.client)].contains(&group) {
            tally.add(*plain, *ours);
        }
    }
    tally
}

/// Returns the routes and clients that do worse with the SDK, beyond chance.
fn compare(world: &Arc<World>) -> Vec<Finding> {
    let routes = (0..world.routes.len()).map(Group::Route);
    let groups = routes.chain((0..world.clients.len()).map(Group::Client));

    let first = run_both(world, 0);
    let suspects: Vec<Group> = groups
        .filter(|group| tally(*group, &first).is_suspicious())
        .collect();
    if suspects.is_empty() {
        return Vec::new();
    }

    let runs: Vec<_> = (1..=REPEATS).map(|draw| run_both(world, draw)).collect();
    let is_worse = |group: &Group| {
        let excesses: Vec<f64> = runs.iter().map(|run| tally(*group, run).excess()).collect();
        is_above_zero(&excesses)
    };
    let findings = suspects.into_iter().filter(is_worse).map(|group| Finding {
        group,
        total: tally(group, runs.iter().flatten()),
    });
    findings.collect()
}

/// Student's test of a mean.
fn is_above_zero(samples: &[f64]) -> bool {
    let count = samples.len() as f64;
    let mean = samples.iter().sum::<f64>() / count;
    let squares: f64 = samples.iter().map(|sample| (sample - mean).powi(2)).sum();
    let standard_error = (squares / (count - 1.0) / count).sqrt();
    mean > STANDARD_ERRORS_MIN * standard_error
}

#[test]
#[ignore = "slow: cargo verify"]
fn no_route_and_no_client_does_worse_than_with_round_robin() {
    let first = seed::seed();
    let count = seed::count(20);

    let mut failed = Vec::new();
    for seed in first..first + count {
        let world = Arc::new(World::draw(seed));
        let findings = compare(&world);
        if findings.is_empty() {
            continue;
        }

        println!("CALLBOARD_SEED={seed} CALLBOARD_SEEDS=1: {world:?}");
        for finding in findings {
            println!("  {finding}");
        }
        failed.push(seed);
    }
    assert!(
        failed.is_empty(),
        "{} of {count} worlds: {failed:?}",
        failed.len()
    );
}

#[test]
fn a_hung_route_costs_a_healthy_one_no_call() {
    let route = |kind, share| Route {
        kind,
        work: Duration::from_millis(400),
        spread: Spread::Steady,
        share,
    };
    let client = Client {
        proxy: 0,
        has_address: false,
        calls_per_second: 13.0,
        burst: 1,
        patience: Duration::from_secs(2),
        sends_deadline: false,
        cancels: 0.0,
        leaves_unread: false,
    };
    let world = Arc::new(World {
        length: Duration::from_secs(20),
        round_trips: vec![Duration::ZERO],
        room: Room::Unlimited,
        is_http2: false,
        connection_age_max: None,
        routes: vec![route(Kind::Ordinary, 0.25), route(Kind::Hangs(1.0), 0.75)],
        clients: vec![client],
        events: Vec::new(),
    });

    let healthy = tally(Group::Route(0), &run_both(&world, 0));
    assert!(healthy.calls > 40, "{healthy:?}");
    assert_eq!(healthy.harmed + healthy.failed_on_both, 0, "{healthy:?}");
}
