//! Tests of the timelines that result from summaries, and of their bound.

use std::time::UNIX_EPOCH;

use serde_json::{Value, json};

use super::*;
use crate::traffic::TimelineReport;

/// A leader whose time is in seconds.
struct Leader {
    timelines: Timelines,
    start: Instant,
}

impl Leader {
    fn new(size_max: usize) -> Self {
        Self {
            timelines: Timelines::new(1, size_max),
            start: Instant::now(),
        }
    }

    /// Each instance `iN` on `nN` gets 10 calls a second and takes N ms. Half of the calls to `i1`
    /// fail.
    fn add(&mut self, caller: &str, service: &str, instances: Range<u64>, seconds: Range<u64>) {
        let period = seconds.end - seconds.start;
        let endpoint = |n| {
            json!({"ID": format!("i{n}"), "Node": format!("n{n}"), "Calls": 10 * period,
                "Errors": if n == 1 { 5 * period } else { 0 }, "LatencyUs": 1000 * n})
        };
        let endpoints: Vec<_> = instances.map(endpoint).collect();
        let sum = |field| {
            endpoints
                .iter()
                .map(|row| row[field].as_u64().unwrap())
                .sum::<u64>()
        };
        let calls = json!({
            "Service": service,
            "Calls": sum("Calls"),
            "Errors": sum("Errors"),
            "Endpoints": endpoints,
        });
        let summary = json!({"Caller": caller, "PeriodMs": 1000 * period, "Services": [calls]});
        let now = self.start + Duration::from_secs(seconds.end);
        self.timelines.add(
            &serde_json::from_value(summary).unwrap(),
            Duration::from_secs(5),
            now,
        );
    }

    fn report(&self, service: &str, second: u64, hidden: &str) -> Value {
        let time = Duration::from_secs(second);
        let window = self.timelines.window(service, self.start + time);
        json!(TimelineReport::new(
            &window,
            UNIX_EPOCH + time,
            |_, name| name != hidden,
            |_, _| true
        ))
    }

    /// The number of steps, and why there are no more.
    fn extent(&self, service: &str, second: u64) -> (usize, Value) {
        let report = self.report(service, second, "");
        (
            report["Total"]["Rate"].as_array().unwrap().len(),
            report["ShortenedBy"].clone(),
        )
    }

    fn assert_bounded(&self) {
        let Timelines {
            services,
            size,
            size_max,
            ..
        } = &self.timelines;
        assert_eq!(
            services
                .iter()
                .map(|(name, timeline)| timeline.size(name))
                .sum::<usize>(),
            *size
        );
        assert!(size <= size_max, "{size}");
        let mut series = services
            .values()
            .flat_map(|timeline| timeline.series.values());
        assert!(series.all(|points| points.capacity() == points.len()));
    }
}

#[test]
fn steady_calls_give_level_lines_whatever_the_period() {
    for period in [4, 5, 20, 40] {
        let mut leader = Leader::new(SIZE_MAX);
        (0..40 / period).for_each(|n| leader.add("web", "DB", 1..3, n * period..(n + 1) * period));
        let report = leader.report("db", 49, "");
        assert_eq!(
            report["Total"],
            json!({"Rate": [20.0, 20.0], "ErrorShare": [0.25, 0.25], "LatencyMs": [1.5, 1.5]})
        );
        assert_eq!(report["Instances"][0]["ErrorShare"], json!([0.5, 0.5]));
        assert_eq!(report["Instances"][1]["LatencyMs"], json!([2.0, 2.0]));
    }
}

#[test]
fn a_step_without_calls_has_no_success_rate() {
    let mut leader = Leader::new(SIZE_MAX);
    leader.add("web", "db", 2..3, 0..15);
    let expected =
        json!({"Rate": [10.0, 0.0], "ErrorShare": [0.0, null], "LatencyMs": [2.0, null]});
    assert_eq!(leader.report("db", 35, "")["Total"], expected);
}

#[test]
fn unreadable_callers_and_nodes_are_left_out() {
    let mut leader = Leader::new(SIZE_MAX);
    leader.add("web", "db", 1..3, 0..15);
    leader.add("job", "db", 1..2, 0..15);
    for (hidden, total, id, rate) in [
        ("", 30.0, "i1", 20.0),
        ("job", 20.0, "i1", 10.0),
        ("n1", 30.0, "i2", 10.0),
    ] {
        let report = leader.report("db", 20, hidden);
        let first = &report["Instances"][0];
        assert_eq!(
            json!([report["Total"]["Rate"], first["ID"], first["Rate"]]),
            json!([[total], id, [rate]])
        );
    }
}

#[test]
fn of_many_instances_the_failing_and_the_slowest_are_listed() {
    let mut leader = Leader::new(SIZE_MAX);
    leader.add("web", "db", 1..51, 0..15);
    let report = leader.report("db", 20, "");
    let listed = &report["Instances"];
    assert_eq!(
        json!([listed[0]["ID"], listed[1]["ID"], report["Omitted"]]),
        json!(["i1", "i50", 40])
    );
}

#[test]
fn an_hour_is_kept_until_the_term_ends() {
    let mut leader = Leader::new(SIZE_MAX);
    leader.add("web", "gone", 1..2, 0..15);
    assert_eq!(leader.extent("gone", 20), (1, json!("leader")));
    (0..480).for_each(|n| leader.add("web", "db", 1..2, n * 15..(n + 1) * 15));
    let report = leader.report("db", 7205, "");
    assert_eq!(
        (&report["StartMs"], &report["Total"]["Rate"]),
        (&json!(3_600_000), &json!(vec![10.0; 240]))
    );
    assert_eq!(leader.timelines.in_term(1).services.len(), 1);
    assert!(leader.timelines.size < 12_000, "{}", leader.timelines.size);
    leader.timelines.in_term(2);
    assert_eq!(leader.extent("db", 7205), (0, json!("leader")));
}

#[test]
fn the_bound_shortens_only_the_largest_service() {
    let mut leader = Leader::new(200_000);
    for n in 0..300 {
        leader.add("web", "small", 1..3, n * 15..(n + 1) * 15);
        leader.add(
            "web",
            "churning",
            n * 20..(n + 1) * 20,
            n * 15..(n + 1) * 15,
        );
        leader.assert_bounded();
    }
    assert_eq!(leader.extent("small", 4505), (240, Value::Null));
    let (steps, cause) = leader.extent("churning", 4505);
    assert!(
        (10..30).contains(&steps) && cause == "memory",
        "{steps} {cause}"
    );
    assert_eq!(
        leader.report("churning", 4505, "")["Total"]["Rate"],
        json!(vec![200.0; steps])
    );
}

#[test]
fn a_flood_of_names_stays_within_the_bound_and_each_loss_is_reported() {
    let mut leader = Leader::new(200_000);
    for n in 0..1000 {
        leader.add("web", &format!("s{n}"), 1..2, 0..15);
        leader.assert_bounded();
    }
    for report in (0..1000).map(|n| leader.report(&format!("s{n}"), 20, "")) {
        assert!(
            report["Total"]["Rate"] == json!([10.0]) || report["ShortenedBy"] == "memory",
            "{report}"
        );
    }
}
