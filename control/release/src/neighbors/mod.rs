//! Whether the service, its callers and what it calls are worse than before the release, and
//! whether the new version is the cause.
//!
//! `harm` compares each flow of calls with its `baseline`. If `blame` finds no version that explains
//! a harm, a *withdrawal* takes the calls away from the new version. A fault of another service may
//! end just then by chance, so the harm must also return with the calls, and end again.

mod baseline;
mod blame;
mod harm;

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use baseline::{Baseline, usual_of};
pub(crate) use blame::Blame;
use blame::{blame, is_new_slower};
use callboard_diagnosis::traffic::{Flow, FlowName, Relation, Symptom};
use callboard_proto::good_calls::{LIKELY, Share, USUAL_CALLS};
pub(crate) use harm::Harm;
use harm::{Reference, steps_since};

use crate::evidence::Evidence;
use crate::plan::ReleasePlan;
use crate::release::Release;

/// The time in which a change of the share reaches the history. Served calls wait two intervals.
const DELAY: Duration = Duration::from_secs(12);
/// A harm that ends or returns within this time has followed the change of the share.
const PROMPT: Duration = Duration::from_secs(20);
/// The time from the first calls to the new version until a harm would be suspected.
const FIRST_SIGNS: Duration = Duration::from_secs(25);
/// How often a harm must have followed a change of the share to be the new version's.
const SIGNS: u8 = 3;
/// The share of failures that stops a release even without earlier calls to compare.
const PLAIN_FAILURE: f64 = 0.5;

#[derive(Debug)]
pub(crate) struct Neighbors {
    /// None at a leader that was elected during the release.
    pub(crate) baseline: Option<Baseline>,
    /// What withdrawals have shown to be usual, where the baseline had too few calls.
    learned: BTreeMap<FlowName, Share>,
    /// Earlier calls do not count.
    since: Instant,
    pub(crate) concern: Option<Concern>,
    pub(crate) withdrawal: Option<Withdrawal>,
    /// How often a harm has followed a change of the share; none before a step's first withdrawal.
    signs: Option<u8>,
    /// Whether the old version has gone on failing by itself, so that the new one may be the cure.
    is_old_broken: bool,
    /// Whether the history has calls to any neighbor.
    has_any: bool,
}

/// The worst harm at present.
#[derive(Debug)]
pub(crate) struct Concern {
    pub(crate) harm: Harm,
    pub(crate) blame: Blame,
    /// Whether it has come with the calls that the new version got back.
    has_returned: bool,
}

/// A time at 0 % within a step.
#[derive(Debug)]
pub(crate) struct Withdrawal {
    /// The share of the step.
    pub(crate) percent: u8,
    pub(crate) concern: Concern,
    pub(crate) effect: Effect,
    began: Instant,
}

/// What has become of a harm in a withdrawal.
#[derive(Debug)]
pub(crate) enum Effect {
    Unknown,
    /// It has ended, perhaps by chance.
    Ended {
        is_prompt: bool,
    },
    /// It comes and goes with the calls to the new version.
    Proved,
    /// It goes on, with these figures.
    Stays(Harm),
    /// It goes on, and may be older than the release.
    Usual,
    /// It goes on, and was at the old version only.
    OfOld,
}

/// Takes the present flows of the neighborhood.
pub(crate) fn look(
    release: &Release,
    evidence: &Evidence,
    neighbors: &mut Neighbors,
    flows: &[Flow],
    now: Instant,
) {
    neighbors.has_any = flows
        .iter()
        .any(|flow| flow.name.relation != Relation::Itself);
    if neighbors.needs_baseline(release, now) {
        neighbors.baseline = Some(Baseline::of(flows, now));
    }
    if release.percent == 0 {
        neighbors.follow_withdrawal(flows, now);
        return;
    }

    let plan = &release.plan;
    let harms = flows.iter().filter_map(|flow| {
        let reference = Reference {
            before: neighbors.before(&flow.name),
            tolerance: plan.max_errors / 100.0,
        };
        let harm = reference.find(flow, neighbors.since, now)?;
        (!is_excused(&harm, plan, evidence)).then_some((flow, harm))
    });
    neighbors.concern = worst(harms.collect(), evidence, neighbors);
}

/// Whether the plan allows a harm, or the comparison of the versions decides about it.
fn is_excused(harm: &Harm, plan: &ReleasePlan, evidence: &Evidence) -> bool {
    let is_changed = harm
        .name
        .route
        .as_ref()
        .is_some_and(|it| evidence.changed.contains(it));
    match harm.name.symptom {
        Symptom::Failing | Symptom::Hanging => false,
        // Only the comparison of the versions leaves out the assets that old pages miss at 100 %.
        Symptom::Rejected => {
            is_changed || harm.name.relation == Relation::Itself && evidence.step.percent == 100
        }
        Symptom::Slow => {
            is_changed || harm.slowdown <= plan.max_slowdown || is_new_slower(harm, plan, evidence)
        }
    }
}

fn worst(harms: Vec<(&Flow, Harm)>, evidence: &Evidence, neighbors: &Neighbors) -> Option<Concern> {
    let mut at_itself = harms
        .iter()
        .filter(|(_, harm)| harm.name.relation == Relation::Itself);
    let is_of_old = at_itself.any(|(_, harm)| blame(harm, evidence) == Blame::Old);
    if is_of_old && neighbors.is_old_broken {
        return None;
    }

    // Failing calls of its own are nearer to a cause than what follows from them.
    let (flow, harm) = harms.into_iter().max_by_key(|(_, harm)| {
        (
            harm.is_certain,
            harm.name.relation == Relation::OwnCalls,
            harm.score as u64,
        )
    })?;
    let blame = match blame(&harm, evidence) {
        _ if is_of_old => Blame::Old,
        Blame::New => Blame::New,
        Blame::Old | Blame::Unclear => Blame::Unclear,
    };
    Some(Concern {
        has_returned: neighbors.signs.is_some()
            && harm.is_as_old_as(flow, neighbors.since + PROMPT),
        blame,
        harm,
    })
}

impl Neighbors {
    pub(crate) fn new(now: Instant) -> Self {
        Self {
            baseline: None,
            learned: BTreeMap::new(),
            since: now,
            concern: None,
            withdrawal: None,
            signs: None,
            is_old_broken: false,
            has_any: false,
        }
    }

    pub(crate) fn needs_baseline(&self, release: &Release, now: Instant) -> bool {
        let has_had_calls = release.percent > 0 || release.earlier.iter().any(|it| it.percent > 0);
        !has_had_calls && !self.baseline.as_ref().is_some_and(|it| it.is_fit(now))
    }

    /// How long a short step must go on for a harm to show: the last one, and one that is repeated.
    pub(crate) fn time_left(&self, percent: u8, now: Instant) -> Duration {
        if self.signs.is_some() || self.has_any && percent == 100 {
            (self.since + FIRST_SIGNS).saturating_duration_since(now)
        } else {
            Duration::ZERO
        }
    }

    /// Notes that the share of the new version changes.
    pub(crate) fn begin_step(&mut self, from: u8, to: u8, now: Instant) {
        let concern = self.concern.take();
        if to == 0 {
            self.withdrawal = concern.map(|concern| Withdrawal {
                percent: from,
                concern,
                effect: Effect::Unknown,
                began: now,
            });
            return;
        }

        self.signs = match self.withdrawal.take() {
            Some(Withdrawal {
                effect: Effect::Ended { is_prompt },
                concern,
                ..
            }) => Some(self.signs_with(&concern, is_prompt)),
            _ => None,
        };
        if from == 0 {
            self.since = now;
        } else if to < from || self.is_old_broken {
            self.since = now + DELAY;
        }
    }

    /// Whether a harm must be taken to be younger than the release.
    pub(crate) fn is_new(&self, harm: &Harm) -> bool {
        let is_plain = harm.name.symptom == Symptom::Failing && harm.calls.rate() >= PLAIN_FAILURE;
        harm.calls.score_above(harm.reference.before) >= LIKELY
            || is_plain && self.is_unknown(&harm.name)
    }

    /// Whether the baseline has none of these calls, on any route: after an election, or if only
    /// the new version makes them.
    fn is_unknown(&self, name: &FlowName) -> bool {
        let whole = FlowName {
            route: None,
            symptom: Symptom::Failing,
            ..name.clone()
        };
        !self
            .baseline
            .as_ref()
            .is_some_and(|it| it.flows.contains_key(&whole))
    }

    fn before(&self, name: &FlowName) -> Share {
        let of_baseline = self.baseline.as_ref().and_then(|it| it.flows.get(name));
        self.learned
            .get(name)
            .or(of_baseline)
            .copied()
            .unwrap_or_default()
    }

    fn follow_withdrawal(&mut self, flows: &[Flow], now: Instant) {
        let Some(mut withdrawal) = self.withdrawal.take() else {
            return;
        };
        let name = &withdrawal.concern.harm.name;
        withdrawal.effect = match flows.iter().find(|flow| flow.name == *name) {
            Some(flow) => self.effect(&withdrawal, flow, now),
            None => Effect::Ended { is_prompt: false },
        };

        self.is_old_broken |= matches!(withdrawal.effect, Effect::OfOld);
        if matches!(withdrawal.effect, Effect::Usual) {
            self.learn(name, flows, withdrawal.began + DELAY);
        }
        self.withdrawal = Some(withdrawal);
    }

    /// Takes the calls since a time as usual: those of one flow, and of all that are hardly known.
    fn learn(&mut self, name: &FlowName, flows: &[Flow], since: Instant) {
        for flow in flows {
            let present = usual_of(steps_since(flow, since));
            let is_hardly_known = self.before(&flow.name).all < USUAL_CALLS;
            let fails_plainly = present.rate() >= PLAIN_FAILURE;
            if flow.name == *name || is_hardly_known && !fails_plainly {
                self.learned.insert(flow.name.clone(), present);
            }
        }
    }

    fn effect(
        &self,
        Withdrawal { concern, began, .. }: &Withdrawal,
        flow: &Flow,
        now: Instant,
    ) -> Effect {
        if let Some(end) = concern.harm.end(flow, now) {
            let is_prompt = end <= *began + PROMPT;
            return if concern.has_returned && self.signs_with(concern, is_prompt) >= SIGNS {
                Effect::Proved
            } else {
                Effect::Ended { is_prompt }
            };
        }

        let present = concern.harm.reference.find(flow, *began + DELAY, now);
        match present.filter(|harm| harm.is_certain) {
            None => Effect::Unknown,
            Some(harm) if !self.is_new(&harm) => Effect::Usual,
            Some(_) if concern.blame == Blame::Old => Effect::OfOld,
            Some(harm) => Effect::Stays(harm),
        }
    }

    /// The signs of this step, with those of a withdrawal whose harm has ended.
    fn signs_with(&self, concern: &Concern, has_ended_promptly: bool) -> u8 {
        let signs = u8::from(concern.has_returned) + u8::from(has_ended_promptly);
        self.signs.unwrap_or_default().saturating_add(signs)
    }
}
