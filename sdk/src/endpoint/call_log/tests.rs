//! Routes, causes and samples of the log.

use callboard_proto::api::traffic::CallRoute;

use super::*;
use crate::endpoint::failure::Failure;

/// Returns a different word for each number.
fn word(number: usize) -> String {
    let digits = number.to_string();
    let letters = digits.bytes().map(|digit| char::from(digit - b'0' + b'a'));
    letters.collect()
}

fn call(path: &str, status: u16) -> EndedCall {
    EndedCall {
        record: CallRecord {
            route: CallRoute::new("GET", path),
            status: Some(status),
            ..CallRecord::default()
        },
        endpoint: Some(1),
        failure: (status >= 300).then_some(Failure::Status(status)),
        is_failed: status >= 500,
        ended_ms: 0,
    }
}

/// Adds a call often enough to prove its route.
fn add_often(log: &CallLog, call: EndedCall) {
    for _ in 0..5 {
        log.add(call);
    }
}

/// Ends a period, and returns its routes with their calls.
fn routes(log: &CallLog) -> Vec<String> {
    let rows = log.take(0).routes.into_iter();
    let mut routes: Vec<_> = rows
        .map(|row| format!("{} {}", row.route, row.calls))
        .collect();
    routes.sort();
    routes
}

#[test]
fn words_that_never_end_become_one_route() {
    let log = CallLog::default();
    for number in 0..1000 {
        log.add(call(&format!("/users/{}/cart", word(number)), 200));
        if number % 4 == 0 {
            log.add(call("/users/me/cart", 200));
        }
    }
    add_often(&log, call("/api/v1/users", 200));
    add_often(&log, call("/api/v1/orders", 200));

    let names: Vec<_> = log
        .take(0)
        .routes
        .into_iter()
        .map(|row| row.route)
        .collect();
    assert_eq!(names.len(), 4, "{names:?}");
    for route in [
        "/users/*/cart",
        "/users/me/cart",
        "/api/v1/users",
        "/api/v1/orders",
    ] {
        assert!(names.contains(&format!("GET {route}")), "{names:?}");
    }
}

#[test]
fn values_are_learned_over_many_periods() {
    let log = CallLog::default();
    for number in 0..30 {
        log.add(call(&format!("/users/{}", word(number)), 200));
        log.take(0);
    }

    log.add(call("/users/alice", 200));
    assert_eq!(routes(&log), ["GET /users/* 1"]);
}

#[test]
fn a_scanner_does_not_hide_a_rare_route() {
    let log = CallLog::default();
    for number in 0..1000 {
        log.add(call(&format!("/{}", word(number)), 404));
    }
    add_often(&log, call("/orders", 200));
    assert_eq!(routes(&log), ["GET /* 1000", "GET /orders 5"]);
}

#[test]
fn bad_calls_have_redirects_and_client_errors_and_failures_do_not() {
    let log = CallLog::default();
    for (path, status) in [("/a", 200), ("/a", 302), ("/b", 404), ("/c/7", 500)] {
        add_often(&log, call(path, status));
    }

    let period = log.take(0);
    let texts = |rows: &[callboard_proto::api::traffic::FailureCount]| -> Vec<String> {
        let rows = rows.iter();
        rows.map(|row| format!("{}: {}", row.route, row.cause))
            .collect()
    };
    assert_eq!(texts(&period.failures), ["GET /c/*: status 500"]);
    assert_eq!(
        texts(&period.bad_calls[&1]),
        [
            "GET /c/*: status 500",
            "GET /a: status 302",
            "GET /b: status 404"
        ]
    );
}

#[test]
fn samples_keep_a_rare_failure_and_the_slowest_call() {
    let log = CallLog::default();
    add_often(&log, call("/rare", 200));
    log.add(call("/rare", 502));
    for number in 1..=100 {
        log.add(call("/often", 500));
        let mut good = call("/good", 200);
        good.record.took_us = number * 37 % 101;
        log.add(good);
    }

    let samples = log.take(0).samples;
    assert_eq!(samples.len(), 10);
    assert_eq!(samples[1].1.duration_us, 100);
    assert!(samples.iter().any(|(_, call)| call.route == "GET /rare"));
}

#[test]
fn logging_allocates_nothing_once_the_tables_have_grown() {
    let log = CallLog::default();
    let calls: Vec<_> = (0..2000)
        .map(|number| call(&format!("/users/{}", word(number)), [200, 500][number % 2]))
        .collect();
    let (warm_up, measured) = calls.split_at(1000);
    for call in warm_up {
        log.add(*call);
    }

    let counted = allocation_counter::measure(|| {
        for call in measured {
            log.add(*call);
        }
    });
    assert_eq!(counted.count_total, 0);
}

#[test]
fn a_segment_leaves_the_host_only_once_it_has_proved_to_be_a_name() {
    let log = CallLog::default();
    for number in 0..400 {
        for status in [200, 404, 500] {
            log.add(call(&format!("/reset/secret{}/form", word(number)), status));
        }
        let period = format!("{:?}", log.take(0));
        assert!(!period.contains("secret"), "{period}");
        assert_eq!(period.contains("GET /reset/*"), number > 0);
    }
}

#[test]
fn only_a_cancellation_beyond_the_usual_time_is_a_failure() {
    for (path, waited_ms, unanswered) in [
        ("/search", 150, 0),
        ("/search", 3000, 1),
        ("/poll", 20_000, 0),
    ] {
        let log = CallLog::default();
        let mut answered = call("/search", 200);
        answered.record.took_us = 300_000;
        add_often(&log, answered);

        let mut cancelled = call(path, 500);
        cancelled.failure = Some(Failure::Cancelled);
        cancelled.record.status = None;
        cancelled.record.took_us = 1000 * waited_ms;
        log.add(cancelled);
        assert_eq!(
            log.take(0).ended.unanswered,
            unanswered,
            "{path} {waited_ms}"
        );
    }
}

#[test]
fn a_release_gets_the_times_of_successes_and_each_overdue_call_once() {
    let log = CallLog::default();
    let clock = Clock::process();
    let times = || {
        let rows = log
            .take(clock.exact() + 5_000)
            .times
            .into_values()
            .flatten();
        Vec::from_iter(rows.map(|row| format!("{} {} {}", row.route, row.successes, row.overdue)))
    };
    add_often(&log, call("/cart", 200));
    assert!(times().is_empty());

    log.set_compared(Some(&ComparedService::default()));
    for status in [200, 301, 404, 500] {
        log.add(call("/cart", status));
    }
    drop(log.pending(1, &call("/cart", 200).record, &clock));
    let _waits = log.pending(1, &call("/secret", 200).record, &clock);
    assert_eq!(times(), ["GET /* 0 1", "GET /cart 1 0"]);
    assert!(times().is_empty());
}
