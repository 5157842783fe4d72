//! Tests of the problems over simulated time.

use std::time::{Duration, Instant};

use callboard_proto::api::traffic::{RouteCalls, ServiceCalls, TrafficSummary};
use serde_json::json;

use super::{CallProblem, Selection, Traffic, name_statuses, report};

struct World {
    traffic: Traffic,
    now: Instant,
    random: fastrand::Rng,
}

/// A route with its calls a second, the share that fails, and its milliseconds.
type Load = (&'static str, f64, f64, f64);

impl World {
    fn new(seed: u64) -> World {
        World {
            traffic: Traffic::default(),
            now: Instant::now(),
            random: fastrand::Rng::with_seed(seed),
        }
    }

    fn binomial(&mut self, trials: u64, chance: f64) -> u64 {
        (0..trials).filter(|_| self.random.f64() < chance).count() as u64
    }

    /// Reports five seconds of calls. A twentieth gets status 404, and times vary by a factor of 7.
    fn call(&mut self, caller: &str, service: &str, loads: &[Load]) {
        let mut calls = ServiceCalls::default();
        calls.service = service.to_owned();
        for &(route, rate, failing, ms) in loads {
            let mut row = RouteCalls::default();
            row.route = route.to_owned();
            row.calls = self.binomial((10.0 * rate).ceil() as u64, 0.5);
            row.errors = self.binomial(row.calls, failing);
            row.not_found = self.binomial(row.calls - row.errors, 0.05);
            row.typical_us = Some((1000.0 * ms * (2.0 * self.random.f64() - 1.0).exp()) as u32);
            calls.calls += row.calls;
            calls.errors += row.errors;
            calls.routes.push(row);
        }

        let mut summary = TrafficSummary::default();
        summary.caller = caller.to_owned();
        summary.process = service.to_owned();
        summary.period_ms = 5000;
        summary.services.push(calls);
        self.traffic.put(summary, |_| true, self.now);
    }

    /// Returns the problems for a reader who may not see `hidden`, and lets five seconds pass.
    fn look(&mut self, hidden: &str) -> Vec<CallProblem> {
        let table = self.traffic.at(self.now);
        let report = report(
            &table,
            Selection::default(),
            self.now,
            |_, name| name != hidden,
            |_, _| false,
        );
        self.now += Duration::from_secs(5);
        report.problems
    }

    /// The severity after each of some steps, as `.`, `w` or `C`.
    fn severities(&mut self, steps: usize, loads: &[Load]) -> String {
        let mut text = String::new();
        for _ in 0..steps {
            self.call("web", "api", loads);
            text.push(match self.look("").first() {
                None => '.',
                Some(problem) if problem.critical => 'C',
                Some(_) => 'w',
            });
        }
        text
    }

    fn live(&mut self, process: &str, exit_code: Option<i32>) {
        let life = json!({"Host": "h1", "Watched": true, "Exit": exit_code.map(|code| json!({"Code": code}))});
        let summary =
            json!({"Caller": "worker", "Process": process, "PeriodMs": 5000, "Life": life});
        self.traffic
            .put(serde_json::from_value(summary).unwrap(), |_| true, self.now);
    }

    /// Lets steps pass in which some processes report, and returns how many are missed then.
    fn missed_after(&mut self, steps: usize, running: &[&str]) -> usize {
        for _ in 0..steps {
            for process in running {
                self.live(process, None);
            }
            self.look("");
        }
        self.traffic
            .processes(self.now)
            .iter()
            .filter(|it| it.missing_seconds.is_some())
            .count()
    }
}

#[test]
#[ignore = "slow: cargo verify"]
fn a_healthy_day_has_no_critical_problem_and_at_most_one_warning() {
    const STEPS: u32 = 24 * 720;

    let mut world = World::new(1);
    let mut day = String::new();
    for step in 0..STEPS {
        // From one call in five seconds at night to 40 a second at noon, which triples the times.
        let load = (std::f64::consts::PI * f64::from(step) / f64::from(STEPS))
            .sin()
            .powi(4);
        let rate = 0.2 + 40.0 * load;
        // Once an hour, a hiccup fails more calls and makes the others ten times slower.
        let (failing, slowdown) = if step % 720 == 300 {
            (0.04, 10.0)
        } else {
            (0.002, 1.0 + 2.0 * load)
        };
        day += &world.severities(
            1,
            &[
                ("GET /", rate, failing, 20.0 * slowdown),
                ("POST /order", rate / 40.0, 0.01, 200.0 * slowdown),
            ],
        );
    }
    assert_eq!(day.find('C'), None);
    assert!(
        day.matches(".w").count() <= 1,
        "{}",
        day.matches(".w").count()
    );
}

#[test]
#[ignore = "slow: cargo verify"]
fn a_problem_begins_by_its_loudness_holds_and_ends() {
    let well = [("GET /", 12.0, 0.0, 10.0), ("POST /order", 0.3, 0.0, 10.0)];
    for (bad, steps_max) in [
        ([("GET /", 12.0, 1.0, 10.0), well[1]], 0),
        ([("GET /", 12.0, 0.1, 10.0), well[1]], 12),
        ([well[0], ("POST /order", 0.3, 1.0, 10.0)], 12),
        ([("GET /", 12.0, 0.0, 1000.0), well[1]], 4),
    ] {
        for seed in 0..10 {
            let mut world = World::new(seed);
            world.severities(200, &well);

            let during = world.severities(360, &bad);
            assert!(
                during[steps_max..].chars().all(|it| it == 'C'),
                "{bad:?} {during}"
            );
            let after = world.severities(16, &well);
            assert!(
                after.ends_with("...") && !after.contains(".C"),
                "{bad:?} {after}"
            );
        }
    }
}

#[test]
fn the_deepest_readable_service_comes_first_also_in_a_circle() {
    // Each call from the edge goes round once, and then fails at `c`.
    let mut world = World::new(1);
    for (caller, service, rate, failing) in [
        ("edge", "a", 100.0, 1.0),
        ("a", "b", 200.0, 1.0),
        ("a", "cache", 100.0, 0.0),
        ("b", "c", 200.0, 1.0),
        ("c", "a", 100.0, 1.0),
    ] {
        world.call(caller, service, &[("GET /", rate, failing, 5.0)]);
    }

    for (hidden, expected) in [
        ("", "c, so b and a suffer; a, because of c; b, because of c"),
        ("c", "b, so a suffers; a, because of b"),
    ] {
        let told: Vec<_> = world
            .look(hidden)
            .iter()
            .map(|it| it.service.clone() + &it.relation())
            .collect();
        assert_eq!(told.join("; "), expected);
    }
}

#[test]
fn the_cause_in_a_circle_settles_whenever_the_callers_report() {
    const SETTLED_S: u64 = 15;

    // A call from the edge fails at its second visit to `a`, or goes on to fail at `b`.
    for (cause, visits_to_b) in [("a", 1.0), ("b", 2.0)] {
        let pairs = [("edge", "a", 1.0), ("a", "b", visits_to_b), ("b", "a", 1.0)];
        for seed in 0..100 {
            let mut world = World::new(seed);
            let phases = pairs.map(|_| world.random.u64(..5));
            let broken_at = 20 + world.random.u64(..5);

            let start = world.now;
            for second in 0..broken_at + 2 * SETTLED_S {
                world.now = start + Duration::from_secs(second);
                let broken_s = second.saturating_sub(broken_at);
                let failing = broken_s.min(5) as f64 / 5.0;
                for ((caller, service, visits), phase) in pairs.into_iter().zip(phases) {
                    if second % 5 == phase {
                        world.call(caller, service, &[("GET /", 20.0 * visits, failing, 5.0)]);
                    }
                }

                if broken_s >= SETTLED_S {
                    let first = &world.look("")[0];
                    assert_eq!(first.service, cause, "seed {seed}, after {broken_s} s");
                }
            }
        }
    }
}

#[test]
fn a_process_is_missed_unless_it_stops_is_replaced_or_has_no_leader() {
    let mut world = World::new(1);
    assert_eq!(world.missed_after(10, &["a", "b", "c"]), 0);
    world.live("c", Some(0));
    assert_eq!(world.missed_after(3, &["a"]), 1);
    assert_eq!(world.missed_after(1, &["a", "d"]), 0);

    world.now += Duration::from_secs(60);
    assert_eq!(world.missed_after(1, &[]), 0);
    assert_eq!(world.missed_after(3, &[]), 2);

    world.traffic.in_term(2);
    world.call("web", "api", &[]);
    assert_eq!(world.missed_after(3, &[]), 0);
    assert_eq!(world.traffic.young_seconds(world.now), Some(15));
}

#[test]
fn a_new_leader_misses_the_same_edges() {
    let mut world = World::new(1);
    let report = |world: &mut World, process: &str| {
        let summary = json!({"Caller": "edge", "Process": process, "PeriodMs": 5000,
            "Life": {"Watched": true}, "Edge": {"Routes": [{"From": process, "To": "web"}]}});
        let summary = serde_json::from_value(summary).unwrap();
        world.traffic.put(summary, |_| true, world.now);
    };
    for process in ["gone", "goes", "stays"] {
        report(&mut world, process);
    }
    for _ in 0..10 {
        world.look("");
        report(&mut world, "goes");
        report(&mut world, "stays");
    }

    let known = world.traffic.known(1000, world.now);
    for (key, row) in &known {
        world.traffic.in_term(2).expect(key, row, 1060, world.now);
    }
    let missed = |world: &World| {
        let all = world.traffic.processes(world.now).into_iter();
        let missed =
            all.filter_map(|it| Some((it.last_state?.routes.pop()?.from, it.missing_seconds?)));
        missed.collect::<Vec<_>>()
    };
    assert_eq!(missed(&world), [("gone".to_owned(), 110)]);

    for _ in 0..5 {
        world.look("");
        report(&mut world, "stays");
    }
    assert_eq!(
        missed(&world),
        [("goes".to_owned(), 30), ("gone".to_owned(), 135)]
    );
}

#[test]
fn every_broken_route_is_named() {
    let mut world = World::new(1);
    let loads = |failing| {
        [
            ("GET /", 400.0, 0.0, 10.0),
            ("GET /a", 1.0, failing, 10.0),
            ("GET /b", 0.5, failing, 10.0),
        ]
    };
    world.severities(12, &loads(0.0));
    world.severities(12, &loads(1.0));

    let sentence = world.look("")[0].sentence();
    assert!(
        sentence.contains("to GET /a fail") && sentence.contains("the same on GET /b"),
        "{sentence}"
    );
}

#[test]
fn the_last_edge_with_visitors_is_missed_after_a_regular_stop() {
    let mut world = World::new(1);
    let report = |world: &mut World, process: &str, calls: u64, has_stopped: bool| {
        let life = json!({"Watched": true, "Exit": has_stopped.then(|| json!({"Code": 0}))});
        let services =
            Vec::from_iter((calls > 0).then(|| json!({"Service": "web", "Calls": calls})));
        let summary = json!({"Caller": "edge", "Process": process, "PeriodMs": 5000,
            "Life": life, "Edge": {}, "Services": services});
        world.traffic.put(
            serde_json::from_value(summary).unwrap(),
            |_| true,
            world.now,
        );
    };

    report(&mut world, "unused", 0, true);
    assert_eq!(world.missed_after(4, &[]), 0);

    report(&mut world, "a", 10, false);
    report(&mut world, "b", 0, false);
    report(&mut world, "a", 0, true);
    report(&mut world, "b", 0, true);
    assert!(world.traffic.processes(world.now).is_empty());
    assert_eq!(world.missed_after(4, &[]), 1);

    report(&mut world, "c", 0, false);
    assert_eq!(world.missed_after(1, &[]), 0);
}

#[test]
fn a_crash_loop_ends_when_a_process_stays_up() {
    let mut world = World::new(1);
    let is_looping = |world: &World| world.traffic.crashes(|_, _| false, world.now)[0].looping;
    for (process, expected) in [("a", false), ("b", false), ("c", true)] {
        world.live(process, Some(2));
        world.look("");
        assert_eq!(is_looping(&world), expected);
    }

    world.missed_after(30, &[]);
    assert!(is_looping(&world));
    world.missed_after(7, &["d"]);
    assert!(!is_looping(&world));
}

#[test]
fn a_regular_stop_of_an_instance_ends_the_crashes_on_its_host() {
    let mut world = World::new(1);
    for (process, code) in [("a", 2), ("b", 2), ("c", 2), ("d", 0)] {
        let life = json!({"Host": "h1", "Exit": {"Code": code}});
        let summary = json!({"Caller": "web", "Process": process, "PeriodMs": 5000, "Life": life});
        let summary = serde_json::from_value(summary).unwrap();
        world.traffic.put(summary, |_| true, world.now);

        let crashes = world.traffic.crashes(|_, _| false, world.now);
        assert_eq!(crashes.is_empty(), code == 0);
    }
}

#[test]
fn a_call_that_is_yet_to_fail_is_no_success_and_a_status_of_grpc_has_its_name() {
    let mut world = World::new(1);
    let calls = json!({"Service": "db", "Calls": 50, "Ended": 39, "Errors": 39,
        "Endpoints": [{"ID": "db-1", "Node": "n1", "Calls": 50, "Errors": 39}],
        "Failures": [{"Cause": "gRPC status 14", "Calls": 39}]});
    let summary = json!({"Caller": "web", "Process": "p", "PeriodMs": 5000, "Services": [calls]});
    let mut summary = serde_json::from_value(summary).unwrap();
    name_statuses(&mut summary);
    world.traffic.put(summary, |_| true, world.now);

    assert_eq!(
        world.look("")[0].sentence(),
        "100% of calls fail (39 of 39); db-1 on n1: 39 of 39 calls failed; cause: gRPC status 14 \
         UNAVAILABLE (39)"
    );
}

#[test]
fn a_cause_stays_while_its_next_summary_is_awaited() {
    let mut world = World::new(1);
    world.call("edge", "web", &[("GET /", 20.0, 0.4, 10.0)]);
    world.call("web", "api", &[("GET /", 20.0, 0.2, 10.0)]);
    assert_eq!(world.look("")[0].affects, ["web"]);

    world.call("edge", "web", &[("GET /", 20.0, 1.0, 10.0)]);
    assert_eq!(world.look("")[0].affects, ["web"]);
}
