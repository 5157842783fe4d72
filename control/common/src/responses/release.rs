//! A release as the API, the command line and the console show it.

use callboard_proto::api::release::{Cause, ReleasePlan, ReleaseState};
use callboard_proto::text::Text;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// A release of a service.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "PascalCase")]
pub struct ReleaseReport {
    /// The service.
    pub service: String,
    /// What was asked for.
    pub plan: ReleasePlan,
    /// The routes that are meant to change.
    #[serde(default)]
    pub changed_routes: Vec<String>,
    /// The decision that is in effect.
    pub current: ReleaseDecision,
    /// Those before it, oldest first; also of earlier releases.
    pub earlier: Vec<ReleaseDecision>,
    /// Whether the release still steers calls.
    pub in_rules: bool,
    /// What it waits for.
    pub waiting: Option<String>,
    /// Its times; null unless it is running.
    #[serde(default)]
    pub clock: Option<ReleaseClock>,
    /// The old version.
    pub old: VersionFigures,
    /// The new version.
    pub new: VersionFigures,
    /// What it cannot see or steer.
    pub notes: Vec<String>,
}

impl ReleaseReport {
    /// Conceals the routes in its texts. They are learned from calls, and so may have secrets.
    pub fn conceal_routes(&mut self) {
        let decisions = self.earlier.iter_mut().chain([&mut self.current]);
        let reasons = decisions.map(|decision| &mut decision.reason);
        for text in reasons.chain(&mut self.waiting).chain(&mut self.notes) {
            *text = callboard_proto::conceal::routes(text);
        }
        self.changed_routes.clear();
    }
}

/// A change of a release.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "PascalCase")]
pub struct ReleaseDecision {
    /// The id of the release, which tells the releases of a service apart.
    pub release: u64,
    /// The new instances in words, such as `version 2`.
    pub label: String,
    /// The state afterwards.
    pub state: ReleaseState,
    /// The share of the new instances afterwards.
    pub percent: u8,
    /// Why, with the numbers.
    pub reason: String,
    /// What made the release fail; null in other decisions.
    #[serde(default)]
    pub cause: Option<Cause>,
    /// The time in RFC 3339; null if it is not known.
    pub time: Option<Text>,
}

/// The times of a running release.
#[derive(Debug, Clone, Copy, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "PascalCase")]
pub struct ReleaseClock {
    /// The seconds since it was started or resumed.
    pub elapsed_seconds: u64,
    /// The seconds until its promotion, if the calls go on as they are; null while no call of this
    /// step is reported, or something speaks against the new version.
    pub estimate_seconds: Option<u64>,
    /// The seconds until its deadline.
    pub deadline_seconds: u64,
}

/// The instances of a version, and their calls in the present step or else in the last one. At
/// 100 %, the calls of the old version are those of all steps.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "PascalCase")]
pub struct VersionFigures {
    /// The registered instances.
    pub instances: usize,
    /// Those that are not critical, apart from being held back.
    pub usable: usize,
    /// The attempts that callers and instances have reported.
    pub calls: u64,
    /// Those that failed or got no response.
    pub failed: u64,
    /// The geometric mean of the time to a good response.
    pub latency_ms: Option<f64>,
    /// How often an instance has crashed or failed a check during the release.
    #[serde(default)]
    pub crashes: u32,
}
