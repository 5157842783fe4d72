//! Bounds the repeated requests in flight while a whole service fails. Pure.
//!
//! A retry helps if the next endpoint does better. If all are overloaded, it adds to the queues that
//! caused the failure, and the overload outlasts its cause. A rate cannot prevent that, because no
//! caller knows the capacity of the service. A bound on the requests in flight does: the slower the
//! service, the fewer retries it gets.

use crate::endpoint::LatestCalls;

/// What any caller may have in flight, however few calls it makes. Envoy has the same.
const IN_FLIGHT_MIN: f64 = 3.0;
/// So many failures among the latest calls are chance.
const FAILED_BY_CHANCE: u32 = 1;

/// Returns how many repeated requests may be in flight; none if there is no bound.
///
/// `others` are the latest calls to the endpoints that could take the retry, so that one broken
/// endpoint never causes a bound. `allowance` returns the budget's share of the calls in flight.
pub(crate) fn repeats_max(others: LatestCalls, allowance: impl FnOnce() -> f64) -> Option<usize> {
    if others.failed <= FAILED_BY_CHANCE {
        return None;
    }

    // The bound falls to zero, or many quiet callers together would still make a storm.
    let chance_of_success = 1.0 - f64::from(others.failed) / f64::from(LatestCalls::LEN);
    Some((allowance().max(IN_FLIGHT_MIN) * chance_of_success).ceil() as usize)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_bound_falls_with_the_chance_of_success() {
        let bounds = |allowance: f64| {
            [1, 2, 5, 9, 10].map(|failed| repeats_max(LatestCalls { failed }, || allowance))
        };
        assert_eq!(bounds(0.2), [None, Some(3), Some(2), Some(1), Some(0)]);
        assert_eq!(bounds(39.0), [None, Some(32), Some(20), Some(4), Some(0)]);
    }
}
