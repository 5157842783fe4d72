//! When a new version has had the time and the calls to fill its caches.

use super::gauge::{Reference, Test};
use super::words::typical_ms;
use crate::evidence::Window;
use crate::plan::last_comparison;

/// The calls with which an instance counts as warm.
const WARM_CALLS: f64 = 500.0;
/// A version is still warming up while the second half of its calls takes at most this part of the
/// time of the first.
const IMPROVEMENT: f64 = 0.85;

/// The position of the first window after a `part` of the warm-up.
///
/// The warm-up ends when the plan's `warm_up` has passed since the first call and the new instances
/// have had `WARM_CALLS` each on average. It also ends, whatever the calls, when `warm_up` has
/// passed in the last step before 100 %.
pub(super) fn first_warm(reference: &Reference<'_>, part: f64) -> Option<usize> {
    let Reference { plan, evidence, .. } = reference;
    let needed_time = plan.warm_up.to_std().mul_f64(part);
    let needed_calls = part * WARM_CALLS * evidence.new_crashes.started().max(1) as f64;

    let mut calls = 0.0;
    let mut first_call = None;
    let mut last_step = None;
    reference.windows.iter().position(|window| {
        if window.new.calls.all > 0.0 {
            first_call.get_or_insert(window.began);
        }
        if window.percent >= last_comparison(plan) {
            last_step.get_or_insert(window.began);
        }

        let is_over = |began: Option<_>| began.is_some_and(|at| window.began - at >= needed_time);
        let is_warm = is_over(last_step) || is_over(first_call) && calls >= needed_calls;
        calls += window.new.calls.times.count;
        is_warm
    })
}

/// Whether the second half of the new version's calls was quicker than the first.
pub(super) fn is_improving(test: Test<'_>) -> bool {
    let windows = &test.reference.windows;
    let mut left = windows.iter().map(|it| it.new.calls.all).sum::<f64>() / 2.0;
    let middle = windows.iter().position(|window| {
        left -= window.new.calls.all;
        left < 0.0
    });

    let slowdown = |half: &[&Window]| {
        let [old_ms, new_ms] = typical_ms(test, half)?;
        Some(new_ms / old_ms)
    };
    let (first, second) = windows.split_at(middle.unwrap_or_default());
    slowdown(first)
        .zip(slowdown(second))
        .is_some_and(|(first, second)| second <= IMPROVEMENT * first)
}
