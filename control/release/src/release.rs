//! The replicated state of a release.
//!
//! It is stored in the `Meta` of the service's resolver, with one key for each field. So it has the
//! replication, history and permissions of the rules that it steers.

use std::collections::BTreeMap;
use std::fmt;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

use crate::plan::ReleasePlan;

/// The beginning of its keys.
pub(crate) const PREFIX: &str = "callboard-release-";

/// How far a release has come.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum ReleaseState {
    /// The new instances get no calls until it starts.
    #[default]
    Prepared,
    /// It advances step by step.
    Running,
    /// It stays at its step, and is still guarded.
    Paused,
    /// The new version is worse, but keeps its share until an operator decides.
    Held,
    /// The new version gets all calls.
    Promoted,
    /// The new version gets no calls.
    Aborted,
    /// Another writer has changed its rules, which it leaves as they are.
    Stopped,
}

impl ReleaseState {
    /// Whether the leader compares the versions.
    #[must_use]
    pub fn is_guarded(self) -> bool {
        matches!(self, Self::Running | Self::Paused)
    }
}

impl fmt::Display for ReleaseState {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.serialize(f)
    }
}

/// A field that is added later needs a default.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) struct Release {
    /// The index of the registry when it began.
    pub(crate) id: u64,
    pub(crate) plan: ReleasePlan,
    pub(crate) state: ReleaseState,
    /// The share of the new instances.
    pub(crate) percent: u8,
    /// Why it has this state and share.
    pub(crate) reason: String,
    /// The filter of the old instances.
    pub(crate) old: String,
    /// The resolver's own default subset, within which both versions lie.
    pub(crate) scope: String,
    /// The protocol that it has declared for the service; empty if the service had one.
    pub(crate) protocol: String,
    /// A hash of the resolver without the release, which reveals other writers.
    pub(crate) digest: u64,
}

impl Release {
    /// Returns none unless the keys are complete.
    pub(crate) fn read(meta: &BTreeMap<String, String>) -> Option<Self> {
        let field = |(key, text): (&String, &String)| {
            Some((
                key.strip_prefix(PREFIX)?.to_owned(),
                serde_json::from_str(text).ok()?,
            ))
        };
        serde_json::from_value(Value::Object(
            meta.iter().filter_map(field).collect::<Map<_, _>>(),
        ))
        .ok()
    }

    pub(crate) fn write(&self, meta: &mut BTreeMap<String, String>) {
        let Ok(Value::Object(fields)) = serde_json::to_value(self) else {
            unreachable!("a struct is an object")
        };
        meta.extend(
            fields
                .iter()
                .map(|(name, value)| (format!("{PREFIX}{name}"), value.to_string())),
        );
    }

    pub(crate) fn becoming(&self, state: ReleaseState, reason: impl Into<String>) -> Self {
        let percent = match state {
            ReleaseState::Promoted => 100,
            ReleaseState::Aborted => 0,
            _ => self.percent,
        };
        Self {
            state,
            percent,
            reason: reason.into(),
            ..self.clone()
        }
    }
}
