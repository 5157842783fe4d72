//! The calls of the last five minutes, by caller and service, within a bound on memory.
//!
//! Figures and problems are both read from it. A summary counts in the step in which it arrives.

use std::sync::Arc;
use std::time::{Duration, Instant};

use callboard_proto::api::traffic::ServiceCalls;
use imbl::OrdMap;

use super::pair::Pair;
use super::series::{STEP_S, Step};
use super::volume::{Amounts, Period};

/// The maximum number of pairs of caller and service that are remembered, and that a report lists.
pub(super) const PAIRS_MAX: usize = 20_000;
/// The maximum memory, in bytes. Beyond it, the history gets shorter and takes no new routes
/// or instances.
const SIZE_MAX: usize = 64 << 20;
/// The steps of five minutes.
const STEPS: Step = 60;
/// The memory of a new series with its name, in bytes.
const NEW_SERIES_SIZE: usize = 512;

/// A clone is cheap, so that a report is made without a lock.
#[derive(Debug, Clone, Default)]
pub(super) struct History {
    /// By caller and service.
    pub(super) pairs: OrdMap<(String, String), Arc<Pair>>,
    /// The beginning of step 0; none before the first summary.
    pub(super) origin: Option<Instant>,
    size: usize,
    swept: Step,
}

/// Who has made the calls of a row.
#[derive(Clone, Copy)]
pub(super) struct Caller<'a> {
    pub(super) name: &'a str,
    /// As in [`Pair`].
    pub(super) is_credible: bool,
    pub(super) is_public: bool,
    pub(super) period: Period,
}

impl History {
    /// The time since its first summary.
    pub(super) fn age(&self, now: Instant) -> Option<Duration> {
        Some(now.saturating_duration_since(self.origin?))
    }

    pub(super) fn step_at(&self, now: Instant) -> Step {
        (self.age(now).unwrap_or_default().as_secs() / u64::from(STEP_S)) as Step
    }

    /// Whether any caller has had a good response from a service.
    pub(super) fn has_worked(&self, service: &str) -> bool {
        let mut pairs = self.pairs.iter();
        pairs.any(|((_, called), pair)| called == service && pair.has_worked())
    }

    /// Adds one row of a summary. Returns false if a pair found no room.
    pub(super) fn add(&mut self, caller: Caller<'_>, calls: &ServiceCalls, now: Instant) -> bool {
        self.origin.get_or_insert(now);
        let step = self.step_at(now);
        let now_s = self.age(now).unwrap_or_default().as_secs_f64();

        let key = (caller.name.to_owned(), calls.service.clone());
        if self.pairs.len() >= PAIRS_MAX && !self.pairs.contains_key(&key) {
            return false;
        }
        let new = || {
            Arc::new(Pair {
                first: step,
                ..Pair::default()
            })
        };
        let pair = Arc::make_mut(self.pairs.entry(key).or_insert_with(new));
        pair.is_credible |= caller.is_credible;
        pair.is_public |= caller.is_public;
        pair.volume.add(Amounts::of(calls), caller.period, now_s);

        let series = |pair: &Pair| pair.routes.len() + pair.instances.len();
        let series_before = series(pair);
        pair.add(step, calls, self.size < SIZE_MAX);
        self.size += NEW_SERIES_SIZE * (series(pair) - series_before);
        true
    }

    /// Forgets what is too old, once in each step.
    pub(super) fn expire(&mut self, now: Instant) {
        let step = self.step_at(now);
        if step <= self.swept {
            return;
        }
        self.swept = step;

        let kept = if self.size < SIZE_MAX {
            STEPS
        } else {
            STEPS / 5
        };
        let first = (step + 1).saturating_sub(kept);
        self.size = 0;
        for (key, mut shared) in std::mem::take(&mut self.pairs) {
            let pair = Arc::make_mut(&mut shared);
            if pair.keep_from(first) {
                self.size += pair.size();
                self.pairs.insert(key, shared);
            }
        }
    }
}
