//! Remembers the instances of one version that callers have ejected for their failures.
//!
//! Such an instance gets only a trial now and then, so its failures vanish among the good calls of
//! the other instances.

use std::collections::BTreeMap;
use std::time::Instant;

use callboard_proto::api::traffic::{EjectionCause, EndpointCalls, FailureCount};

use crate::crashes::Place;

#[derive(Debug, Default)]
pub(crate) struct Ejections(BTreeMap<Place, Ejection>);

/// An instance that has served no caller since one has ejected it.
#[derive(Debug)]
pub(crate) struct Ejection {
    pub(crate) since: Instant,
    pub(crate) failed_trials: u64,
    /// How the last of them failed, if the caller says so.
    pub(crate) failure: Option<FailureCount>,
}

impl Ejections {
    /// Takes what a summary says about an instance.
    pub(crate) fn note(&mut self, place: &Place, row: &EndpointCalls, now: Instant) {
        // An outlier may only be slow, as with a cold cache.
        let is_ejected = matches!(
            row.ejected,
            Some(EjectionCause::Connect | EjectionCause::Failures)
        );
        let failed = row.errors.saturating_add(row.unanswered);

        if !is_ejected && row.calls > failed {
            self.0.remove(place);
        } else if let Some(known) = self.0.get_mut(place) {
            known.failed_trials = known.failed_trials.saturating_add(failed);
            known.failure = row.bad_calls.first().cloned().or(known.failure.take());
        } else if is_ejected {
            self.0.insert(place.clone(), Ejection::new(now));
        }
    }

    /// Forgets the trials so far.
    pub(crate) fn start_over(&mut self, now: Instant) {
        for ejection in self.0.values_mut() {
            *ejection = Ejection::new(now);
        }
    }

    /// Keeps the instances that callers would still try.
    pub(crate) fn retain(&mut self, is_offered: impl Fn(&Place) -> bool) {
        self.0.retain(|place, _| is_offered(place));
    }

    pub(crate) fn count(&self) -> usize {
        self.0.len()
    }

    /// The instance with the most failed trials.
    pub(crate) fn worst(&self) -> Option<(&Place, &Ejection)> {
        self.0.iter().max_by_key(|(_, it)| it.failed_trials)
    }
}

impl Ejection {
    fn new(since: Instant) -> Self {
        Self {
            since,
            failed_trials: 0,
            failure: None,
        }
    }
}
