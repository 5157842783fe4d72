//! Finds the times in which calls were worse than their reference allows. Diagnosis, the versions
//! of a release and its neighbors are all judged by it. Pure.
//!
//! An *episode* begins with a step that exceeds its limit, and is *certain* once chance cannot
//! explain it and it has lasted. It ends only after a calm that is clearly better, so it does not
//! flap. No state is kept: each look goes through all steps again.

use callboard_proto::good_calls::{CERTAIN, Comparison, LIKELY, Share};

use super::series::Step;

/// The bad steps that tell a problem from a hiccup.
pub const LASTING: usize = 4;
/// The share of the calls to one route, or of one caller, that may be bad without a reason.
pub(super) const ROUTE_TOLERANCE: f64 = 0.05;
/// An episode ends after a calm of these steps, and twice as many after each relapse.
const CALM_STEPS: Step = 3;

/// When steps are looked at.
#[derive(Debug, Clone, Copy)]
pub struct Moment {
    /// The present step.
    pub step: Step,
    /// After so many steps without a bad one, an episode is over, however few the calls are.
    pub patience: Step,
}

/// A run of bad steps.
#[derive(Debug, Clone, Copy)]
pub struct Episode {
    /// Its first bad step.
    pub since: Step,
    /// Its last one.
    pub last: Step,
    /// Otherwise it is only a suspicion.
    pub is_certain: bool,
    /// Whether the calls have recovered.
    pub is_over: bool,
    /// The calls up to its last bad step, and those after it.
    bad: Comparison,
    calm: Comparison,
}

/// Returns the certain episodes of some steps, oldest first, and then a suspicion that goes on.
/// `lasting` is the number of bad steps that a certain one needs, so that a hiccup is none.
#[must_use]
pub fn episodes(steps: &[(Step, Comparison)], lasting: usize, now: Moment) -> Vec<Episode> {
    let mut found = Vec::new();
    let mut present: Option<Episode> = None;
    let mut calm_steps = CALM_STEPS;

    for (position, &(step, comparison)) in steps.iter().enumerate() {
        found.extend(present.take_if(|it| step - it.last > now.patience));
        if present.is_none() && !comparison.is_exceeded() {
            continue;
        }

        let episode = present.get_or_insert(Episode::beginning(step));
        episode.calm.add(comparison);
        if episode.calm.is_exceeded() {
            episode.extend(&steps[..=position], lasting);
        } else if episode.has_calmed(step, calm_steps) {
            if episode.bad.score() >= CERTAIN {
                calm_steps = calm_steps.saturating_mul(2);
            }
            found.extend(present.take());
        } else if !episode.is_certain && !episode.whole().is_exceeded() {
            present = None;
        }
    }

    found.extend(present.take_if(|it| now.step.saturating_sub(it.last) > now.patience));
    found.retain(|episode| episode.is_certain);
    for episode in &mut found {
        episode.is_over = true;
    }
    found.extend(present);
    found
}

/// Returns the episode that goes on, whether certain or not.
#[must_use]
pub fn present_episode(
    steps: &[(Step, Comparison)],
    lasting: usize,
    now: Moment,
) -> Option<Episode> {
    episodes(steps, lasting, now).pop_if(|it| !it.is_over)
}

impl Episode {
    fn beginning(step: Step) -> Self {
        Self {
            since: step,
            last: step,
            is_certain: false,
            is_over: false,
            bad: Comparison::default(),
            calm: Comparison::default(),
        }
    }

    /// Its calls up to its last bad step.
    #[must_use]
    pub fn calls(&self) -> Share {
        self.bad.calls
    }

    /// All calls since its beginning.
    #[must_use]
    pub fn whole(&self) -> Comparison {
        let mut whole = self.bad;
        whole.add(self.calm);
        whole
    }

    /// Takes in the steps up to the last of these, which is a bad one.
    fn extend(&mut self, steps: &[(Step, Comparison)], lasting: usize) {
        self.bad.add(std::mem::take(&mut self.calm));
        self.last = steps.last().map_or(self.last, |(step, _)| *step);
        if self.is_certain || self.bad.score() < CERTAIN {
            return;
        }

        // Stray bad calls before or after a hiccup do not make it last.
        let rate_min = self.bad.calls.rate() / 2.0;
        let mut telling = steps.iter().filter(|(step, it)| {
            *step >= self.since && it.is_exceeded() && it.calls.rate() >= rate_min
        });
        let first = telling.next().map(|(step, _)| *step);
        if let Some(first) = first.filter(|_| 1 + telling.count() >= lasting) {
            self.since = first;
            self.is_certain = true;
        }
    }

    fn has_calmed(&self, step: Step, calm_steps: Step) -> bool {
        step - self.last >= calm_steps && self.bad.calls.score_above(self.calm.calls) >= LIKELY
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Each digit is a step with so many tens of bad calls among 100. Returns each episode's steps.
    fn found(bad: &str) -> String {
        let steps: Vec<_> = (0..)
            .zip(bad.bytes())
            .map(|(step, digit)| {
                let calls = Share::new(10 * (digit - b'0'), 100);
                (step, Comparison::new(calls, 0.0, 0.01))
            })
            .collect();
        let now = Moment {
            step: steps.len() as Step - 1,
            patience: 12,
        };

        let texts = episodes(&steps, 3, now).into_iter().map(|it| {
            let state = match (it.is_over, it.is_certain) {
                (true, _) => "over",
                (false, true) => "certain",
                (false, false) => "suspected",
            };
            format!("{}-{} {state}", it.since, it.last)
        });
        texts.collect::<Vec<_>>().join(", ")
    }

    #[test]
    fn an_episode_must_last_and_ends_after_a_calm_that_grows() {
        for (bad, expected) in [
            ("0000", ""),
            ("099", "1-2 suspected"),
            ("099000", ""),
            ("01991", "1-4 suspected"),
            ("01999", "2-4 certain"),
            ("99900", "0-2 certain"),
            ("999000", "0-2 over"),
            ("999000999000", "0-2 over, 6-8 certain"),
            ("90009000090009", "4-13 certain"),
        ] {
            assert_eq!(found(bad), expected, "{bad}");
        }
    }
}
