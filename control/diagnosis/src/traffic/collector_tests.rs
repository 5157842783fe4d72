//! Tests of what the leader makes of the summaries of both sides.

use std::time::{Duration, Instant, SystemTime};

use callboard_proto::api::traffic::{FailureCount, TrafficSummary};
use serde_json::{Value, json};

use super::{CallSelection, Selection, TimelineReport, Traffic, report, validate};

/// A leader whose time is in seconds. All calls go to `db`.
struct Leader {
    traffic: Traffic,
    start: Instant,
}

impl Leader {
    fn new() -> Self {
        let mut leader = Self {
            traffic: Traffic::default(),
            start: Instant::now() + Duration::from_secs(60),
        };
        // The timelines begin with the first summary.
        leader.put(0, json!({"Caller": "first", "Process": "p"}));
        leader
    }

    fn time(&self, second: u64) -> Instant {
        self.start + Duration::from_secs(second)
    }

    fn put(&mut self, second: u64, mut summary: Value) {
        summary["PeriodMs"] = json!(5000);
        let summary: TrafficSummary = serde_json::from_value(summary).unwrap();
        validate(&summary).unwrap();
        let now = self.time(second);
        assert!(self.traffic.put(summary, |_| true, now).stored);
    }

    fn made(&mut self, second: u64, caller: &str, calls: &Value) {
        self.put(
            second,
            json!({"Caller": caller, "Process": "p", "Services": [calls]}),
        );
    }

    fn served(&mut self, second: u64, caller: Option<&str>, calls: &Value) {
        let process = &calls["Endpoints"][0]["ID"];
        let row = json!({"Caller": caller, "Calls": calls});
        self.put(
            second,
            json!({"Caller": "db", "Process": process, "Served": [row]}),
        );
    }

    fn report(&mut self, second: u64, hidden: &str) -> Value {
        let now = self.time(second);
        let selection = Selection {
            service: Some("db"),
            caller: None,
        };
        let table = self.traffic.at(now);
        json!(report(
            &table,
            selection,
            now,
            |_, name| name != hidden,
            |_, _| false
        ))
    }

    /// Each listed caller with the value at a JSON pointer.
    fn edges(&mut self, second: u64, pointer: &str) -> String {
        let report = self.report(second, "");
        let edges = report["Edges"].as_array().unwrap().iter().map(|edge| {
            let value = edge.pointer(pointer).unwrap_or(&Value::Null);
            format!("{} {value}", edge["Caller"].as_str().unwrap())
        });
        edges.collect::<Vec<_>>().join(", ")
    }

    /// All calls in the charts, long after the last summary.
    fn charted(&mut self) -> f64 {
        let now = self.time(200);
        let window = self.traffic.window("db", now);
        let report = TimelineReport::new(&window, SystemTime::now(), |_, _| true, |_, _| true);
        let report = json!(report);
        let rates = report["Total"]["Rate"].as_array().unwrap();
        (rates.iter().map(|rate| rate.as_f64().unwrap()).sum::<f64>() * 15.0).round()
    }

    fn samples(&mut self, second: u64, hidden: &str) -> Value {
        let now = self.time(second);
        let kept = self.traffic.samples("DB", now);
        json!(
            kept.report(CallSelection::default(), SystemTime::now(), |_, name| name
                != hidden)
        )
    }
}

fn calls(instance: &str, calls: u64, errors: u64) -> Value {
    let endpoint = json!({"ID": instance, "Node": "n1", "Calls": calls, "Errors": errors});
    json!({"Service": "db", "Calls": calls, "Errors": errors, "Endpoints": [endpoint]})
}

fn with(mut calls: Value, field: &str, value: Value) -> Value {
    calls[field] = value;
    calls
}

fn raw(instance: &str, opened: u64, open: u64) -> Value {
    let connections = json!({"Open": open, "SentBytes": 1000 * open});
    with(calls(instance, opened, 0), "Connections", connections)
}

#[test]
fn calls_from_outside_are_judged_and_need_only_the_right_on_the_service() {
    let mut leader = Leader::new();
    leader.made(
        5,
        "outside",
        &with(calls("db-1", 10, 0), "Marked", json!(true)),
    );
    leader.served(5, None, &calls("db-1", 66, 66));

    assert_eq!(leader.edges(12, "/Outside"), "(outside) true, outside null");
    let report = leader.report(12, "outside");
    assert_eq!(
        report["Problems"][0]["Text"],
        "100% of calls fail (66 of 66)"
    );
    assert_eq!(leader.report(12, "db")["Edges"], json!([]));
    assert_eq!(leader.charted(), 76.0);
}

#[test]
fn a_server_has_no_vote_on_itself() {
    let mut leader = Leader::new();
    leader.served(5, Some("traefik"), &calls("db-1", 66, 66));
    assert_eq!(leader.edges(12, "/ErrorShare"), "traefik 1.0");

    let now = leader.time(12);
    assert_eq!(leader.traffic.at(now).readable_calls().count(), 0);
}

#[test]
fn unmarked_calls_count_once_however_the_periods_lie() {
    for identity in [None, Some("web")] {
        for offset in 1..5 {
            // One call a second, times the number of the caller's period; the server is first.
            let made_in = |from: u64, to: u64| {
                (from..to)
                    .filter(|at| (10..40).contains(at))
                    .map(|at| at / 5)
                    .sum()
            };
            let mut leader = Leader::new();
            for second in 5..50 {
                let count = made_in(second - 5, second);
                if second % 5 == offset {
                    leader.served(second, identity, &calls("db-1", count, count / 9));
                } else if second % 5 == 0 {
                    leader.made(second, "web", &calls("db-1", count, count / 5));
                }
                let callers = leader.edges(second, "/Processes");
                assert!(
                    ["", "web 1"].contains(&callers.as_str()),
                    "{callers} at {second}"
                );
            }
            assert_eq!(
                leader.charted(),
                made_in(0, 50) as f64,
                "{identity:?} {offset}"
            );
        }
    }
}

#[test]
fn outside_failures_are_seen_beside_a_caller_without_marks() {
    let mut leader = Leader::new();
    leader.made(5, "web", &calls("db-1", 100, 0));
    leader.served(7, None, &calls("db-1", 110, 10));
    leader.made(10, "web", &calls("db-1", 100, 0));

    // They began two seconds after the first calls of the 14 s.
    assert_eq!(leader.edges(14, "/Rate"), "(outside) 1.71429, web 20.0");
    assert_eq!(leader.edges(14, "/ErrorShare"), "(outside) 1.0, web 0.0");
}

#[test]
fn calls_to_an_instance_that_does_not_report_hide_no_others() {
    let mut leader = Leader::new();
    leader.made(5, "web", &raw("db-2", 50, 50));
    leader.served(5, None, &raw("db-1", 5, 5));
    leader.made(10, "web", &raw("db-2", 50, 50));
    assert_eq!(leader.edges(12, "/Rate"), "(outside) 1.0, web 10.0");
    assert_eq!(leader.edges(12, "/Connections/Open"), "(outside) 5, web 50");
}

#[test]
fn pooled_connections_count_once_and_keep_their_service_listed() {
    for outside in [0, 2] {
        let mut leader = Leader::new();
        leader.served(4, None, &raw("db-1", 3 + outside, 3 + outside));
        leader.made(5, "web", &raw("db-1", 3, 3));
        for second in (10..400).step_by(5) {
            leader.served(second - 1, None, &raw("db-1", 0, 3 + outside));
            leader.made(
                second,
                "web",
                &with(raw("db-1", 0, 3), "Endpoints", json!([])),
            );
        }

        let (open, sent) = match outside {
            0 => ("web 3", "web 600.0"),
            _ => ("(outside) 2, web 3", "(outside) 400.0, web 600.0"),
        };
        assert_eq!(leader.edges(400, "/Connections/Open"), open);
        assert_eq!(leader.edges(400, "/Connections/SentRate"), sent);
    }
}

#[test]
fn a_port_for_raw_connections_sees_no_marks() {
    let mut leader = Leader::new();
    leader.served(4, None, &raw("db-1", 2, 2));
    let marked = with(calls("db-1", 50, 0), "Marked", json!(true));
    leader.made(5, "web", &marked);
    leader.made(10, "web", &marked);
    assert_eq!(leader.edges(12, "/Rate"), "web 10.0");
}

#[test]
fn a_plaintext_caller_of_a_strict_service_is_not_also_outside() {
    let failures = json!([{"Cause": FailureCount::PLAINTEXT, "Calls": 5}]);
    let refused = with(calls("db-1", 5, 5), "Failures", failures);
    let mut leader = Leader::new();
    leader.served(4, None, &refused);
    let marked = with(refused, "Marked", json!(true));
    leader.made(5, "web", &marked);
    leader.made(10, "web", &marked);
    assert_eq!(leader.edges(12, "/Rate"), "web 1.0");
}

#[test]
fn endless_routes_share_a_row_and_the_slow_one_keeps_its_own() {
    let route = |name: String, bucket: usize| {
        let mut durations = [0; 16];
        durations[bucket] = 5;
        json!({"Route": name, "Calls": 5, "Durations": durations})
    };
    let mut leader = Leader::new();
    for caller in 0..100 {
        let mut routes: Vec<_> = (0..23)
            .map(|at| route(format!("GET /a{caller}/b{at}"), 0))
            .collect();
        routes.extend((caller == 77).then(|| route("GET /slow".to_owned(), 10)));
        let calls = with(calls("db-1", 120, 0), "Routes", json!(routes));
        leader.made(5, &format!("c{caller}"), &calls);
    }

    let report = leader.report(5, "");
    let routes = report["Routes"].as_array().unwrap();
    let rate: f64 = routes.iter().map(|row| row["Rate"].as_f64().unwrap()).sum();
    assert_eq!((routes.len(), rate), (51, 2301.0));
    assert_eq!(
        (&routes[50]["Route"], &routes[50]["P50Ms"]),
        (&json!("GET /slow"), &json!(750.0))
    );
    assert!(!leader.report(5, "c77").to_string().contains("/slow"));
}

#[test]
fn samples_are_bounded_filtered_and_forgotten() {
    let sample = |route: &str, ms: u64, cause: Option<&str>| json!({"ID": "db-1", "Node": "n1", "Route": route, "DurationUs": 1000 * ms, "Cause": cause});
    let report = |leader: &mut Leader, second, samples: Value| {
        leader.made(
            second,
            "web",
            &with(calls("db-1", 9, 1), "Samples", samples),
        );
    };
    let mut leader = Leader::new();
    report(
        &mut leader,
        5,
        json!([
            sample("GET /rare", 1, Some("timeout")),
            sample("GET /slow", 900, None)
        ]),
    );
    for ms in 0..100 {
        report(
            &mut leader,
            10,
            json!([
                sample("GET /", 1, Some("status 500")),
                sample("GET /", ms, None)
            ]),
        );
    }

    let all = leader.samples(10, "");
    let lengths = ["Failed", "Slowest"].map(|list| all[list].as_array().unwrap().len());
    assert_eq!(lengths, [20, 20]);
    assert_eq!(all["Failed"][19]["Route"], "GET /rare");
    assert_eq!(all["Slowest"][0]["DurationMs"], 900.0);
    assert_eq!(all["Slowest"][1]["DurationMs"], 99.0);

    assert_eq!(leader.samples(10, "web")["Failed"], json!([]));
    assert_eq!(leader.samples(10, "n1")["Failed"][0]["ID"], "");
    assert_eq!(leader.samples(310, "")["Slowest"], json!([]));
}

#[test]
fn a_refusal_is_listed_until_its_process_is_accepted_or_gone() {
    let mut leader = Leader::new();
    let listed =
        |leader: &Leader, second| leader.traffic.refused_reporters(leader.time(second)).len();
    let start = leader.time(0);
    for (reporter, process) in [("web", "p"), ("job", "other")] {
        leader
            .traffic
            .refuse(reporter, process, vec!["db".to_owned()], start);
    }
    leader.traffic.refuse("stranger", "p", Vec::new(), start);
    assert_eq!([listed(&leader, 1), listed(&leader, 330)], [2, 0]);

    for (second, caller, left) in [(5, "web", 1), (5, "job", 1), (80, "job", 0)] {
        leader.made(second, caller, &calls("db-1", 1, 0));
        assert_eq!(listed(&leader, second), left, "{caller} at {second}");
    }

    for number in 0..1000 {
        leader
            .traffic
            .refuse(&number.to_string(), "p", vec!["db".to_owned()], start);
    }
    assert_eq!(listed(&leader, 1), 256);
}

#[test]
fn served_rows_routes_and_samples_are_validated() {
    let row =
        |field: &str, value: Value| json!([{"Calls": with(calls("db-1", 1, 0), field, value)}]);
    let many = |count: usize| json!(vec![json!({}); count]);
    let of_routes = json!({"Calls": {"Service": "db", "Routes": many(24)}});
    for (served, field) in [
        (
            json!([{"Caller": "", "Calls": {"Service": "db"}}]),
            "Caller",
        ),
        (
            json!(vec![json!({"Calls": {"Service": "db"}}); 129]),
            "Services",
        ),
        (json!(vec![of_routes; 6]), "Routes"),
        (row("Service", json!("")), "Service"),
        (row("Endpoints", many(2)), "Served"),
        (
            row("Endpoints", json!([{"BadCalls": many(13)}])),
            "BadCalls",
        ),
        (row("Routes", many(25)), "Routes"),
        (
            row("Routes", json!([{"Route": "GET /\u{1b}[2J"}])),
            "Routes",
        ),
        (row("Samples", many(33)), "Samples"),
        (row("Samples", json!([{"Cause": "a\nb"}])), "Samples"),
        (row("Samples", json!([{"ID": "x".repeat(513)}])), "Samples"),
        (row("Samples", json!([{"TraceID": "<b>"}])), "TraceID"),
    ] {
        let summary = json!({"Caller": "db", "Process": "p", "PeriodMs": 1, "Served": served});
        let error = validate(&serde_json::from_value(summary).unwrap()).unwrap_err();
        assert!(error.starts_with(&format!("Invalid {field}:")), "{error}");
    }
}
