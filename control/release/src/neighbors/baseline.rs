//! How a service and its neighbors were before a release. The history is shorter than a release.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use callboard_diagnosis::traffic::{Flow, FlowName, FlowStep, Relation};
use callboard_proto::good_calls::{LIKELY, Share, USUAL_CALLS};

/// The baseline of a prepared release is kept so long, because a new version can do harm by starting.
const KEPT: Duration = Duration::from_secs(10 * 60);
/// After these steps of the history, every process has reported.
const STEPS_MIN: usize = 3;

#[derive(Debug)]
pub(crate) struct Baseline {
    pub(super) flows: BTreeMap<FlowName, Share>,
    /// Whether the service had enough calls to show what it calls.
    is_complete: bool,
    taken: Instant,
}

impl Baseline {
    pub(super) fn of(flows: &[Flow], now: Instant) -> Self {
        let is_complete = flows.iter().any(|flow| {
            flow.name.relation == Relation::Itself
                && flow.steps.len() >= STEPS_MIN
                && calls_of(&flow.steps).all >= USUAL_CALLS
        });
        Self {
            flows: flows
                .iter()
                .map(|flow| (flow.name.clone(), usual_of(&flow.steps)))
                .collect(),
            is_complete,
            taken: now,
        }
    }

    pub(super) fn is_fit(&self, now: Instant) -> bool {
        self.is_complete && now < self.taken + KEPT
    }
}

pub(super) fn calls_of(steps: &[FlowStep]) -> Share {
    Share::sum(steps.iter().map(|step| step.comparison.calls))
}

/// The calls of all steps, or those of the last ones if they are worse. The release may be the
/// answer to an incident.
pub(super) fn usual_of(steps: &[FlowStep]) -> Share {
    // The newest step is incomplete.
    let mut first = steps.len().saturating_sub(2);
    while first > 0 && calls_of(&steps[first..]).all < USUAL_CALLS {
        first -= 1;
    }

    let all = with_unproven(steps);
    let last = with_unproven(&steps[first..]);
    if last.score_above(all) >= LIKELY {
        last
    } else {
        all
    }
}

/// Failures count once their route has worked. If the new version mends it, those of the old one
/// must not look new.
fn with_unproven(steps: &[FlowStep]) -> Share {
    Share::sum(steps.iter().map(|step| {
        let Share { bad, all } = step.comparison.calls;
        Share::new(bad + step.uncounted, all + step.uncounted)
    }))
}
