//! The course of releases in a registry, by their evidence.

use std::time::{Duration, Instant};

use crate::course::{Next, next};
use crate::evidence::{Calls, Evidence, Window};
use crate::fleet::Fleet;
use crate::plan::ReleasePlan;
use crate::release::ReleaseState::{self, Aborted, Held, Paused, Running};
use crate::report::ReleaseReport;
use crate::request::Action;
use crate::testing::{Web, plan};

fn calls(failed: f64, latency_ms: f64) -> Calls {
    Calls {
        all: 1000.0,
        failed,
        timed: 1000.0,
        logarithms: 1000.0 * latency_ms.ln(),
    }
}

fn failing(new: f64, old: f64) -> Window {
    Window {
        new: calls(new, 20.0),
        old: calls(old, 20.0),
    }
}

impl Web {
    /// At the first step of version 2.
    fn running(plan: ReleasePlan) -> Self {
        let mut web = Self::with(&["1", "2"]);
        web.act(Action::Start(plan)).unwrap();
        assert_eq!(web.after(&[]), Some((Running, 10)));
        web
    }

    /// Takes the leader's turn after an hour with these calls.
    fn after(&mut self, windows: &[Window]) -> Option<(ReleaseState, u8)> {
        let began = Instant::now();
        let mut evidence = Evidence::new(began);
        for (window, at) in windows.iter().zip(1..) {
            evidence.add(window, began + Duration::from_secs(5 * at));
        }

        let release = self.release();
        let fleet = Fleet::read(&self.0, &release);
        let now = began + Duration::from_secs(3600);
        if let Next::Become(release) = next(&release, &fleet, &evidence, now) {
            self.write(*release);
        }
        let release = self.0.release("web")?;
        Some((release.state, release.percent))
    }
}

#[test]
fn only_a_fault_of_the_new_version_aborts() {
    let slow = |new, old| Window {
        new: calls(0.0, new),
        old: calls(0.0, old),
    };
    for (windows, expected) in [
        (vec![], (Running, 10)),
        (vec![failing(80.0, 0.0)], (Aborted, 0)),
        (
            [vec![failing(0.0, 0.0); 100], vec![failing(80.0, 0.0)]].concat(),
            (Aborted, 0),
        ),
        (
            vec![failing(0.0, 0.0), failing(1000.0, 900.0)],
            (Running, 10),
        ),
        (vec![failing(220.0, 200.0)], (Running, 50)),
        (vec![failing(0.0, 900.0)], (Running, 50)),
        (vec![slow(60.0, 20.0); 4], (Aborted, 0)),
        (vec![slow(60.0, 20.0); 2], (Running, 10)),
        (vec![slow(60.0, 20.0), slow(20.0, 20.0)], (Running, 50)),
        (vec![slow(0.6, 0.2); 4], (Running, 50)),
    ] {
        assert_eq!(
            Web::running(plan("2")).after(&windows),
            Some(expected),
            "{:?}",
            windows.last()
        );
    }
}

#[test]
fn without_calls_it_says_how_many_it_needs() {
    let now = Instant::now();
    let web = Web::running(plan("2"));
    let report = ReleaseReport::new(&web.0, &web.release(), &Evidence::new(now), now);
    assert_eq!(
        report.waiting.unwrap(),
        "100 more of 100 good calls to the new version"
    );
}

#[test]
fn a_paused_release_is_guarded_and_a_team_can_hold() {
    for (hold, expected) in [(false, (Aborted, 0)), (true, (Held, 10))] {
        let mut web = Web::running(ReleasePlan { hold, ..plan("2") });
        web.act(Action::Pause).unwrap();
        assert_eq!(web.after(&[failing(0.0, 0.0)]), Some((Paused, 10)));
        assert_eq!(web.after(&[failing(200.0, 0.0)]), Some(expected));
        assert!(
            web.release()
                .reason
                .contains("new: 200 of 1000 calls failed, 20.0 ms; old: 0 of 1000")
        );
        assert_eq!(web.act(Action::Resume).is_ok(), hold);
    }
}
