//! When a check runs, and when a result changes its status.
//!
//! Decides the delay before the first run, the interval, and how many results in a row change a
//! status. Pure: random numbers are arguments.

use std::time::Duration;

use callboard_proto::CheckStatus;
use callboard_proto::definition::{INTERVAL_MIN, Thresholds};

/// The maximum first delay of a check with the shortest interval. It must have run within 1.5 s of
/// its registration, which leaves a second for the run.
const FIRST_DELAY_OF_SHORTEST: Duration = Duration::from_millis(500);

/// Returns a random delay in `[0, interval)` before the first run, so that checks registered
/// together do not always run together.
///
/// `random` is a uniform random number in `[0, 1)`; other values are clamped.
#[must_use]
pub(super) fn first_delay(interval: Duration, random: f64) -> Duration {
    let interval = interval.max(INTERVAL_MIN);
    let spread = if interval == INTERVAL_MIN {
        FIRST_DELAY_OF_SHORTEST
    } else {
        interval
    };

    // NaN stays NaN in `clamp`; `max` converts it to zero.
    let random = random.clamp(0.0, 1.0).max(0.0);
    let delay = spread.mul_f64(random);
    if delay < spread {
        delay
    } else {
        spread - Duration::from_nanos(1)
    }
}

/// Returns the time from the end of one run to the start of the next.
#[must_use]
pub(super) fn pause(interval: Duration) -> Duration {
    interval.max(INTERVAL_MIN)
}

/// What a result means for the status.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Step {
    /// This is the status from now on, with the output of this result.
    Publish(CheckStatus),
    /// Too few such results in a row: status and output stay.
    Hold,
}

/// Counts results in a row against the thresholds of a check.
///
/// Both counters start at their thresholds, so the first result applies immediately.
#[derive(Debug, Clone)]
pub(super) struct Debounce {
    thresholds: Thresholds,
    successes: u32,
    failures: u32,
}

impl Debounce {
    /// Starts counting.
    #[must_use]
    pub(super) fn new(thresholds: Thresholds) -> Debounce {
        Debounce {
            thresholds,
            successes: thresholds.passing,
            failures: thresholds.critical,
        }
    }

    /// Applies one result.
    pub(super) fn step(&mut self, result: CheckStatus) -> Step {
        match result {
            // A warning counts as a success: the instance has responded.
            CheckStatus::Passing | CheckStatus::Warning => {
                self.failures = 0;
                self.successes = self.successes.saturating_add(1);
                if self.successes >= self.thresholds.passing {
                    Step::Publish(result)
                } else {
                    Step::Hold
                }
            }

            // Failures in a row first cause a warning, if its threshold is the lower one.
            CheckStatus::Critical => {
                self.successes = 0;
                self.failures = self.failures.saturating_add(1);
                if self.failures >= self.thresholds.critical {
                    Step::Publish(CheckStatus::Critical)
                } else if self.failures >= self.thresholds.warning {
                    Step::Publish(CheckStatus::Warning)
                } else {
                    Step::Hold
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use CheckStatus::{Critical, Passing, Warning};
    use proptest::prelude::*;

    use super::*;

    fn steps(thresholds: Thresholds, results: &[CheckStatus]) -> Vec<Step> {
        let mut debounce = Debounce::new(thresholds);
        results
            .iter()
            .map(|&result| debounce.step(result))
            .collect()
    }

    #[test]
    fn the_first_result_takes_effect_at_once() {
        let thresholds = Thresholds {
            passing: 5,
            warning: 2,
            critical: 5,
        };
        for result in [Passing, Warning, Critical] {
            assert_eq!(steps(thresholds, &[result]), [Step::Publish(result)]);
        }
    }

    #[test]
    fn results_in_a_row_change_the_status() {
        let thresholds = Thresholds {
            passing: 2,
            warning: 2,
            critical: 3,
        };
        let results = [
            Passing, Critical, Critical, Critical, Critical, Passing, Critical, Passing, Warning,
        ];
        let expected = [
            Step::Publish(Passing),
            Step::Hold,
            Step::Publish(Warning),
            Step::Publish(Critical),
            Step::Publish(Critical),
            Step::Hold,
            Step::Hold,
            Step::Hold,
            Step::Publish(Warning),
        ];
        assert_eq!(steps(thresholds, &results), expected);
    }

    #[test]
    fn zero_and_one_both_mean_the_first() {
        let results = [Passing, Critical, Warning, Critical, Passing];
        for n in [0, 1] {
            let thresholds = Thresholds {
                passing: n,
                warning: n,
                critical: n,
            };
            assert_eq!(steps(thresholds, &results), results.map(Step::Publish));
        }
    }

    proptest! {
        #[test]
        fn the_first_delay_lies_within_the_interval(millis in 0u64..10_000_000, random in 0.0..1.0f64) {
            let interval = Duration::from_millis(millis);
            let delay = first_delay(interval, random);
            prop_assert!(delay < interval.max(INTERVAL_MIN));
            if interval <= INTERVAL_MIN {
                prop_assert!(delay < FIRST_DELAY_OF_SHORTEST);
            }
        }

        #[test]
        fn invalid_random_numbers_stay_within_the_interval(random in proptest::num::f64::ANY) {
            prop_assert!(first_delay(Duration::from_secs(10), random) < Duration::from_secs(10));
        }

        /// The status follows from the last results alone.
        #[test]
        fn a_published_status_has_enough_results_in_a_row(
            (passing, warning, critical) in (0u32..5, 0u32..5, 0u32..5),
            results in proptest::collection::vec(prop_oneof![Just(Passing), Just(Warning), Just(Critical)], 1..40),
        ) {
            let thresholds = Thresholds { passing, warning, critical };
            let mut debounce = Debounce::new(thresholds);
            for (at, &result) in results.iter().enumerate() {
                let bad = result == Critical;
                let row = results[..=at].iter().rev().take_while(|&&r| (r == Critical) == bad).count();
                // Results since the start count as enough.
                let row = if row == at + 1 { u32::MAX } else { u32::try_from(row).unwrap() };
                let expected = match result {
                    Critical if row >= critical => Step::Publish(Critical),
                    Critical if row >= warning => Step::Publish(Warning),
                    good if !bad && row >= passing => Step::Publish(good),
                    _ => Step::Hold,
                };
                prop_assert_eq!(debounce.step(result), expected);
            }
        }
    }
}
