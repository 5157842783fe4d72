//! The course of releases in a registry, by the summaries and checks that the leader sees.

mod changes;
mod neighbors;

use std::time::{Duration, Instant};

use callboard_common::responses::release::ReleaseReport;
use callboard_diagnosis::traffic::Traffic;
use callboard_proto::CheckStatus::{Critical, Passing};
use callboard_proto::api::traffic::TrafficSummary;
use serde_json::{Value, json};

use crate::course::{Next, next};
use crate::plan::ReleasePlan;
use crate::release::ReleaseState::{self, Aborted, Held, Paused, Promoted, Running};
use crate::release::{Cause, Release};
use crate::request::Action;
use crate::testing::{Web, plan, registration, start};
use crate::watch::Watches;

/// A release from version 1 to version 2, whose instances are on nodes of these names.
struct Trial {
    web: Web,
    watches: Watches,
    traffic: Traffic,
    now: Instant,
    began: Instant,
}

/// What both versions report for five seconds at a share, as rows of endpoints.
type Period<'a> = &'a dyn Fn(u64) -> [Value; 2];

fn good(calls: u64) -> Value {
    timed(calls, 20)
}

fn timed(calls: u64, milliseconds: u64) -> Value {
    json!({"Calls": calls, "TypicalUs": milliseconds * 1000})
}

/// Calls of which a percentage ends with a cause on the route `GET /a`.
fn bad(calls: u64, percent: u64, cause: &str) -> Value {
    let bad = calls * percent / 100;
    let mut row = good(calls);
    row["BadCalls"] = json!([{"Cause": cause, "Route": "GET /a", "Calls": bad}]);
    if ["status 500", "gRPC status 13", "timeout"].contains(&cause) {
        row["Errors"] = bad.into();
    }
    row
}

fn equal(percent: u64) -> [Value; 2] {
    against_good(percent, good)
}

/// 1,000 calls, of which the old version answers all well.
fn against_good(percent: u64, new: impl Fn(u64) -> Value) -> [Value; 2] {
    [good(1000 - 10 * percent), new(10 * percent)]
}

impl Trial {
    fn start(plan: ReleasePlan) -> Self {
        Self::of(Web::with(&["1", "2"]), plan)
    }

    fn of(web: Web, plan: ReleasePlan) -> Self {
        Self::after(web, start(plan))
    }

    fn after(mut web: Web, request: Action) -> Self {
        web.act(request).unwrap();
        let now = Instant::now();
        let mut trial = Self {
            web,
            watches: Watches::default(),
            traffic: Traffic::default(),
            now,
            began: now,
        };
        trial.turn();
        trial
    }

    /// The release, with its clock left to this test.
    fn release(&self) -> Release {
        Release {
            started_ms: 0,
            ..self.web.release()
        }
    }

    fn state(&self) -> (ReleaseState, u8) {
        let release = self.release();
        (release.state, release.percent)
    }

    fn report(&self) -> ReleaseReport {
        self.watches.with("web", |watched| {
            crate::report::report(&self.web.0, &self.release(), watched, self.now)
        })
    }

    fn turn(&mut self) {
        self.watches.follow(&self.web.0, &self.release(), self.now);
        let table = self.traffic.at(self.now);
        self.watches
            .look_around("web", || table.neighborhood("web"), self.now);
        let decision = self.watches.with("web", |watched| {
            let it = watched.filter(|it| it.release.state.is_guarded())?;
            Some(next(
                &it.release,
                &it.fleet,
                &it.evidence,
                &it.neighbors,
                self.now,
            ))
        });
        if let Some(Next::Become(release)) = decision {
            self.web.write(*release);
            self.watches.follow(&self.web.0, &self.release(), self.now);
        }
    }

    fn wait(&mut self, seconds: u64) {
        for _ in 0..seconds {
            self.now += Duration::from_secs(1);
            self.turn();
        }
    }

    fn observe(&mut self, summary: Value) {
        let summary: TrafficSummary = serde_json::from_value(summary).unwrap();
        self.watches.observe(&summary, |_| true, self.now);
        self.traffic.put(summary, |_| true, self.now);
    }

    fn calls(&self, period: Period<'_>) -> [Value; 2] {
        let mut rows = period(self.release().percent.into());
        for (row, node) in rows.iter_mut().zip(["1", "2"]) {
            row["ID"] = "web".into();
            row["Node"] = node.into();
        }
        rows
    }

    /// Five seconds with one summary of a caller.
    fn period(&mut self, period: Period<'_>) {
        self.wait(4);
        let calls = json!({"Service": "web", "Marked": true, "Endpoints": self.calls(period)});
        self.observe(json!({"Caller": "shop", "FollowsReleases": true, "Services": [calls]}));
        self.wait(1);
    }

    fn until(&mut self, is_done: impl Fn((ReleaseState, u8)) -> bool, period: Period<'_>) {
        while !is_done(self.state()) {
            assert!(self.state().0.is_guarded(), "{}", self.release().reason);
            self.period(period);
        }
    }

    fn end(&mut self, period: Period<'_>) -> Release {
        self.until(|(state, _)| !state.is_guarded(), period);
        self.release()
    }

    fn reasons(&self) -> String {
        let earlier = self.release().earlier;
        let reasons: Vec<_> = earlier.iter().map(|it| it.reason.as_str()).collect();
        reasons.join("\n")
    }
}

#[test]
fn each_kind_of_bad_call_aborts_and_is_named() {
    for (percent, cause) in [
        (8, "status 500"),
        (100, "timeout"),
        (10, "status 404"),
        (100, "status 401"),
        (100, "status 429"),
        (10, "gRPC status 13"),
        (10, "gRPC status 12"),
    ] {
        let end = Trial::start(plan("2"))
            .end(&|share| against_good(share, |calls| bad(calls, percent, cause)));
        assert_eq!(end.state, Aborted, "{cause}");
        let named = format!("with {cause} on GET /a");
        assert!(end.reason.contains(&named), "{}", end.reason);
    }
}

#[test]
fn the_failure_of_the_only_route_is_a_failure_of_the_version() {
    let first_finding = |calls_of_route: u64| {
        let mut trial = Trial::start(plan("2"));
        let routes = json!([
            {"Route": "GET /a", "Calls": calls_of_route},
            {"Route": "GET /b", "Calls": 1000 - calls_of_route},
        ]);

        // So few failures are certain only by the test of their route.
        while trial.state().0 == Running {
            let rows = trial.calls(&|_| [good(980), bad(20, 5, "status 500")]);
            let calls = json!({"Service": "web", "Endpoints": rows, "Routes": routes});
            trial.observe(json!({"Caller": "shop", "Services": [calls]}));
            trial.wait(5);
        }
        trial.release()
    };

    let minor = first_finding(100);
    assert_eq!(minor.cause, Some(Cause::Route), "{}", minor.reason);
    let only = first_finding(1000);
    assert_eq!(only.cause, Some(Cause::Errors), "{}", only.reason);
    assert!(only.reason.contains("fails more often"), "{}", only.reason);
}

#[test]
fn redirects_and_hangs_are_not_promoted() {
    let redirects = |calls| json!({"Calls": calls, "Bad": calls, "TypicalUs": 20_000});
    let end = Trial::start(plan("2")).end(&|share| against_good(share, redirects));
    assert_eq!(end.cause, Some(Cause::Errors));

    let hangs = |calls| json!({"Calls": calls});
    let end = Trial::start(plan("2")).end(&|share| against_good(share, hangs));
    assert_eq!((end.state, end.cause), (Aborted, Some(Cause::Deadline)));
}

#[test]
fn what_both_versions_do_aborts_nothing() {
    let both = |share: u64, old: (u64, &str), new: (u64, &str)| {
        [
            bad(1000 - 10 * share, old.0, old.1),
            bad(10 * share, new.0, new.1),
        ]
    };
    let cases: [(&str, Period<'_>); 6] = [
        ("common 404s", &|share| {
            both(share, (30, "status 404"), (30, "status 404"))
        }),
        ("common failures", &|share| {
            both(share, (20, "status 500"), (22, "status 500"))
        }),
        ("a mended status", &|share| {
            both(share, (10, "status 500"), (10, "status 400"))
        }),
        ("rows of the old version without their route", &|share| {
            let mut rows = both(share, (5, "status 404"), (5, "status 404"));
            rows[0]["BadCalls"][0]["Route"] = "".into();
            rows
        }),
        ("a tenant takes its 404s along", &|share| match share {
            10 => [bad(900, 5, "status 404"), good(100)],
            50 => [good(500), bad(500, 9, "status 404")],
            _ => [good(0), bad(1000, 4, "status 404")],
        }),
        ("a fraction of a millisecond", &|share| {
            let mut rows = equal(share);
            rows[0]["TypicalUs"] = 200.into();
            rows[1]["TypicalUs"] = 600.into();
            rows
        }),
    ];
    for (name, period) in cases {
        let end = Trial::start(plan("2")).end(period);
        assert_eq!(end.state, Promoted, "{name}: {}", end.reason);
    }
}

#[test]
fn a_slower_version_has_time_to_warm_up() {
    let slower = |share| against_good(share, |calls| timed(calls, 60));
    let mut trial = Trial::start(plan("2"));
    trial.until(|state| state == (Running, 50), &slower);
    trial.period(&slower);
    let waiting = trial.report().waiting.unwrap();
    assert!(waiting.contains("to warm up"), "{waiting}");
    assert_eq!(trial.end(&equal).state, Promoted);

    let mut trial = Trial::start(plan("2"));
    assert_eq!(trial.end(&slower).cause, Some(Cause::Latency));
    assert!(trial.now - trial.began > Duration::from_secs(120));

    let mut trial = Trial::start(plan("2"));
    let end = trial.end(&|share| against_good(share, |calls| timed(calls, 2000)));
    assert!(end.reason.starts_with("at 10 %, the new version is slower"));
}

#[test]
fn a_fault_at_full_load_is_compared_again_and_then_aborts() {
    let overloads: [&dyn Fn(u64) -> Value; 2] = [&|calls| bad(calls, 30, "status 500"), &|calls| {
        timed(calls, 200)
    }];
    for overload in overloads {
        let period = |share| match share {
            100 => against_good(share, overload),
            _ => equal(share),
        };
        let mut trial = Trial::start(plan("2"));
        let end = trial.end(&period);
        assert!(end.state == Aborted && end.reason.starts_with("at 100 %"));
        assert!(trial.reasons().contains("comparing again"));

        // The same fault only once may have been that of a dependency.
        let mut trial = Trial::start(plan("2"));
        trial.until(|state| state == (Running, 100), &period);
        trial.until(|state| state == (Running, 50), &period);
        assert_eq!(trial.end(&equal).state, Promoted);
    }
}

#[test]
fn a_new_leader_at_full_load_compares_again() {
    let mut trial = Trial::start(plan("2"));
    trial.until(|state| state == (Running, 100), &equal);
    trial.watches = Watches::default();
    trial.turn();
    assert_eq!(trial.state(), (Running, 50));
    assert_eq!(trial.end(&equal).state, Promoted);
}

#[test]
fn a_restart_without_a_drain_or_a_report_counts_as_a_crash() {
    let restarts: [fn(&mut Trial); 4] = [
        |trial| {
            trial.web.apply(registration("2", "2", Critical));
            trial.wait(2);
            trial.web.deploy("2", "2");
        },
        |trial| {
            trial.web.remove("2");
            trial.wait(2);
            trial.web.deploy("2", "2");
        },
        |trial| {
            trial.web.remove("2");
            trial.web.deploy("2", "2");
        },
        |trial| {
            let mut row = good(1000);
            row["BadCalls"] = json!([{"Cause": "no connection", "Calls": 1}]);
            trial.period(&|_| [good(1000), row.clone()]);
        },
    ];
    for restart in restarts {
        let mut trial = Trial::start(plan("2"));
        for _ in 0..4 {
            for _ in 0..5 {
                trial.period(&equal);
            }
            restart(&mut trial);
        }
        let report = trial.report();
        assert_eq!(report.current.cause, Some(Cause::Crashes));
        assert_eq!((report.new.crashes, report.old.crashes), (3, 0));
    }
}

#[test]
fn instances_that_stay_dead_abort_unless_the_old_ones_fail_too() {
    let mut trial = Trial::start(plan("2"));
    trial.web.remove("2");
    trial.wait(35);
    assert_eq!(trial.release().cause, Some(Cause::Crashes));

    let mut trial = Trial::start(plan("2"));
    for status in [Critical, Passing] {
        for version in ["1", "2"] {
            trial.web.apply(registration(version, version, status));
        }
        trial.wait(40);
    }
    assert_eq!(trial.end(&equal).state, Promoted);
}

/// Lets one of two new instances fail two calls, and then one in every fourth summary, until it
/// recovers. Returns the release after twenty minutes.
fn with_a_broken_instance(recovers_after: u64, old: impl Fn(u64) -> Value) -> Release {
    let mut web = Web::with(&["1", "2"]);
    web.deploy("broken", "2");
    let mut trial = Trial::of(web, plan("2"));

    for summary in 0..240 {
        let mut broken = match summary {
            _ if summary >= recovers_after => good(10),
            0 => bad(2, 100, "status 500"),
            _ => bad(u64::from(summary % 4 == 0), 100, "status 500"),
        };
        broken["ID"] = "web".into();
        broken["Node"] = "broken".into();

        let [old, new] = trial.calls(&|share| [old(1000 - 10 * share), good(10 * share)]);
        let calls = json!({"Service": "web", "Endpoints": [old, new, broken]});
        trial.observe(json!({"Caller": "shop", "Services": [calls]}));
        trial.wait(5);
    }
    trial.release()
}

#[test]
fn an_instance_that_fails_every_call_aborts_although_callers_avoid_it() {
    let end = with_a_broken_instance(u64::MAX, good);
    assert_eq!(
        end.reason,
        "at 10 %, the new version fails more often (web on broken has failed its last 5 calls), \
         with status 500 on GET /a"
    );

    assert_eq!(with_a_broken_instance(8, good).state, Promoted);
    let during_an_outage = with_a_broken_instance(20, |calls| bad(calls, 20, "status 500"));
    assert_eq!(during_an_outage.state, Promoted);
}

#[test]
fn an_outage_of_both_versions_at_full_load_aborts_nothing() {
    let failing = |calls| bad(calls, 100, "status 500");
    for summaries_of_both in [0, 8] {
        let mut trial = Trial::start(plan("2"));
        trial.until(|state| state == (Running, 100), &equal);

        // The first summary of each step also has calls from the step before.
        trial.period(&|_| [good(50), failing(900)]);
        assert_eq!(trial.state(), (Running, 50));
        trial.wait(1);
        let rows = trial.calls(&|_| [good(50), failing(900)]);
        let calls = json!({"Service": "web", "Endpoints": rows});
        trial.observe(json!({"Caller": "cart", "Services": [calls]}));
        trial.wait(1);

        for _ in 0..summaries_of_both {
            trial.period(&|_| [failing(500), failing(500)]);
        }
        let end = trial.end(&equal);
        assert_eq!(end.state, Promoted, "{}", end.reason);
    }
}

#[test]
fn a_first_deployment_names_a_prevailing_status_and_the_time_that_is_left() {
    let not_found = |_| [good(0), bad(30, 100, "status 404")];
    let mut trial = Trial::of(Web::with(&["2"]), plan("2"));
    trial.period(&not_found);
    assert_eq!(trial.report().clock.unwrap().estimate_seconds, Some(55));

    let reason = trial.end(&not_found).reason;
    assert!(reason.ends_with("calls end with status 404"), "{reason}");
}

#[test]
fn the_estimate_of_a_short_step_includes_the_wait_for_neighbors() {
    let short = ReleasePlan {
        step_time: Duration::from_secs(1).into(),
        ..plan("2")
    };
    let mut trial = Trial::of(Web::with(&["2"]), short);
    trial.observe(json!({"Caller": "web", "Services": [{"Service": "db", "Calls": 30}]}));
    trial.period(&|_| [good(0), good(30)]);

    assert_eq!(trial.report().clock.unwrap().estimate_seconds, Some(20));
}

#[test]
fn scaling_down_is_no_crash() {
    let mut web = Web::with(&["1", "2"]);
    web.deploy("spare", "2");
    let mut trial = Trial::of(web, plan("2"));
    trial.web.remove("spare");
    assert_eq!(trial.end(&equal).state, Promoted);
}

#[test]
fn a_version_that_never_becomes_healthy_misses_the_deadline() {
    let mut web = Web::with(&["1"]);
    web.apply(registration("2", "2", Critical));
    let end = Trial::of(web, plan("2")).end(&equal);
    assert_eq!(
        end.reason,
        "at 0 %, the deadline of 33m0s passed while it waited for a usable instance with version 2 \
         (1 registered, all critical)"
    );
}

#[test]
fn one_call_a_second_skips_the_small_steps_and_meets_its_estimate() {
    let mut trial = Trial::start(ReleasePlan {
        steps: ReleasePlan::default().steps,
        ..plan("2")
    });
    let period = |share| [good(5 - share / 20), good(share / 20)];
    trial.until(|state| state == (Running, 25), &period);
    assert!(trial.release().reason.starts_with("skipped 1 %"));

    trial.period(&period);
    let clock = trial.report().clock.unwrap();
    let expected = clock.elapsed_seconds + clock.estimate_seconds.unwrap();
    assert_eq!(trial.end(&period).state, Promoted);
    let seconds = (trial.now - trial.began).as_secs();
    assert!(
        seconds.abs_diff(expected) < 30 && seconds < 1000,
        "{seconds} {expected}"
    );
}

#[test]
fn a_share_that_all_callers_miss_is_skipped_but_not_the_last() {
    let mut trial = Trial::start(plan("2"));
    let end = trial.end(&|_| [good(1000), good(0)]);
    assert!(trial.reasons().contains("skipped 10 %: only 0 of"));
    assert!(end.reason.starts_with("at 50 %, the deadline") && end.reason.contains("hash"));
}

#[test]
fn servers_are_believed_unless_their_callers_report_the_same_calls() {
    for (is_reported_twice, expected) in [(false, Aborted), (true, Running)] {
        let mut trial = Trial::start(plan("2"));
        for _ in 0..4 {
            if is_reported_twice {
                trial.observe(json!({"Caller": "shop", "Services": [{"Service": "web"}]}));
            }
            for row in trial.calls(&|_| [good(100), bad(100, 50, "status 500")]) {
                let calls = json!({"Service": "web", "Endpoints": [row]});
                trial.observe(json!({"Caller": "web", "Served": [{"Calls": calls}]}));
            }
            trial.wait(5);
        }
        assert_eq!(trial.state().0, expected);
    }
}

#[test]
fn a_paused_release_is_guarded_and_a_team_can_hold() {
    for (hold, expected) in [(false, (Aborted, 0)), (true, (Held, 10))] {
        let mut trial = Trial::start(ReleasePlan { hold, ..plan("2") });
        trial.web.act(Action::Pause).unwrap();
        trial.now += Duration::from_secs(3600);
        trial.turn();
        assert_eq!(trial.state(), (Paused, 10));

        trial.period(&|_| [good(1000), bad(1000, 20, "status 500")]);
        assert_eq!(trial.state(), expected);
        let report = trial.report();
        let numbers = "new: 200 of 1000 calls failed, 20.0 ms; old: 0 of 1000";
        assert!(report.current.reason.contains(numbers));
        assert_eq!((report.new.failed, report.old.calls), (200, 1000));
        assert_eq!(trial.web.act(Action::Resume).is_ok(), hold);
    }
}
