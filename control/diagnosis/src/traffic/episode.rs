//! Finds the time since which a series has been bad, if it still is. Pure.
//!
//! An *episode* begins when chance cannot explain its bad calls, and they have lasted. It ends only
//! after a calm that is far below its threshold, so it does not flap. No state is kept: each look
//! goes through the whole series again.

use super::series::{PRESENT, Series, Span, Step, Usual};
use super::tally::Tally;

/// The logarithm of the odds against chance that an episode needs.
const CERTAIN: f32 = 12.0;
/// An episode ends after a calm of these steps, and twice as many after each relapse...
const CALM_STEPS: Step = 3;
/// ...in which it would have had so many bad calls.
const CALM_CALLS: f32 = 20.0;
/// The calls that the figures of an episode should have.
const SAMPLE_CALLS: f32 = 20.0;

/// When bad calls are an episode.
pub(super) struct Threshold {
    /// Their least share.
    pub(super) share: f32,
    /// The share that a healthy series may have in the long run.
    pub(super) noise: f32,
    /// The steps from the first bad one to the last.
    pub(super) lasting: Step,
    /// From this share on, they need not last.
    pub(super) loud: Option<f32>,
}

/// The bad calls among the judged ones.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Sample {
    pub(super) bad: f32,
    pub(super) all: f32,
}

/// When a series is looked at.
#[derive(Debug, Clone, Copy)]
pub(super) struct Moment {
    pub(super) step: Step,
    /// After so many steps without a bad one, an episode is over, however few the calls are.
    pub(super) patience: Step,
}

#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Episode {
    /// Its first bad step, and its last.
    pub(super) since: Step,
    pub(super) last: Step,
    /// What was before it.
    pub(super) usual: Usual,
}

/// Bad steps that are an episode, or may become one.
#[derive(Default)]
struct Run {
    episode: Episode,
    is_certain: bool,
    tally: Tally,
    /// The calls up to the last bad step, and those after it.
    sample: Sample,
    calm: Sample,
}

/// Returns the present episode of a series. `count` tells which calls of a step are bad.
pub(super) fn find(
    series: &Series,
    threshold: &Threshold,
    now: Moment,
    count: impl Fn(&Tally, &Usual) -> Sample,
) -> Option<Episode> {
    let &(first, _) = series.steps.front()?;
    let mut usual = series.earlier;
    let mut calm_steps = CALM_STEPS;
    let mut present: Option<Run> = None;

    for &(step, ref tally) in &series.steps {
        present.take_if(|run| step > run.episode.last + now.patience);
        if present.is_none() {
            usual.steps = series.earlier.steps + (step - first) as f32;
        }

        let sample = count(tally, &usual);
        if present.is_none() && sample.share() < threshold.share {
            usual.tally.add(tally);
            continue;
        }
        let run = present.get_or_insert_with(|| Run {
            episode: Episode {
                since: step,
                last: step,
                usual,
            },
            ..Run::default()
        });
        run.tally.add(tally);
        run.extend(step, sample, threshold);

        if run.is_certain && run.has_calmed(step, calm_steps) {
            calm_steps *= 2;
            present = None;
        } else if !run.is_certain && run.sample.plus(run.calm).share() < threshold.share {
            // It was noise, which is a part of what is usual.
            usual.tally.add(&run.tally);
            present = None;
        }
    }

    let run =
        present.filter(|run| run.is_certain && now.step <= run.episode.last + now.patience)?;
    Some(run.episode)
}

impl Run {
    fn extend(&mut self, step: Step, sample: Sample, threshold: &Threshold) {
        self.calm = self.calm.plus(sample);
        let share_min = if self.is_certain {
            threshold.share / 2.0
        } else {
            threshold.share
        };
        if self.calm.share() < share_min {
            return;
        }
        self.sample = self.sample.plus(std::mem::take(&mut self.calm));
        self.episode.last = step;

        let is_loud = threshold
            .loud
            .is_some_and(|loud| self.sample.share() >= loud);
        let has_lasted = step - self.episode.since >= threshold.lasting;
        self.is_certain |= (is_loud || has_lasted) && self.sample.is_beyond(threshold.noise);
    }

    fn has_calmed(&self, step: Step, calm_steps: Step) -> bool {
        step - self.episode.last >= calm_steps && self.calm.all * self.sample.share() >= CALM_CALLS
    }
}

impl Episode {
    /// The steps that show how bad it is. Its first step still has calls from before it, and counts
    /// only if the others have too few.
    pub(super) fn span(&self, series: &Series) -> Span {
        let mut first = self
            .last
            .saturating_sub(PRESENT - 1)
            .max(self.since + 1)
            .min(self.last);
        while first > self.since && series.sum(&(first..=self.last)).calls < SAMPLE_CALLS {
            first -= 1;
        }
        first..=self.last
    }
}

impl Sample {
    pub(super) fn share(self) -> f32 {
        if self.bad > 0.0 {
            (self.bad / self.all).min(1.0)
        } else {
            0.0
        }
    }

    fn plus(self, other: Sample) -> Sample {
        Sample {
            bad: self.bad + other.bad,
            all: self.all + other.all,
        }
    }

    /// Whether chance cannot explain the bad calls, if their true share is `noise`. The score is the
    /// logarithm of the likelihood ratio of two binomial distributions.
    pub(super) fn is_beyond(self, noise: f32) -> bool {
        let share = self.share();
        let term = |seen: f32, expected: f32| seen * (seen.max(f32::MIN_POSITIVE) / expected).ln();
        share > noise && self.all * (term(share, noise) + term(1.0 - share, 1.0 - noise)) >= CERTAIN
    }
}
