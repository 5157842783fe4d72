//! The calls of one scope, step by step.

use std::collections::{BTreeMap, VecDeque};
use std::ops::RangeInclusive;

use callboard_proto::good_calls::Histogram;

use super::tally::Tally;

/// The number of a step of the history.
pub type Step = u32;
/// The steps that figures add up.
pub(super) type Span = RangeInclusive<Step>;

/// The length of a step, in seconds.
pub(super) const STEP_S: u32 = 5;
/// The steps that make the present.
pub(super) const PRESENT: Step = 6;
/// The steps with bad calls whose details are kept. A problem with few calls needs more than the
/// present, and so does one that is about to end.
pub(super) const TROUBLE_STEPS: Step = 4 * PRESENT;

#[derive(Debug, Clone, Default)]
pub(super) struct Series {
    /// The steps that have a report, oldest first.
    pub(super) steps: VecDeque<(Step, Tally)>,
    /// Only of the last steps.
    latencies: VecDeque<(Step, Histogram)>,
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
        while values.len() >= kept as usize {
            values.pop_front();
        }
        values.push_back((step, T::default()));
    }
    &mut values.back_mut().expect("there is one now").1
}

impl Series {
    /// Adds calls, and returns the histogram for their durations.
    pub(super) fn add_timed(&mut self, step: Step, tally: &Tally) -> &mut Histogram {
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

    /// Forgets the steps before `first`. Returns whether any is left.
    pub(super) fn keep_from(&mut self, first: Step) -> bool {
        self.steps.retain(|(step, _)| *step >= first);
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

    pub(super) fn before(&self, end: Step) -> Tally {
        let last = end.checked_sub(1);
        last.map_or_else(Tally::default, |last| self.sum(&(0..=last)))
    }

    pub(super) fn size(&self) -> usize {
        let histograms: usize = self.latencies.iter().map(|(_, it)| it.size()).sum();
        size_of::<Series>()
            + self.steps.capacity() * size_of::<(Step, Tally)>()
            + self.latencies.capacity() * size_of::<(Step, Histogram)>()
            + histograms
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
