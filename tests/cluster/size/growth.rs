//! A change costs about the same among few and among many rows, and a traffic report has a bound.

use callboard_tests::binaries::control;
use callboard_tests::change_cost::{Change, Scenario, traffic_summary};
use callboard_tests::change_stream::ChangeStream;
use callboard_tests::node::Node;
use callboard_tests::seed::seed;
use serde_json::json;

fn assert_cost_stays(change: Change, many: usize) {
    let mut scenario = Scenario::start(&control(), change);
    let [small, large] = [10, many].map(|rows| {
        scenario.grow_to(rows);
        scenario.cost(30)
    });
    assert!(
        large < small * 3,
        "{small:?} among 10, {large:?} among {many}"
    );
}

#[test]
#[cfg_attr(not(target_os = "linux"), ignore = "needs Linux: /proc")]
fn a_key_does_not_cost_its_streamed_prefix() {
    assert_cost_stays(Change::StreamedKey, 10_000);
}

#[test]
#[ignore = "slow: cargo verify"]
fn a_check_does_not_cost_the_other_services_of_its_agent() {
    assert_cost_stays(Change::AgentCheck, 300);
}

#[test]
#[cfg_attr(not(target_os = "linux"), ignore = "needs Linux: /proc")]
fn an_intention_does_not_cost_the_others() {
    assert_cost_stays(Change::Intention, 1_500);
}

#[test]
fn a_streamed_prefix_equals_a_read_after_any_changes() {
    let node = Node::dev();
    let http = node.http;
    let mut random = fastrand::Rng::with_seed(seed());
    let mut stream = ChangeStream::open(http, "/v1/kv/a/?recurse", None, |row| {
        row["Key"].as_str().into_iter().collect()
    });
    for round in 0..40 {
        for _ in 0..random.usize(..12) {
            let path = format!(
                "/v1/kv/{}/{}",
                ["a", "b"][random.usize(..2)],
                random.u8(..30)
            );
            let reply = if random.u8(..4) == 0 {
                http.delete(&format!("{path}?recurse"))
            } else {
                http.put(&path, [round])
            };
            _ = reply.ok();
        }
        _ = http.put("/v1/kv/a/last", [round]).ok();
        let read = http.get("/v1/kv/a/?recurse").ok();
        while stream.index < read.index() {
            stream.next_line().expect("the stream goes on");
        }
        assert_eq!(stream.rows, stream.by_identity(&read.json()));
    }
}

#[test]
fn a_traffic_report_is_bounded_and_keeps_what_fails() {
    let node = Node::dev();
    for number in 0..110 {
        _ = node.http.put_json("/v1/traffic", &traffic_summary(number));
    }
    let calls = json!({"Service": "z", "Calls": 9, "Errors": 9});
    _ = node.http.put_json(
        "/v1/traffic",
        &json!({"Caller": "z", "Process": "p", "PeriodMs": 5000, "Services": [calls]}),
    );
    let report = node.http.get("/v1/traffic").ok().json();
    assert_eq!(report["Services"].as_array().map(Vec::len), Some(10_000));
    assert_eq!(
        (&report["Incomplete"], &report["Problems"][0]["Service"]),
        (&json!(true), &json!("z"))
    );
    let selected = node.http.get("/v1/traffic?service=s99-99").ok().json();
    assert_eq!(
        (&selected["Incomplete"], &selected["Edges"][0]["Caller"]),
        (&json!(false), &json!("c99"))
    );
}

#[test]
#[ignore = "slow: cargo verify"]
fn a_job_does_not_cost_the_decisions_about_earlier_jobs() {
    assert_cost_stays(Change::DrainedJob, 900);
}
