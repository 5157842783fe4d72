//! The transitions of a release that follow from the evidence.

use std::time::Instant;

use crate::evidence::Evidence;
use crate::fleet::Fleet;
use crate::judge::{Judgment, judge};
use crate::release::Release;
use crate::release::ReleaseState::{Aborted, Held, Paused, Promoted};

/// What a guarded release does now.
pub(crate) enum Next {
    Become(Box<Release>),
    /// It waits for this.
    Wait(String),
}

pub(crate) fn next(release: &Release, fleet: &Fleet, evidence: &Evidence, now: Instant) -> Next {
    let change = |state, reason| Next::Become(release.becoming(state, reason).into());
    let step = |reason| match release.plan.step_after(release.percent) {
        100.. => change(Promoted, reason),
        percent => Next::Become(
            Release {
                percent,
                reason,
                ..release.clone()
            }
            .into(),
        ),
    };
    match judge(&release.plan, release.percent, evidence, now) {
        Judgment::Fail(reason) if release.plan.hold => change(Held, reason),
        Judgment::Fail(reason) if fleet.old.usable == 0 => {
            change(Held, reason + ", but no old instance is usable")
        }
        Judgment::Fail(reason) => change(Aborted, reason),
        _ if release.state == Paused => Next::Wait("a request to resume".to_owned()),
        _ if fleet.new.usable == 0 => {
            Next::Wait(format!("a usable instance with {}", release.plan.label()))
        }
        _ if release.percent == 0 => step(format!(
            "usable instances: {} new, {} old",
            fleet.new.usable, fleet.old.usable
        )),
        _ if fleet.old.usable == 0 => {
            Next::Wait("a usable old instance to compare with, or a request to promote".to_owned())
        }
        Judgment::Wait(reason) => Next::Wait(reason),
        Judgment::Pass(reason) => step(reason),
    }
}
