//! Several callers of instances that queue their requests, as a simulation of events. Each caller has
//! a balancer of its own, and gives up after [`PATIENCE`].

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use callboard::balance::{
    Balancer, BalancerSettings, Clock, Ejection, Endpoint, Outcome, PickGuard, PickRequest, Policy,
};
use callboard::watch::Snapshot;

use super::PATIENCE;
use super::fleet::LATENCY;

/// One instance.
pub(super) struct Server {
    zone: char,
    /// Returns the time of one request, as a multiple of [`LATENCY`].
    pub(super) work: fn() -> f64,
    /// The share of the requests that fail at once.
    pub(super) loss: f64,
    pub(super) has_one_worker: bool,
    busy_until: Duration,
}

pub(super) struct Site {
    clock: Clock,
    now: Duration,
    servers: Vec<Server>,
    callers: Vec<(char, Balancer)>,
    /// The calls in flight by their end and number. One without an outcome is given up.
    in_flight: BTreeMap<(Duration, u64), (PickGuard, Option<Outcome>)>,
    calls: u64,
}

/// Percentages of the calls of one period.
#[derive(Debug)]
pub(super) struct Tally {
    /// Those that failed or took ten times too long.
    pub(super) bad: f64,
    /// Those that left the zone of their caller.
    pub(super) crossed: f64,
}

impl Tally {
    pub(super) fn mean(tallies: &[Tally]) -> Tally {
        let count = tallies.len() as f64;
        Tally {
            bad: tallies.iter().map(|it| it.bad).sum::<f64>() / count,
            crossed: tallies.iter().map(|it| it.crossed).sum::<f64>() / count,
        }
    }
}

pub(super) fn steady() -> f64 {
    0.9 + fastrand::f64() / 5.0
}

/// Returns a draw of the exponential distribution with the mean 1.
pub(super) fn exponential() -> f64 {
    -(1.0 - fastrand::f64()).ln()
}

impl Site {
    /// Each letter is the zone of one server or caller.
    pub(super) fn new(servers: &str, callers: &str, policy: &Policy) -> Self {
        Self::in_round(0, servers, callers, policy)
    }

    /// Each round has other random numbers.
    pub(super) fn in_round(round: u64, servers: &str, callers: &str, policy: &Policy) -> Self {
        fastrand::seed(callboard_tests::seed::seed().wrapping_add(round));
        let clock = Clock::manual();

        let rows: Vec<Endpoint> = (0..)
            .zip(servers.chars())
            .map(|(port, zone)| {
                Endpoint::new(&format!("web-{port}"), "10.0.0.1", port).in_zone(&zone.to_string())
            })
            .collect();
        let callers = callers.chars().map(|zone| {
            let empty = Snapshot::empty_with("web", Ejection::default(), clock.clone());
            let settings = BalancerSettings::new(policy.clone()).zone(zone.to_string());
            (
                zone,
                Balancer::new(settings, Arc::new(empty.next(rows.clone(), 1))),
            )
        });
        let servers = servers.chars().map(|zone| Server {
            zone,
            work: steady,
            loss: 0.0,
            has_one_worker: false,
            busy_until: Duration::ZERO,
        });

        Self {
            callers: callers.collect(),
            servers: servers.collect(),
            clock,
            now: Duration::ZERO,
            in_flight: BTreeMap::new(),
            calls: 0,
        }
    }

    /// Changes the servers of these zones.
    pub(super) fn change(&mut self, zones: &str, change: impl Fn(&mut Server)) {
        for server in &mut self.servers {
            if zones.contains(server.zone) {
                change(server);
            }
        }
    }

    /// Makes `rate` calls a second in all, at random times.
    pub(super) fn run(&mut self, rate: u32, seconds: u32) -> Tally {
        let mut bad = 0;
        let mut crossed = 0;
        for _ in 0..seconds {
            for _ in 0..rate {
                self.wait(Duration::from_micros(
                    (1e6 * exponential() / f64::from(rate)) as u64,
                ));
                let (is_bad, has_crossed) = self.call();
                bad += u32::from(is_bad);
                crossed += u32::from(has_crossed);
            }
            for (_, balancer) in &self.callers {
                balancer.tick();
            }
        }

        let percent = |calls: u32| 100.0 * f64::from(calls) / f64::from(rate * seconds);
        Tally {
            bad: percent(bad),
            crossed: percent(crossed),
        }
    }

    fn wait(&mut self, time: Duration) {
        let later = self.in_flight.split_off(&(self.now + time, 0));
        let until = self.now + time;
        for ((end, _), (picked, outcome)) in std::mem::replace(&mut self.in_flight, later) {
            self.advance_to(end);
            if let Some(outcome) = outcome {
                picked.finish(outcome);
            }
        }
        self.advance_to(until);
    }

    fn advance_to(&mut self, time: Duration) {
        self.clock.advance(time.saturating_sub(self.now));
        self.now = time;
    }

    /// Begins a call. Returns whether it will be bad, and whether it leaves its zone.
    fn call(&mut self) -> (bool, bool) {
        let (zone, balancer) = &self.callers[fastrand::usize(..self.callers.len())];
        let picked = balancer.pick(&PickRequest::any()).unwrap();
        let server = &mut self.servers[usize::from(picked.endpoint().port())];

        let (outcome, mut took) = if fastrand::f64() < server.loss {
            (Outcome::Failed, LATENCY / 10)
        } else {
            (Outcome::Success, LATENCY.mul_f64((server.work)()))
        };
        if server.has_one_worker {
            took += server.busy_until.saturating_sub(self.now);
            server.busy_until = self.now + took;
        }

        self.calls += 1;
        let end = (self.now + took.min(PATIENCE), self.calls);
        self.in_flight
            .insert(end, (picked, (took < PATIENCE).then_some(outcome)));
        let is_bad = outcome != Outcome::Success || took > LATENCY * 10;
        (is_bad, server.zone != *zone)
    }
}

#[test]
fn many_callers_do_not_herd_away_from_a_short_queue() {
    let with_hiccups = || {
        if fastrand::u16(..500) == 0 {
            8.0
        } else {
            steady()
        }
    };
    for work in [steady, with_hiccups] {
        let [adaptive, blind] = [Policy::default(), Policy::RoundRobin].map(|policy| {
            let mut site = Site::new("aaaaa", &"a".repeat(24), &policy);
            site.change("a", |server| server.has_one_worker = true);
            site.change("a", |server| server.work = work);
            site.run(375, 60).bad
        });
        // Over seeds, the difference has a mean of 0.03 and a standard deviation of 0.16.
        assert!(
            adaptive <= blind + 0.03 + 4.0 * 0.16,
            "{adaptive:.1} % against {blind:.1} %"
        );
    }
}
