//! Summaries in, reports out.

use std::time::{Duration, Instant};

use callboard_proto::api::traffic::TrafficSummary;
use serde_json::{Value, json};

use super::{Selection, TrafficTable, report, validate};

fn summary(caller: &str, process: &str, period_ms: u32, calls: &Value) -> TrafficSummary {
    let summary = json!({"Caller": caller, "Process": process, "PeriodMs": period_ms, "Services": [calls]});
    serde_json::from_value(summary).unwrap()
}

fn shown(table: &TrafficTable, hidden: &str) -> Value {
    json!(report(table, Selection { service: Some("db"), caller: None }, |_, name| name != hidden))
}

#[test]
fn processes_add_up_as_far_as_they_are_readable() {
    let (mut table, now) = (TrafficTable::default(), Instant::now());
    let calls = json!({
        "Service": "db", "Calls": 100, "Errors": 10, "Durations": [0, 0, 0, 0, 100, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0],
        "Endpoints": [{"ID": "db-1", "Node": "n1", "Calls": 10, "Errors": 10, "Ejected": "failures"}],
    });
    for (caller, process, period) in [("web", "a", 1), ("web", "a", 5000), ("web", "b", 10_000), ("job", "a", 1000)] {
        assert!(table.put(summary(caller, process, period, &calls), now).stored);
    }
    assert_eq!(shown(&table, "")["Services"][0]["Rate"], 130.0);
    let of_web = shown(&table, "job");
    let expected = json!([{
        "Service": "db", "Processes": 2, "Rate": 30.0, "ErrorShare": 0.1, "P50Ms": 7.5, "P99Ms": 9.95, "Ejected": 1,
    }]);
    assert_eq!(of_web["Services"], expected);
    assert_eq!(of_web["Endpoints"][0]["Ejections"], json!([{"Caller": "web", "Cause": "failures", "Processes": 2}]));
    assert_eq!(shown(&table, "n1")["Endpoints"], json!([]));
    assert_eq!(shown(&table, "db")["Edges"], json!([]));
}

#[test]
fn a_silent_process_stops_counting_before_its_edge_goes() {
    let (mut table, now) = (TrafficTable::default(), Instant::now());
    table.put(summary("web", "a", 1000, &json!({"Service": "db", "Calls": 7})), now);
    let mut rate = |seconds| shown(&table.at(now + Duration::from_secs(seconds)), "")["Edges"][0]["Rate"].as_f64();
    assert_eq!([rate(11), rate(13), rate(301)], [Some(7.0), Some(0.0), None]);
}

#[test]
fn a_full_table_says_so_and_recovers() {
    let (mut table, now) = (TrafficTable::default(), Instant::now());
    let calls = json!({"Service": "db", "Calls": u64::MAX, "Endpoints": [{"ID": "x".repeat(32_000)}]});
    let mut large = summary("web", "", 1, &calls);
    let mut receipts = (0..3000).map(|process| {
        large.process = process.to_string();
        table.put(large.clone(), now)
    });
    let refused = receipts.find(|receipt| !receipt.stored).unwrap();
    assert!(refused.next_ms > 9000, "many processes report less often: {refused:?}");
    assert_eq!(shown(&table, "")["Incomplete"], true);
    assert!(table.put(large, now + Duration::from_secs(61)).stored);
    assert_eq!(shown(&table, "")["Incomplete"], false);
}

#[test]
fn an_invalid_field_is_named() {
    let (good, many) = (json!({"Service": "db"}), json!({"Service": "db", "Endpoints": vec![json!({}); 257]}));
    for (summary, field) in [
        (summary("", "a", 1, &good), "Caller"),
        (summary("web", "", 1, &good), "Process"),
        (summary("web", "a", 0, &good), "PeriodMs"),
        (summary("web", "a", 1, &json!({})), "Service"),
        (summary("web", "a", 1, &many), "Services"),
    ] {
        assert!(validate(&summary).unwrap_err().starts_with(&format!("Invalid {field}:")), "{field}");
    }
}
