//! Outlier detection: which endpoints do worse than the others of their service.
//!
//! Two rules of Envoy's outlier detection (`success_rate` and `failure_percentage`), applied to the exact counts of one
//! interval. They find small differences that take many calls to see; `recent_calls` finds large ones at once. Unlike
//! Envoy's, they do not eject an endpoint for what chance explains, or for an error that its peers have too. How long
//! and how many are ejected is decided in `ejection`. Called by `Snapshot::eject_outliers`.

use std::time::Duration;

use super::tally::Tally;

/// The minimum distance of an outlier's success rate below the mean, in standard errors.
const STANDARD_ERRORS: f64 = 5.0;

/// Holds the settings of outlier detection. While it is on, an endpoint is also compared with its peers after each
/// failed or overdue call.
#[derive(Clone, Debug, PartialEq)]
pub struct Outliers {
    /// How often endpoints are compared, by the calls since the last comparison.
    pub interval: Duration,
    /// The minimum number of endpoints with enough calls; with fewer, neither rule ejects any.
    pub endpoints_min: u32,
    /// The minimum number of calls in an interval for the success rate rule.
    pub rate_calls_min: u32,
    /// An endpoint is an outlier if its success rate is this many standard deviations below the mean, and
    /// [`Self::gap_min`] is met.
    pub deviations: f64,
    /// The minimum distance of an outlier's success rate below the mean, in percentage points; it must also exceed what
    /// chance explains. 0 is Envoy's rule.
    pub gap_min: u32,
    /// The minimum number of calls in an interval for the failure percentage rule.
    pub share_calls_min: u32,
    /// An endpoint is an outlier if at least this percentage of its calls failed, and the others' percentage is less
    /// than half as high. Above 100 disables this rule.
    pub share_failed: u32,
    /// The duration of the first ejection; doubled with each further one, and halved again by each interval without
    /// one.
    pub pause_base: Duration,
    /// The maximum ejection.
    pub pause_max: Duration,
}

impl Default for Outliers {
    fn default() -> Self {
        Self {
            interval: Duration::from_secs(10),
            endpoints_min: 5,
            rate_calls_min: 100,
            deviations: 1.9,
            gap_min: 5,
            share_calls_min: 50,
            share_failed: 85,
            pause_base: Duration::from_secs(5),
            pause_max: Duration::from_secs(30),
        }
    }
}

impl Outliers {
    pub(super) fn check(&self) -> Result<(), (&'static str, String)> {
        let wrong = |field, reason: &str| Err((field, reason.to_owned()));
        if self.interval.is_zero() {
            return wrong("ejection.outliers.interval", "must be more than 0");
        }
        if !self.deviations.is_finite() || self.deviations < 0.0 {
            return wrong("ejection.outliers.deviations", "must be a number from 0 on");
        }
        if self.rate_calls_min == 0 || self.share_calls_min == 0 {
            return wrong("ejection.outliers", "rate_calls_min and share_calls_min must be at least 1");
        }
        if self.pause_base.is_zero() || self.pause_max < self.pause_base {
            return wrong("ejection.outliers.pause_base", "must be more than 0 and at most pause_max");
        }
        Ok(())
    }
}

/// Returns the indexes of the outliers among `tallies`, the worst first, at most `room`.
pub(crate) fn find_outliers(rule: &Outliers, tallies: &[Tally], room: u32) -> Vec<usize> {
    let mut found: Vec<usize> = by_rate(rule, tallies);
    found.extend(by_share(rule, tallies));
    found.sort_by(|a, b| rate(tallies[*a]).total_cmp(&rate(tallies[*b])).then(a.cmp(b)));
    found.dedup();
    found.truncate(room as usize);
    found
}

fn rate(tally: Tally) -> f64 {
    f64::from(tally.successes) / (tally.total().max(1) as f64)
}

/// Returns the indexes of the endpoints with enough calls; none when they are too few.
fn counted(tallies: &[Tally], calls_min: u32, endpoints_min: u32) -> Vec<usize> {
    let enough = |place: &usize| tallies[*place].total() >= u64::from(calls_min.max(1));
    let counted: Vec<usize> = (0..tallies.len()).filter(enough).collect();
    if counted.len() < endpoints_min as usize { Vec::new() } else { counted }
}

fn by_rate(rule: &Outliers, tallies: &[Tally]) -> Vec<usize> {
    let counted = counted(tallies, rule.rate_calls_min, rule.endpoints_min);
    let len = counted.len().max(1) as f64;
    let mean = counted.iter().map(|place| rate(tallies[*place])).sum::<f64>() / len;
    let variance = counted.iter().map(|place| (rate(tallies[*place]) - mean).powi(2)).sum::<f64>() / len;
    let least = (mean - rule.deviations * variance.sqrt()).min(mean - f64::from(rule.gap_min) / 100.0);
    let is_significant = |tally: Tally| {
        let standard_error = (mean * (1.0 - mean) / tally.total() as f64).sqrt();
        rule.gap_min == 0 || mean - rate(tally) >= STANDARD_ERRORS * standard_error
    };
    counted.into_iter().filter(|place| rate(tallies[*place]) < least && is_significant(tallies[*place])).collect()
}

fn by_share(rule: &Outliers, tallies: &[Tally]) -> Vec<usize> {
    let counted = counted(tallies, rule.share_calls_min, rule.endpoints_min);
    let percent = |place: usize| 100.0 * f64::from(tallies[place].failures) / tallies[place].total() as f64;
    let (sum, others) = (counted.iter().copied().map(percent).sum::<f64>(), counted.len().max(2) as f64 - 1.0);
    let limit = f64::from(rule.share_failed);
    counted
        .into_iter()
        .filter(|place| percent(*place) >= limit && (sum - percent(*place)) / others < limit / 2.0)
        .collect()
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn tally(successes: u32, failures: u32) -> Tally {
        Tally { successes, failures }
    }

    fn judged(tallies: &[Tally]) -> Vec<usize> {
        find_outliers(&Outliers::default(), tallies, u32::MAX)
    }

    #[test]
    fn an_endpoint_that_fails_more_than_the_others_is_an_outlier() {
        let mut tallies = vec![tally(1000, 2); 9];
        tallies.push(tally(900, 100));
        assert_eq!(judged(&tallies), [9]);
        tallies[9] = tally(999, 1);
        assert!(judged(&tallies).is_empty(), "one failure is not enough");
        let strict = Outliers { gap_min: 0, ..Outliers::default() };
        let one_off: Vec<Tally> = (0..10).map(|n| tally(1000, u32::from(n == 3))).collect();
        assert_eq!(find_outliers(&strict, &one_off, 9), [3], "Envoy's rule would say otherwise");
    }

    #[test]
    fn a_difference_that_chance_explains_makes_no_outlier() {
        let mut tallies = vec![tally(50, 50); 20];
        tallies[3] = tally(38, 62);
        assert!(judged(&tallies).is_empty());
    }

    #[test]
    fn too_few_endpoints_or_calls_say_nothing() {
        let four = [tally(100, 0), tally(100, 0), tally(100, 0), tally(0, 100)];
        assert!(judged(&four).is_empty());
        let rare = [tally(40, 0), tally(40, 0), tally(40, 0), tally(40, 0), tally(0, 49)];
        assert!(judged(&rare).is_empty());
        let enough = [tally(50, 0), tally(50, 0), tally(50, 0), tally(50, 0), tally(7, 43)];
        assert_eq!(judged(&enough), [4], "86 % of 50");
    }

    #[test]
    fn the_worst_come_first_when_there_is_room_for_few() {
        let tallies = [tally(5, 95), tally(0, 100), tally(10, 90), tally(100, 0), tally(100, 0), tally(100, 0)];
        assert_eq!(find_outliers(&Outliers::default(), &tallies, 2), [1, 0]);
        assert!(find_outliers(&Outliers::default(), &tallies, 0).is_empty());
    }

    proptest! {
        #[test]
        fn there_is_no_outlier_among_equals(successes in 0u32..500, failures in 0u32..500, len in 0usize..40) {
            prop_assert!(judged(&vec![tally(successes, failures); len]).is_empty());
        }

        #[test]
        fn outliers_are_worse_than_all_others(counts in proptest::collection::vec((100u32..1000, 0u32..300), 5..30)) {
            let rule = Outliers { share_failed: 101, ..Outliers::default() };
            let tallies: Vec<Tally> = counts.iter().map(|(good, bad)| tally(*good, *bad)).collect();
            let found = find_outliers(&rule, &tallies, u32::MAX);
            let worst_kept = (0..tallies.len()).filter(|n| !found.contains(n)).map(|n| rate(tallies[n])).fold(1.0, f64::min);
            prop_assert!(found.iter().all(|place| rate(tallies[*place]) <= worst_kept));
            prop_assert!(found.len() < tallies.len());
        }
    }
}
