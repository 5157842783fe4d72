//! The transitions of a release that follow from the evidence.

use std::time::Instant;

use callboard_diagnosis::traffic::Symptom;
use callboard_proto::duration::GoDuration;
use callboard_registry::{Figures, Tally};

use crate::changed_routes::advice;
use crate::crashes::Crashes;
use crate::evidence::{BothVersions, Calls, Evidence};
use crate::fleet::Fleet;
use crate::judge::{Fault, Judgment, judge};
use crate::neighbors::{Blame, Concern, Effect, Harm, Neighbors, Withdrawal};
use crate::pace::{CALLS_MIN, CALLS_WAIT, Pace, least_time, pace, seconds_more, skip};
use crate::plan::{deadline, last_comparison};
use crate::release::ReleaseState::{Aborted, Held, Paused, Promoted};
use crate::release::{Cause, Release};

/// What a guarded release does now.
pub(crate) enum Next {
    Become(Box<Release>),
    /// It waits for this.
    Wait(String),
}

/// A release with all that is known about it.
struct Course<'a> {
    release: &'a Release,
    fleet: &'a Fleet,
    evidence: &'a Evidence,
    neighbors: &'a Neighbors,
    now: Instant,
}

/// Decides from the evidence what a running or paused release does next: wait, change its share of
/// the calls, be promoted, or fail.
pub(crate) fn next(
    release: &Release,
    fleet: &Fleet,
    evidence: &Evidence,
    neighbors: &Neighbors,
    now: Instant,
) -> Next {
    let course = Course {
        release,
        fleet,
        evidence,
        neighbors,
        now,
    };

    // The judgment comes first, because a paused release can fail too. A doubt, unlike a fault,
    // only keeps a step from ending.
    let judgment = judge(&release.plan, evidence, now);
    let may_skip = matches!(judgment, Judgment::Sound | Judgment::Suspected(_));
    let doubt = match judgment {
        // At 100 % the old version gets no calls, so a fault that would hit both versions looks
        // like one of the new version. The release goes back a step, once, to tell them apart.
        Judgment::WorseThanBefore(fault) if !evidence.has_retreated && fleet.old.usable > 0 => {
            return course.compare_again(&format!("at 100 %, the new version {}", fault.text));
        }
        Judgment::WorseThanBefore(fault) | Judgment::Worse(fault) => {
            return course.fail_for(&fault);
        }
        Judgment::Doubt(what) | Judgment::Suspected(what) => Some(what),
        Judgment::Sound => None,
    };

    let next = if let Some(withdrawal) = &neighbors.withdrawal {
        course.follow(withdrawal)
    } else if let Some(next) = course.withdraw() {
        next
    } else if release.state == Paused {
        Next::Wait("a request to resume".to_owned())
    } else {
        course.advance(doubt, may_skip)
    };
    if release.state == Paused {
        return next;
    }

    // The deadline fails only a release that would have to wait further.
    let deadline = deadline(&release.plan);
    match next {
        Next::Wait(what) if now.saturating_duration_since(evidence.started) >= deadline => {
            let reason = format!(
                "at {} %, the deadline of {} passed while it waited for {what}",
                release.percent,
                GoDuration::from(deadline)
            );
            course.fail(Cause::Deadline, reason)
        }
        next => next,
    }
}

/// The calls of the present step, and the crashes of all steps.
pub(crate) fn figures(evidence: &Evidence) -> Figures {
    let BothVersions { mut old, new } = evidence.step.calls;
    // At 100 % the new version is compared with the old one in the step before.
    if evidence.step.percent == 100 {
        old = evidence.before_full_load().old;
    }
    Figures {
        old: tally(old, &evidence.old_crashes),
        new: tally(new, &evidence.new_crashes),
    }
}

fn tally(calls: Calls, crashes: &Crashes) -> Tally {
    Tally {
        calls: calls.all as u64,
        failed: calls.failed as u64,
        latency_us: calls.times.typical_ms().map(|ms| (ms * 1000.0) as u32),
        crashes: crashes.total() as u32,
    }
}

/// What a step waits for because of a harm.
fn awaited(Concern { harm, .. }: &Concern) -> String {
    if harm.is_certain {
        format!("a recovery: {harm}")
    } else {
        format!("more calls, to tell whether this lasts: {harm}")
    }
}

impl Course<'_> {
    /// Moves the release to its next share of the calls, or promotes it, if the present step is
    /// over. Otherwise says what it waits for.
    ///
    /// `doubt` is what the judgment of the new version still waits for. `may_skip` allows leaving a
    /// step whose share is too small to get enough calls.
    fn advance(&self, doubt: Option<String>, may_skip: bool) -> Next {
        let Release { plan, percent, .. } = self.release;
        let Fleet { old, new, .. } = self.fleet;
        if new.usable == 0 {
            let state = match new.registered {
                0 => "none is registered".to_owned(),
                critical => format!("{critical} registered, all critical"),
            };
            let instance = format!("a usable instance with {} ({state})", plan.label());
            return Next::Wait(doubt.unwrap_or(instance));
        }
        if old.usable == 0 {
            return self.advance_alone(doubt);
        }

        // At 0 % there are no calls to wait for, only usable instances.
        if *percent == 0 {
            let reason = format!("usable instances: {} new, {} old", new.usable, old.usable);
            return self.step_to(plan.step_after(0), reason);
        }
        // Evidence is only in the leader's memory. A leader elected at 100 % has seen no calls to
        // the old version and will see none, so it goes back a step to get some.
        if *percent == 100 && !self.evidence.has_baseline() {
            return self.compare_again("this leader has seen no calls to the old version");
        }
        let harm = self.concern().map(awaited);
        if may_skip
            && harm.is_none()
            && let Some((percent, reason)) = skip(plan, &self.evidence.step, self.now)
        {
            return self.step_to(percent, reason);
        }

        let left = self.neighbors.time_left(*percent, self.now);
        match doubt
            .or(harm)
            .map_or_else(|| pace(plan, self.evidence, self.now), Pace::Wait)
        {
            Pace::Advance(..) if !left.is_zero() => Next::Wait(seconds_more(left)),
            Pace::Advance(_, reason) if *percent == 100 => self.promote(reason),
            Pace::Advance(percent, reason) => self.step_to(percent, reason),
            Pace::Wait(what) => Next::Wait(what),
        }
    }

    /// Without a usable old instance, the new version gets all calls anyway: in a first deployment,
    /// or as the fix of an outage. It only has to stay up for a step, also without calls.
    fn advance_alone(&self, doubt: Option<String>) -> Next {
        let Release { plan, percent, .. } = self.release;
        let step = &self.evidence.step;
        let elapsed = self.now.saturating_duration_since(step.began);
        let left = least_time(plan, *percent).saturating_sub(elapsed);

        if (1..100).contains(percent) && !left.is_zero() {
            return Next::Wait("a usable old instance to compare with".to_owned());
        }
        if *percent < 100 {
            return self.step_to(100, "no old instance is usable to compare with".to_owned());
        }

        let calls = step.calls.new;
        if let Some(what) = doubt {
            Next::Wait(what)
        } else if !left.is_zero() {
            Next::Wait(seconds_more(left))
        } else if calls.is_down() && calls.all >= CALLS_MIN {
            self.fail_for(&Fault::new(
                Cause::Errors,
                format!("fails most calls ({calls})"),
            ))
        } else if let Some(concern) = self.concern().filter(|it| self.neighbors.is_new(&it.harm)) {
            Next::Wait(awaited(concern))
        } else {
            self.promote(format!(
                "stayed up at 100 %, without an old version to compare with (new: {calls})"
            ))
        }
    }

    /// The harm that keeps the step from ending. A suspicion does so only for a while.
    fn concern(&self) -> Option<&Concern> {
        let patience = self.release.plan.step_time.to_std() + CALLS_WAIT;
        let is_patient = self.now < self.evidence.step.began + patience;
        self.neighbors
            .concern
            .as_ref()
            .filter(|it| it.harm.is_certain || is_patient)
    }

    /// Takes the calls away from the new version, if that can tell whether it causes a harm.
    fn withdraw(&self) -> Option<Next> {
        let Concern { harm, blame, .. } = self.concern()?;
        if !harm.is_certain || *blame == Blame::New || self.fleet.old.usable == 0 {
            return None;
        }

        let percent = self.release.percent;
        Some(self.step_to(
            0,
            format!("taking the calls away from the new version, because at {percent} % {harm}"),
        ))
    }

    /// Acts on what has become of a harm without the new version.
    fn follow(&self, withdrawal: &Withdrawal) -> Next {
        let harm = &withdrawal.concern.harm;
        let why = match &withdrawal.effect {
            Effect::Unknown => {
                return Next::Wait("reports of calls, to tell whether the harm ends".to_owned());
            }
            Effect::Stays(present) => {
                return Next::Wait(format!(
                    "a recovery: even without calls to the new version, {present}"
                ));
            }
            Effect::Proved => return self.fail_for_harm(harm, withdrawal.percent),
            Effect::Ended { .. } => "the harm has ended, perhaps by chance",
            Effect::Usual => "the harm goes on, and may be older than the release",
            Effect::OfOld => "the harm goes on, and has shown only at the old version",
        };
        self.step_to(withdrawal.percent, format!("giving the calls back: {why}"))
    }

    fn fail_for_harm(&self, harm: &Harm, percent: u8) -> Next {
        let (cause, changed) = match harm.name.symptom {
            Symptom::Failing | Symptom::Hanging => (Cause::Errors, None),
            Symptom::Rejected => (Cause::Route, harm.own_route().cloned()),
            Symptom::Slow => (Cause::Latency, harm.own_route().cloned()),
        };
        let fault = Fault {
            cause,
            text: format!("does harm that comes and goes with its calls: {harm}"),
            changed: changed.into_iter().collect(),
        };

        // A release that is held keeps the share of its step.
        let release = &Release {
            percent,
            ..self.release.clone()
        };
        Course { release, ..*self }.fail_for(&fault)
    }

    /// Goes back from 100 % to where both versions get calls. That relieves the callers, and shows
    /// whether the old version has the fault too.
    fn compare_again(&self, why: &str) -> Next {
        let percent = last_comparison(&self.release.plan);
        self.step_to(percent, format!("comparing again, because {why}"))
    }

    fn step_to(&self, percent: u8, reason: String) -> Next {
        self.decide(Release {
            percent,
            ..self.release.becoming(self.release.state, reason)
        })
    }

    fn promote(&self, mut reason: String) -> Next {
        if let Some(cause) = self.evidence.prevailing_doubt() {
            reason = format!("{reason}, but most calls end with {cause}");
        }
        self.decide(self.release.becoming(Promoted, reason))
    }

    fn fail_for(&self, fault: &Fault) -> Next {
        let percent = self.release.percent;
        let reason = format!("at {percent} %, the new version {}", fault.text);
        self.fail(fault.cause, reason + &advice(&fault.changed))
    }

    /// Aborts the release. It is held at its share instead if the plan asks for that, or if there
    /// is no old instance to take the calls back.
    fn fail(&self, cause: Cause, reason: String) -> Next {
        let failed = if self.release.plan.hold {
            self.release.becoming(Held, reason)
        } else if self.fleet.old.usable == 0 {
            self.release
                .becoming(Held, reason + ", but no old instance is usable")
        } else {
            self.release.becoming(Aborted, reason)
        };
        self.decide(Release {
            cause: Some(cause),
            ..failed
        })
    }

    fn decide(&self, mut release: Release) -> Next {
        release.figures = Some(figures(self.evidence));
        Next::Become(release.into())
    }
}
