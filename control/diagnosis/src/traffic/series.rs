//! The calls of one scope, step by step, with a fading memory of the time before.

use std::collections::{BTreeMap, VecDeque};
use std::ops::RangeInclusive;

use super::histogram::Histogram;
use super::tally::Tally;

/// The number of a step of the history.
pub(super) type Step = u32;
/// The steps that figures add up.
pub(super) type Span = RangeInclusive<Step>;

/// The length of a step, in seconds.
pub(super) const STEP_S: u32 = 5;
/// The steps that make the present.
pub(super) const PRESENT: Step = 6;
/// The steps after which a call counts only a third: half an hour.
const MEMORY: f32 = 360.0;
/// The weight of a bad step in the memory, so that an incident takes hours to become usual.
const BAD_STEP_WEIGHT: f32 = 0.05;

#[derive(Debug, Clone, Default)]
pub(super) struct Series {
    /// The steps that have a report, oldest first.
    pub(super) steps: VecDeque<(Step, Tally)>,
    /// What was before the first of them.
    pub(super) earlier: Usual,
    /// Only of the last steps.
    latencies: VecDeque<(Step, Histogram)>,
}

/// The calls with which the present is compared.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Usual {
    pub(super) tally: Tally,
    /// Their time, with the steps that had no call.
    pub(super) steps: f32,
}

/// The calls of a span, as figures need them.
#[derive(Default)]
pub(super) struct Recent {
    pub(super) tally: Tally,
    pub(super) latencies: Histogram,
}

/// Returns the value of a step, which is the newest. Only `kept` values stay.
pub(super) fn newest<T: Default>(
    values: &mut VecDeque<(Step, T)>,
    step: Step,
    kept: Step,
) -> &mut T {
    if values.back().is_none_or(|(last, _)| *last < step) {
        if values.len() == kept as usize {
            values.pop_front();
        }
        values.push_back((step, T::default()));
    }
    &mut values.back_mut().expect("there is one now").1
}

impl Series {
    /// Adds calls, and returns the histogram for their durations.
    pub(super) fn add(&mut self, step: Step, tally: &Tally) -> &mut Histogram {
        newest(&mut self.steps, step, Step::MAX).add(tally);
        newest(&mut self.latencies, step, PRESENT)
    }

    /// Adds up the steps of several series.
    pub(super) fn joined<'a>(all: impl Iterator<Item = &'a Series>) -> Series {
        let mut steps = BTreeMap::<Step, Tally>::new();
        for (step, tally) in all.flat_map(|series| &series.steps) {
            steps.entry(*step).or_default().add(tally);
        }
        Series {
            steps: steps.into_iter().collect(),
            ..Series::default()
        }
    }

    /// Moves the steps before `first` into the memory. Returns whether any is left.
    pub(super) fn keep_from(&mut self, first: Step) -> bool {
        while let Some(&(step, tally)) = self.steps.front().filter(|(step, _)| *step < first) {
            self.steps.pop_front();
            let passed = self.steps.front().map_or(1, |(next, _)| next - step) as f32;
            self.earlier.remember(&tally, passed);
        }
        if self.steps.capacity() > 2 * self.steps.len() {
            self.steps.shrink_to_fit();
        }
        !self.steps.is_empty()
    }

    pub(super) fn last(&self) -> Step {
        self.steps.back().map_or(0, |(step, _)| *step)
    }

    pub(super) fn sum(&self, span: &Span) -> Tally {
        let mut sum = Tally::default();
        for (_, tally) in self
            .steps
            .iter()
            .rev()
            .take_while(|(step, _)| step >= span.start())
            .filter(|(step, _)| step <= span.end())
        {
            sum.add(tally);
        }
        sum
    }

    /// All that is known from before a step.
    pub(super) fn before(&self, end: Step) -> Tally {
        let mut sum = self.earlier.tally;
        for (_, tally) in self.steps.iter().take_while(|(step, _)| *step < end) {
            sum.add(tally);
        }
        sum
    }

    pub(super) fn size(&self) -> usize {
        let histograms: usize = self.latencies.iter().map(|(_, it)| it.size()).sum();
        size_of::<Series>()
            + self.steps.capacity() * size_of::<(Step, Tally)>()
            + self.latencies.capacity() * size_of::<(Step, Histogram)>()
            + histograms
    }
}

impl Usual {
    /// Adds the calls of some `steps`, and lets the earlier ones fade.
    fn remember(&mut self, calls: &Tally, steps: f32) {
        let weight = if calls.is_worse_than(&self.tally) {
            BAD_STEP_WEIGHT
        } else {
            1.0
        };
        let fading = (-weight * steps / MEMORY).exp();

        let earlier = std::mem::take(&mut self.tally);
        self.tally.add_share(&earlier, fading);
        self.tally.add_share(calls, weight);
        self.steps = fading * self.steps + weight * steps;
    }
}

impl Recent {
    pub(super) fn add_series(&mut self, series: &Series, span: &Span) {
        self.tally.add(&series.sum(span));
        for (_, histogram) in series
            .latencies
            .iter()
            .filter(|(step, _)| span.contains(step))
        {
            self.latencies.add(histogram);
        }
    }

    pub(super) fn add(&mut self, other: &Recent) {
        self.tally.add(&other.tally);
        self.latencies.add(&other.latencies);
    }
}
