//! Where the rules of services are not enforced.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// What the instances of a service cannot enforce.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "PascalCase")]
pub struct Enforcement {
    /// The service.
    pub service: String,
    /// The callers for which an intention denies some or all calls; `*` is every caller.
    pub restricted_callers: Vec<String>,
    /// The instances outside the mesh, which cannot tell who calls.
    pub outside_mesh: usize,
    /// Whether its instances in the mesh also serve callers without a certificate.
    pub permissive: bool,
    /// The instances that do not apply its rate limits; 0 if it has none.
    pub unlimited: usize,
    /// One sentence for each rule that calls get past, with its remedy.
    pub gaps: Vec<Gap>,
}

/// A rule that calls get past.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "PascalCase")]
pub struct Gap {
    /// Which calls get through, and why.
    pub text: String,
    /// What enforces the rule.
    pub remedy: String,
}

impl Enforcement {
    /// Why a caller can get past the intentions; none if it cannot.
    #[must_use]
    pub fn opening(&self) -> Option<String> {
        let service = &self.service;
        match self.outside_mesh {
            0 if self.permissive => Some(format!("{service} is in permissive mode")),
            0 => None,
            1 => Some(format!("1 instance of {service} is outside the mesh")),
            count => Some(format!(
                "{count} instances of {service} are outside the mesh"
            )),
        }
    }
}
