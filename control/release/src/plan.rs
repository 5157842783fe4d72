//! Checks what a user asks of a release, the body of `PUT /v1/release/:service`, and derives what
//! follows from it.

use std::time::Duration;

pub use callboard_proto::api::release::ReleasePlan;
use callboard_proto::config_entry::Subset;

use crate::error::Error;

/// The maximum number of steps.
const STEPS_MAX: usize = 20;
/// The maximum length of a version, tag or filter, in bytes.
const SELECTOR_MAX: usize = 200;
/// What the default deadline adds to the time of the steps.
const SPARE_TIME: Duration = Duration::from_secs(30 * 60);

/// The last step at which both versions get calls.
pub(crate) fn last_comparison(plan: &ReleasePlan) -> u8 {
    let below_all = plan.steps.iter().copied().filter(|step| *step < 100);
    below_all.max().unwrap_or(50)
}

/// The time after its start at which an undecided release fails.
pub(crate) fn deadline(plan: &ReleasePlan) -> Duration {
    if plan.deadline.0 > 0 {
        return plan.deadline.to_std();
    }
    let comparisons = plan.steps.iter().filter(|step| **step < 100).count() as u32;
    plan.step_time.to_std() * (comparisons + 1) + SPARE_TIME
}

/// Fails with the `rule` unless it `holds`.
fn require(holds: bool, rule: &str) -> Result<(), Error> {
    if holds {
        Ok(())
    } else {
        Err(Error::Invalid(rule.to_owned()))
    }
}

/// Checks each field of a plan, and names the first rule that it breaks.
pub(crate) fn validate(plan: &ReleasePlan, service: &str) -> Result<(), Error> {
    let selectors = [&plan.version, &plan.tag, &plan.filter];
    let given = selectors
        .iter()
        .filter(|text| !text.trim().is_empty())
        .count();
    require(
        given == 1,
        "name the new instances by exactly one of version, tag and filter",
    )?;
    let is_short = selectors.iter().all(|text| text.len() <= SELECTOR_MAX);
    require(
        is_short,
        &format!("a version, tag or filter has at most {SELECTOR_MAX} bytes"),
    )?;

    require(
        (1..=STEPS_MAX).contains(&plan.steps.len()),
        &format!("there must be 1 to {STEPS_MAX} steps"),
    )?;
    let rises = plan.steps.is_sorted_by(|one, next| one < next)
        && plan.steps.iter().all(|step| (1..=100).contains(step));
    require(rises, "the steps must be rising percentages from 1 to 100")?;
    require(
        plan.steps[0] < 100,
        "the first step must be below 100 %, because the old version needs calls to compare",
    )?;

    require(
        plan.step_time.0 >= 0,
        "the time of a step must not be negative",
    )?;
    require(
        plan.warm_up.0 >= 0 && plan.deadline.0 >= 0,
        "the warm-up and the deadline must not be negative",
    )?;

    require(
        (0.01..=100.0).contains(&plan.max_errors),
        "the maximum of errors must be 0.01 to 100 %",
    )?;
    require(
        plan.max_slowdown > 1.0,
        "the maximum slowdown must be above 1",
    )?;

    // The selector is compiled as callers will compile it, because they evaluate it, and know fewer
    // fields than the registry.
    let subset = Subset {
        filter: plan.selector(),
        only_passing: false,
    };
    callboard::internal::route::Subset::new(service, "new", &subset)
        .map(drop)
        .map_err(|error| Error::Invalid(error.to_string()))
}
