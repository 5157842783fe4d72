//! What a user asks of a release: the body of `PUT /v1/release/:service`.

use std::time::Duration;

use callboard_proto::config_entry::Subset;
use callboard_proto::duration::GoDuration;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::error::Error;

/// The maximum number of steps.
const STEPS_MAX: usize = 20;
/// The maximum length of a version, tag or filter, in bytes.
const SELECTOR_MAX: usize = 200;

/// Which instances are new, and how they get their calls.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "PascalCase", default)]
pub struct ReleasePlan {
    /// The new instances have this `version` in their metadata.
    pub version: String,
    /// The new instances have this tag.
    pub tag: String,
    /// The new instances match this filter.
    pub filter: String,
    /// The rising percentages of the calls for the new instances. After the last one, or at 100,
    /// they are promoted.
    pub steps: Vec<u8>,
    /// The minimum time of a step.
    pub step_time: GoDuration,
    /// A step needs as many good calls to the new instances as its percentage of this number, and
    /// at least ten.
    pub step_calls: u32,
    /// The percentage of their calls that the new instances may fail, beyond what the old ones
    /// explain.
    pub max_errors: f64,
    /// How many times slower the new instances may be.
    pub max_slowdown: f64,
    /// Whether a version that is worse keeps its share, instead of being aborted.
    pub hold: bool,
}

impl Default for ReleasePlan {
    fn default() -> Self {
        Self {
            version: String::new(),
            tag: String::new(),
            filter: String::new(),
            steps: vec![1, 5, 25, 50, 100],
            step_time: Duration::from_secs(60).into(),
            step_calls: 1000,
            max_errors: 1.0,
            max_slowdown: 2.0,
            hold: false,
        }
    }
}

impl ReleasePlan {
    pub(crate) fn validate(&self, service: &str) -> Result<(), Error> {
        let require = |holds: bool, rule: &str| {
            if holds {
                Ok(())
            } else {
                Err(Error::Invalid(rule.to_owned()))
            }
        };
        let selectors = [&self.version, &self.tag, &self.filter];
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
            (1..=STEPS_MAX).contains(&self.steps.len()),
            &format!("there must be 1 to {STEPS_MAX} steps"),
        )?;
        let rises = self.steps.is_sorted_by(|one, next| one < next)
            && self.steps.iter().all(|step| (1..=100).contains(step));
        require(rises, "the steps must be rising percentages from 1 to 100")?;
        require(
            self.steps[0] < 100,
            "the first step must be below 100 %, because the old version needs calls to compare",
        )?;
        require(
            self.step_time.0 >= 0,
            "the time of a step must not be negative",
        )?;
        require(
            (0.01..=100.0).contains(&self.max_errors),
            "the maximum of errors must be 0.01 to 100 %",
        )?;
        require(
            self.max_slowdown > 1.0,
            "the maximum slowdown must be above 1",
        )?;
        // Callers evaluate the filter, and know fewer fields than the registry.
        let subset = Subset {
            filter: self.selector(),
            only_passing: false,
        };
        callboard::route::Subset::new(service, "new", &subset)
            .map(drop)
            .map_err(|error| Error::Invalid(error.to_string()))
    }

    /// The filter of the new instances.
    pub(crate) fn selector(&self) -> String {
        match (self.version.as_str(), self.tag.as_str()) {
            ("", "") => self.filter.clone(),
            ("", tag) => format!("{} in Service.Tags", Value::from(tag)),
            (version, _) => format!("Service.Meta.version == {}", Value::from(version)),
        }
    }

    /// The new instances in words.
    pub(crate) fn label(&self) -> String {
        match (self.version.as_str(), self.tag.as_str()) {
            ("", "") => self.filter.clone(),
            ("", tag) => format!("tag {tag}"),
            (version, _) => format!("version {version}"),
        }
    }

    pub(crate) fn step_after(&self, percent: u8) -> u8 {
        self.steps
            .iter()
            .copied()
            .find(|step| *step > percent)
            .unwrap_or(100)
    }
}
