//! The release of a service, and the command that changes it. The fields and their order are part of
//! the formats of the log, of checkpoints and of links.

use crate::row::{DetailList, HasRows, ReleaseDetails};

use callboard_proto::ServiceName;
use callboard_proto::api::release::{Cause, ReleasePlan, ReleaseState};
use serde::{Deserialize, Serialize};

/// A change of the releases of one service.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub enum ReleaseCommand {
    /// Writes a new release, or the next step of the last one. Its revision must follow the stored
    /// one.
    Put(Box<Release>),
    /// Removes all releases of a service.
    Forget {
        /// The service.
        service: ServiceName,
        /// Only if this is the revision of the last one.
        revision: u64,
    },
}

/// A release of a new version of a service.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Release {
    /// The service.
    pub service: ServiceName,
    /// Tells the releases of a service apart. A later one has a higher id.
    pub id: u64,
    /// Counts the writes of all releases of the service, so that none is based on an outdated row.
    pub revision: u64,
    /// What was asked for.
    pub plan: ReleasePlan,
    /// How far it has come.
    pub state: ReleaseState,
    /// The share of the new instances.
    pub percent: u8,
    /// Why it has this state and share.
    pub reason: String,
    /// What made it fail.
    pub cause: Option<Cause>,
    /// The calls that led to this state and share.
    pub figures: Option<Figures>,
    /// When it got this state and share, in milliseconds since 1970; 0 if that is not known.
    pub time_ms: u64,
    /// When it was last started or resumed; 0 if it never was, or if that is not known.
    pub started_ms: u64,
    /// Its last decisions before the present one, oldest first.
    pub earlier: Vec<Decision>,
    /// Whether it steers calls. Otherwise the row is only a record.
    pub in_effect: bool,
    /// The filter of the old instances. Those that are neither old nor new were left without calls
    /// by earlier releases.
    pub old: String,
    /// The filter of the default subset that the service had when the release began. Instances
    /// outside of it are not compared.
    pub scope: String,
    /// The protocol that its split assumes while the service declares none.
    pub protocol: String,
    /// The fields that it has gained, which are stored in an appendix.
    #[serde(skip)]
    pub details: ReleaseDetails,
}

/// A state and a share of a release. The fields mean the same as in [`Release`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Decision {
    /// The state.
    pub state: ReleaseState,
    /// The share of the new instances.
    pub percent: u8,
    /// Why.
    pub reason: String,
    /// What made the release fail.
    pub cause: Option<Cause>,
    /// The calls that led to it.
    pub figures: Option<Figures>,
    /// When, in milliseconds since 1970.
    pub time_ms: u64,
}

/// What both versions did in the same time.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Figures {
    /// The old version.
    pub old: Tally,
    /// The new version.
    pub new: Tally,
}

/// What one version did.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Tally {
    /// The attempts.
    pub calls: u64,
    /// Those that failed.
    pub failed: u64,
    /// The typical time to a good response.
    pub latency_us: Option<u32>,
    /// How often an instance crashed or failed a check.
    pub crashes: u32,
}

impl HasRows for Release {
    fn list_details(&self, list: &mut DetailList) {
        self.details.list_details(list);
    }

    fn take_details(&mut self, list: &mut DetailList) {
        self.details.take_details(list);
    }
}

impl Release {
    /// The decision that is in force.
    #[must_use]
    pub fn decision(&self) -> Decision {
        Decision {
            state: self.state,
            percent: self.percent,
            reason: self.reason.clone(),
            cause: self.cause,
            figures: self.figures,
            time_ms: self.time_ms,
        }
    }

    /// The release in another state, with the share that this state implies.
    #[must_use]
    pub fn becoming(&self, state: ReleaseState, reason: impl Into<String>) -> Self {
        let percent = match state {
            ReleaseState::Promoted => 100,
            ReleaseState::Aborted => 0,
            _ => self.percent,
        };
        Self {
            state,
            percent,
            reason: reason.into(),
            cause: None,
            figures: None,
            ..self.clone()
        }
    }
}
