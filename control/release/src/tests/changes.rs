//! Versions that change the status or the time of a route.

use super::*;
use crate::changed_routes::ChangedRoutes;

/// Calls of which a tenth goes to `GET /a`, and takes this time.
fn with_route(calls: u64, milliseconds: u64) -> Value {
    let mut row = good(calls);
    row["Routes"] = json!([
        {"Route": "GET /", "Successes": calls - calls / 10, "TypicalUs": 20_000},
        {"Route": "GET /a", "Successes": calls / 10, "TypicalUs": milliseconds * 1000},
    ]);
    row
}

fn changing(route: &str) -> Trial {
    let changed = ChangedRoutes::parse([route]).unwrap();
    Trial::after(Web::with(&["1", "2"]), Action::Start(plan("2"), changed))
}

#[test]
fn a_much_slower_route_needs_the_flag() {
    let taking = |milliseconds| {
        move |share| {
            [
                with_route(1000 - 10 * share, 20),
                with_route(10 * share, milliseconds),
            ]
        }
    };
    assert_eq!(Trial::start(plan("2")).end(&taking(100)).state, Promoted);

    let reason = Trial::start(plan("2")).end(&taking(2000)).reason;
    assert!(
        reason.starts_with("at 10 %, the new version is slower on GET /a"),
        "{reason}"
    );
    assert!(reason.ends_with("add -changed-route 'GET /a'"), "{reason}");
    assert_eq!(changing("GET /a").end(&taking(2000)).state, Promoted);
}

#[test]
fn a_far_slower_version_gets_a_short_warm_up() {
    let mut trial = Trial::start(ReleasePlan {
        steps: vec![50],
        ..plan("2")
    });
    assert_eq!(
        trial.end(&|_| [timed(25, 4), timed(25, 305)]).cause,
        Some(Cause::Latency)
    );
    assert_eq!((trial.now - trial.began).as_secs(), 30);
}

#[test]
fn the_flag_excuses_only_doubtful_calls_of_its_routes() {
    for (route, cause, expected) in [
        ("/a", "status 410", Promoted),
        ("/a", "gRPC status 12", Promoted),
        ("/a", "status 500", Aborted),
        ("/b", "status 404", Aborted),
    ] {
        let end = changing(route).end(&|share| against_good(share, |calls| bad(calls, 30, cause)));
        assert_eq!(end.state, expected, "{route} {cause}: {}", end.reason);
        assert_eq!(end.reason.contains("-changed-route"), route == "/b");
    }
}

#[test]
fn a_page_may_move_but_not_in_a_loop() {
    for (percent, expected) in [(50, Promoted), (90, Aborted)] {
        let end = Trial::start(plan("2"))
            .end(&|share| against_good(share, |calls| bad(calls, percent, "status 301")));
        assert_eq!(end.state, expected, "{}", end.reason);
    }
}

#[test]
fn the_long_polls_of_both_versions_are_no_hang() {
    let polled = |calls: u64| {
        let mut row = good(calls);
        row["Routes"] = json!([{"Route": "GET /events", "Overdue": calls / 5}]);
        row
    };
    let end = Trial::start(plan("2")).end(&|share| [polled(1000 - 10 * share), polled(10 * share)]);
    assert_eq!(end.state, Promoted, "{}", end.reason);
}
