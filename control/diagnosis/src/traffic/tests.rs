//! Tests of the reports that result from summaries.

use std::time::{Duration, Instant};

use callboard_proto::api::traffic::TrafficSummary;
use serde_json::{Value, json};

use super::{CallProblem, Selection, TrafficTable, report, validate};

fn summary(caller: &str, process: &str, period_ms: u32, calls: &Value) -> TrafficSummary {
    let summary =
        json!({"Caller": caller, "Process": process, "PeriodMs": period_ms, "Services": [calls]});
    serde_json::from_value(summary).unwrap()
}

fn shown(table: &TrafficTable, hidden: &str, now: Instant) -> Value {
    let selection = Selection {
        service: Some("db"),
        caller: None,
    };
    json!(report(
        table,
        selection,
        now,
        |_, name| name != hidden,
        |_, _| false
    ))
}

/// Calls, errors, unanswered calls and the cause of an ejection.
type Instance = (u64, u64, u64, Option<&'static str>);

/// Adds a summary of `web` about the instances `db-1` on `n1`, `db-2` on `n2` and so on.
fn put(table: &mut TrafficTable, instances: &[Instance], now: Instant) {
    let endpoints =
        instances
            .iter()
            .zip(1..)
            .map(|((calls, errors, unanswered, ejected), number)| {
                json!({"ID": format!("db-{number}"), "Node": format!("n{number}"),
            "Calls": calls, "Errors": errors, "Unanswered": unanswered, "Ejected": ejected})
            });
    let sum = |field: fn(&Instance) -> u64| instances.iter().map(field).sum::<u64>();
    let calls = json!({"Service": "db", "Calls": sum(|at| at.0), "Errors": sum(|at| at.1),
        "Unanswered": sum(|at| at.2), "Endpoints": endpoints.collect::<Vec<_>>()});
    table.put(summary("web", "a", 5000, &calls), |_| true, now);
}

/// The problem of `db` for a reader who may not see `hidden`, while the instance `out` is critical;
/// empty without one.
fn verdict(table: &mut TrafficTable, now: Instant, hidden: &str, out: &str) -> String {
    let report = report(
        &table.at(now),
        Selection::default(),
        now,
        |_, name| name != hidden,
        |_, id| id == out,
    );
    let line = |problem: &CallProblem| {
        format!(
            "{}: {}",
            if problem.critical {
                "critical"
            } else {
                "warning"
            },
            problem.sentence()
        )
    };
    report.problems.first().map(line).unwrap_or_default()
}

#[test]
fn failing_services_and_instances_are_named() {
    const WELL: Instance = (100, 0, 0, None);
    let cases: [(&[Instance], &str); 12] = [
        (&[WELL, WELL], ""),
        (&[(3, 1, 0, None), (2, 0, 0, None)], ""),
        (&[(1000, 4, 0, None), (1000, 3, 1, None)], ""),
        (&[(4, 3, 0, None)], ""),
        (&[WELL, (100, 1, 0, Some("outlier"))], ""),
        (
            &[
                (10, 6, 0, None),
                (10, 4, 0, None),
                (10, 8, 0, None),
                (10, 6, 0, None),
            ],
            "critical: 60% of calls fail (24 of 40), at all 4 called instances alike: db-3 on n3, \
             db-1 on n1, db-4 on n4, and 1 more",
        ),
        (
            &[(100, 2, 0, None), (100, 100, 0, None), (100, 1, 0, None)],
            "critical: 34% of calls fail (103 of 300); db-2 on n2: 100 of 100 calls failed",
        ),
        (
            &[(10, 10, 0, None), (10, 0, 0, None), (10, 10, 0, None)],
            "critical: 66% of calls fail (20 of 30); db-1 on n1: 10 of 10 calls failed; db-3 on \
             n3: 10 of 10 calls failed",
        ),
        (
            &[WELL, (0, 0, 0, Some("connect"))],
            "warning: 1 instance is ejected; db-2 on n2: ejected by web (no connection)",
        ),
        (
            &[WELL, (1, 0, 1, Some("outlier"))],
            "warning: 1 instance is ejected; db-2 on n2: 1 of 1 calls failed, 1 unanswered, \
             ejected by web (worse than the other instances)",
        ),
        (
            &[(1000, 0, 0, None), (8, 4, 0, None)],
            "warning: 1 instance fails; db-2 on n2: 4 of 8 calls failed",
        ),
        // These calls began in the summary before.
        (
            &[(0, 1, 6, None)],
            "critical: 100% of calls fail (7 of 7, 6 unanswered); db-1 on n1: 7 of 7 calls \
             failed, 6 unanswered",
        ),
    ];
    for (instances, expected) in cases {
        let mut table = TrafficTable::default();
        let now = Instant::now();
        put(&mut table, instances, now);
        assert_eq!(verdict(&mut table, now, "", ""), expected, "{instances:?}");
    }
}

#[test]
fn a_problem_names_only_readable_instances_that_are_in_use() {
    let mut table = TrafficTable::default();
    let now = Instant::now();
    put(
        &mut table,
        &[(100, 0, 0, None), (0, 0, 0, Some("failures"))],
        now,
    );
    assert_eq!(
        verdict(&mut table, now, "n2", ""),
        "warning: 1 instance is ejected"
    );
    for (hidden, out) in [("web", ""), ("db", ""), ("", "db-2")] {
        assert_eq!(verdict(&mut table, now, hidden, out), "", "{hidden}{out}");
    }
}

#[test]
fn a_quiet_service_is_judged_by_its_last_calls_and_a_busy_one_by_the_present() {
    let mut table = TrafficTable::default();
    let start = Instant::now();
    let mut after = |seconds, calls, errors| {
        let now = start + Duration::from_secs(seconds);
        put(&mut table, &[(calls, errors, 0, None)], now);
        verdict(&mut table, now, "n1", "")
    };
    assert_eq!(
        [after(0, 1, 0), after(5, 1, 1), after(10, 1, 1)],
        ["", "", ""]
    );
    assert_eq!(after(15, 2, 2), "critical: 100% of calls fail (4 of 4)");
    assert_eq!(
        after(40, 1, 0),
        "critical: 100% of calls fail (4 of 4), last seen 25 s ago"
    );
    assert_eq!(after(80, 0, 0), "");
    assert_eq!(
        after(85, 500, 300),
        "critical: 60% of calls fail (300 of 500); it began after a rise of the calls from web, \
         from 0.1 to 100.0 a second"
    );
    assert_eq!(after(100, 50, 0), "");
}

#[test]
fn processes_add_up_as_far_as_they_are_readable() {
    let mut table = TrafficTable::default();
    let now = Instant::now();
    let calls = json!({
        "Service": "db",
        "Calls": 100,
        "Errors": 6,
        "Unanswered": 4,
        "Durations": [0, 0, 0, 0, 100, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0],
        "Endpoints": [
            {"ID": "db-1", "Node": "n1", "Calls": 10, "Errors": 10, "Ejected": "failures"},
        ],
    });
    for (caller, process) in [("web", "a"), ("web", "b"), ("job", "a")] {
        let receipt = table.put(summary(caller, process, 5000, &calls), |_| true, now);
        assert!(receipt.stored);
    }
    assert_eq!(shown(&table, "", now)["Services"][0]["Rate"], 60.0);
    let of_web = shown(&table, "job", now);
    let expected = json!([{
        "Service": "db", "Processes": 2, "Rate": 40.0, "ErrorShare": 0.1, "UnansweredShare": 0.04,
        "RejectedShare": 0.0,
        "P50Ms": 7.5, "P99Ms": 9.95, "Ejected": 1,
    }]);
    assert_eq!(of_web["Services"], expected);
    assert_eq!(
        of_web["Endpoints"][0]["Ejections"],
        json!([{"Caller": "web", "Cause": "failures", "Processes": 2}])
    );
    assert_eq!(shown(&table, "n1", now)["Endpoints"], json!([]));
    assert_eq!(shown(&table, "db", now)["Edges"], json!([]));
}

#[test]
fn calls_count_for_the_present_and_their_pair_stays_for_five_minutes() {
    // One that falls silent is taken to go on for an interval. One that has ended is not.
    for (is_last, expected) in [(false, 7.0), (true, 3.5)] {
        let mut table = TrafficTable::default();
        let start = Instant::now();
        let mut calls = summary("web", "a", 5000, &json!({"Service": "db", "Calls": 35}));
        calls.last = is_last;
        table.put(calls, |_| true, start);

        let mut rate = |seconds| {
            let now = start + Duration::from_secs(seconds);
            shown(&table.at(now), "", now)["Edges"][0]["Rate"].as_f64()
        };
        assert_eq!(rate(5), Some(expected));
        assert_eq!(
            [rate(15), rate(30), rate(301)],
            [Some(1.75), Some(0.0), None]
        );
    }
}

#[test]
fn a_caller_that_has_stopped_hides_no_later_failures() {
    let mut table = TrafficTable::default();
    let start = Instant::now();
    let earlier = json!({"Service": "db", "Calls": 900, "Errors": 1,
        "Failures": [{"Cause": "timeout", "Calls": 1}],
        "Endpoints": [{"ID": "db-2", "Node": "n2", "Calls": 900, "Errors": 1}]});
    table.put(summary("job", "a", 5000, &earlier), |_| true, start);

    let failures = json!([{"Cause": "status 500", "Calls": 1}]);
    let present = json!({"Service": "db", "Calls": 500, "Errors": 1, "Failures": failures,
        "Endpoints": [{"ID": "db-1", "Node": "n1", "Calls": 499},
            {"ID": "db-2", "Node": "n2", "Calls": 1, "Errors": 1, "Ejected": "outlier"}]});
    let mut now = start;
    for _ in 0..8 {
        now += Duration::from_secs(5);
        table.put(summary("web", "a", 5000, &present), |_| true, now);
        assert_ne!(verdict(&mut table, now, "", ""), "");
    }
    assert_eq!(
        verdict(&mut table, now, "", ""),
        "warning: 1 instance is ejected; db-2 on n2: 6 of 6 calls failed, ejected by web (worse \
         than the other instances); cause: status 500 (6)"
    );
}

#[test]
fn a_full_table_says_so_and_recovers() {
    let mut table = TrafficTable::default();
    let now = Instant::now();
    let calls =
        json!({"Service": "db", "Calls": u64::MAX, "Endpoints": [{"ID": "x".repeat(32_000)}]});
    let mut large = summary("web", "", 1, &calls);
    let mut receipts = (0..3000).map(|process| {
        large.process = process.to_string();
        table.put(large.clone(), |_| true, now)
    });
    let refused = receipts.find(|receipt| !receipt.stored).unwrap();
    assert!(
        refused.next_ms > 9000,
        "many processes report less often: {refused:?}"
    );
    assert_eq!(shown(&table, "", now)["Incomplete"], true);
    assert!(
        table
            .put(large, |_| true, now + Duration::from_secs(61))
            .stored
    );
    assert_eq!(shown(&table, "", now)["Incomplete"], false);
}

#[test]
fn an_invalid_field_is_named() {
    let good = json!({"Service": "db"});
    let many = json!({"Service": "db", "Endpoints": vec![json!({}); 257]});
    for (summary, field) in [
        (summary("", "a", 1, &good), "Caller"),
        (summary("web", "", 1, &good), "Process"),
        (summary("web", "a", 0, &good), "PeriodMs"),
        (summary("web", "a", 1, &json!({})), "Service"),
        (summary("web", "a", 1, &many), "Services"),
    ] {
        assert!(
            validate(&summary)
                .unwrap_err()
                .starts_with(&format!("Invalid {field}:")),
            "{field}"
        );
    }
}
