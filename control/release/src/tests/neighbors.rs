//! Releases of `web` in the history of these calls: edge → shop → gate → web → stock ← billing.

use super::*;

/// The percentages of the calls that go wrong in a period.
#[derive(Clone, Copy, Default)]
struct Faults {
    shop: u64,
    old: u64,
    stock_for_billing: u64,
    /// Of those from `web` to a service that it has not called before, with status 401.
    forbidden: u64,
    /// What the calls to `shop` take in addition.
    shop_ms: u64,
}

fn row(service: &str, calls: u64, errors: u64, added_ms: u64) -> Value {
    let route = json!({"Route": "GET /a", "Calls": calls, "Errors": errors, "TypicalUs": 1000 * (20 + added_ms)});
    json!({"Service": service, "Calls": calls, "Errors": errors, "Routes": [route], "Marked": true})
}

fn at_shop(percent: u64) -> Faults {
    Faults {
        shop: percent,
        ..Faults::default()
    }
}

impl Trial {
    /// Starts a release after periods with these faults.
    fn following(before: &[Faults], plan: ReleasePlan) -> Self {
        let mut trial = Self::after(Web::with(&["1", "2"]), Action::Prepare(plan.clone()));
        trial.web.act(Action::Abort).unwrap();
        for faults in before {
            trial.suffer(*faults);
        }
        trial.web.act(start(plan)).unwrap();
        trial
    }

    fn in_health() -> Self {
        Self::following(&[Faults::default(); 12], plan("2"))
    }

    fn suffer(&mut self, faults: Faults) {
        let versions = self.calls(&|share| {
            [
                bad(1000 - 10 * share, faults.old, "status 500"),
                good(10 * share),
            ]
        });
        let mut web = row("web", 1000, versions[0]["Errors"].as_u64().unwrap(), 0);
        web["Endpoints"] = json!(versions);

        let mut rows = vec![
            ("edge", row("shop", 100, faults.shop, faults.shop_ms)),
            ("shop", row("gate", 100, 0, 0)),
            ("gate", web),
            ("web", row("stock", 100, 0, 0)),
            ("billing", row("stock", 100, faults.stock_for_billing, 0)),
        ];
        if faults.forbidden > 0 {
            let mut mail = row("mail", faults.forbidden, 0, 0);
            mail["Routes"][0]["Forbidden"] = faults.forbidden.into();
            rows.push(("web", mail));
        }

        for (caller, calls) in rows {
            self.observe(json!({"Caller": caller, "Services": [calls]}));
        }
        self.wait(5);
    }

    /// `faults` gets the share of the new version.
    fn end_with(&mut self, mut faults: impl FnMut(u64) -> Faults) -> Release {
        while self.state().0.is_guarded() {
            self.suffer(faults(self.state().1.into()));
        }
        self.release()
    }
}

#[test]
fn each_kind_of_harm_that_follows_the_calls_aborts() {
    let none = Faults::default();
    let cases: [(&dyn Fn(u64) -> Faults, &str); 5] = [
        (&at_shop, "at 10 %, the new version does harm"),
        (
            &|share| Faults {
                stock_for_billing: share / 100 * 30,
                ..none
            },
            "calls to its dependency stock fail",
        ),
        (
            &|share| Faults {
                forbidden: share,
                ..none
            },
            "its calls to mail fail",
        ),
        (
            &|share| Faults {
                shop_ms: 10 * share,
                ..none
            },
            "calls to its caller shop are late (400",
        ),
        (&|share| Faults { old: share, ..none }, "calls to web fail"),
    ];
    for (faults, words) in cases {
        let end = Trial::in_health().end_with(faults);
        assert!(
            end.state == Aborted && end.cause != Some(Cause::Deadline),
            "{words}: {}",
            end.reason
        );
        assert!(end.reason.contains(words), "{}", end.reason);
        let names_route = end.reason.contains("GET /a");
        assert!(!names_route || !words.contains("shop"), "{}", end.reason);
    }
}

#[test]
fn short_steps_wait_for_the_late_reports_of_a_neighbor() {
    let short = ReleasePlan {
        steps: vec![50],
        step_time: Duration::from_secs(1).into(),
        step_calls: 20,
        ..plan("2")
    };
    let mut on_their_way = vec![0; 3];
    let end = Trial::following(&[Faults::default(); 12], short).end_with(|share| {
        on_their_way.push(share);
        at_shop(on_their_way.remove(0))
    });
    assert_eq!(end.cause, Some(Cause::Errors), "{}", end.reason);
}

#[test]
fn a_harm_that_a_cache_prolongs_aborts_too() {
    let mut periods_left = 0_u64;
    let end = Trial::in_health().end_with(|share| {
        periods_left = if share > 0 {
            12
        } else {
            periods_left.saturating_sub(1)
        };
        at_shop(100 * periods_left.min(1))
    });
    assert_eq!(end.cause, Some(Cause::Errors), "{}", end.reason);
}

#[test]
fn a_harm_that_stays_is_named_at_the_deadline_even_after_an_election() {
    for is_elected in [false, true] {
        let mut trial = Trial::in_health();
        for _ in 0..6 {
            trial.suffer(at_shop(if trial.reasons().is_empty() { 0 } else { 100 }));
        }
        assert_eq!(trial.state(), (Running, 0));
        if is_elected {
            trial.watches = Watches::default();
            trial.traffic = Traffic::default();
        }

        let end = trial.end_with(|_| at_shop(100));
        assert_eq!(end.cause, Some(Cause::Deadline));
        assert!(
            end.reason
                .contains("even without calls to the new version, calls to its caller shop fail"),
            "{}",
            end.reason
        );
    }
}

#[test]
fn a_failure_that_is_older_than_the_release_does_not_stop_it() {
    let mut incident = [Faults::default(); 40];
    incident[37..].fill(at_shop(60));
    let mut trial = Trial::following(&incident, plan("2"));
    assert_eq!(trial.end_with(|_| at_shop(60)).state, Promoted);
    assert!(!trial.reasons().contains("taking"), "{}", trial.reasons());
}

#[test]
fn without_earlier_calls_only_plain_failure_stops_a_release() {
    for (percent, expected) in [(20, Promoted), (60, Aborted)] {
        assert_eq!(
            Trial::start(plan("2")).end_with(|_| at_shop(percent)).state,
            expected
        );
    }
}

#[test]
fn a_version_may_cure_an_old_one_that_gets_worse() {
    let mut trial = Trial::in_health();
    trial.suffer(Faults::default());
    let end = trial.end_with(|share| Faults {
        old: 40,
        ..at_shop(40 * (100 - share) / 100)
    });
    assert_eq!(end.state, Promoted, "{}", end.reason);
}

#[test]
fn a_paused_release_tries_a_harm_and_holds_at_its_share() {
    let mut trial = Trial::following(
        &[Faults::default(); 12],
        ReleasePlan {
            hold: true,
            ..plan("2")
        },
    );
    trial.turn();
    trial.web.act(Action::Pause).unwrap();
    trial.end_with(at_shop);
    assert_eq!(trial.state(), (Held, 10));
}

#[test]
fn a_reporter_that_may_not_read_a_neighbor_cannot_accuse_it() {
    let mut trial = Trial::in_health();
    while trial.state().0 == Running {
        let forged = json!({"Caller": "stranger", "Services": [row("shop", 1000, 1000, 0)]});
        trial.suffer(Faults::default());
        trial.traffic.put(
            serde_json::from_value(forged).unwrap(),
            |_| false,
            trial.now,
        );
    }
    assert_eq!(trial.state().0, Promoted);
}
