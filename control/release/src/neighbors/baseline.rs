//! How a service and its neighbors were before a release. The history is shorter than a release.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use callboard_diagnosis::traffic::{Flow, FlowName, Outcomes, Relation};

use crate::evidence::BASELINE_CALLS;

/// The baseline of a prepared release is kept so long, because a new version can do harm by starting.
const KEPT: Duration = Duration::from_secs(10 * 60);
/// After these steps of the history, every process has reported.
const STEPS_MIN: usize = 3;

#[derive(Debug)]
pub(crate) struct Baseline {
    pub(super) flows: BTreeMap<FlowName, Before>,
    /// Whether the service had enough calls to show what it calls.
    is_complete: bool,
    taken: Instant,
}

/// The calls of one flow.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Before {
    pub(super) usual: Outcomes,
    /// The last of them. They differ if the release is the answer to an incident.
    pub(super) last: Outcomes,
}

impl Baseline {
    pub(super) fn of(flows: &[Flow], now: Instant) -> Self {
        let is_complete = flows.iter().any(|flow| {
            flow.name.relation == Relation::Itself
                && flow.steps.len() >= STEPS_MIN
                && Before::of(flow).usual.calls >= BASELINE_CALLS
        });
        Self {
            flows: flows
                .iter()
                .map(|flow| (flow.name.clone(), Before::of(flow)))
                .collect(),
            is_complete,
            taken: now,
        }
    }

    pub(super) fn is_fit(&self, now: Instant) -> bool {
        self.is_complete && now < self.taken + KEPT
    }
}

impl Before {
    fn of(flow: &Flow) -> Self {
        let mut before = Self::of_steps(&flow.steps);
        before.usual.add(&flow.earlier);
        before
    }

    pub(super) fn of_steps(steps: &[(Instant, Outcomes)]) -> Self {
        let mut before = Self::default();
        for (age, (_, step)) in steps.iter().rev().enumerate() {
            before.usual.add(step);
            // The newest step is incomplete.
            if age < 2 || before.last.calls < BASELINE_CALLS {
                before.last.add(step);
            }
        }
        before
    }
}
