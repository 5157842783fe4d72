//! What the result of a check says beyond its status: the phase of the instance, and why it fails.
//!
//! An unknown name is read as the default.

use serde::{Deserialize, Serialize};

/// The facts behind the output of a check.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Condition {
    /// The phase of the instance.
    pub phase: Phase,
    /// Why the check fails.
    pub cause: Cause,
}

/// Where an instance is between its start and its end.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Phase {
    /// It has not been usable yet.
    Starting,
    /// It finishes its requests before it leaves.
    Draining,
    /// It is expected to serve.
    #[default]
    #[serde(other)]
    Running,
}

/// Why a check fails, or what is wrong although it passes.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Cause {
    /// No heartbeat arrived in time.
    Expired,
    /// The presence of the process has closed, and no heartbeat followed.
    ProcessEnded,
    /// No process listens at the probed address.
    NotListening,
    /// The instance listens, but not at the address to which its callers connect.
    ListensElsewhere,
    /// The check passes, but the application also accepts callers beside its sidecar's mutual TLS.
    OpenPort,
    /// The check got no result in time, and has no other fault. The instance may only be busy.
    TimedOut,
    /// The check passes, or only its output tells why it fails.
    #[default]
    #[serde(other)]
    Other,
}

impl Condition {
    /// The condition of a draining instance.
    pub const DRAINING: Condition = Condition {
        phase: Phase::Draining,
        cause: Cause::Other,
    };

    /// The condition of an instance that drains because its application has crashed.
    pub const CRASHED: Condition = Condition {
        phase: Phase::Draining,
        cause: Cause::ProcessEnded,
    };

    /// The condition of a running instance.
    #[must_use]
    pub const fn caused_by(cause: Cause) -> Condition {
        Condition {
            phase: Phase::Running,
            cause,
        }
    }

    /// The parameters by which a heartbeat states the condition. Consul ignores an unknown
    /// parameter, but refuses an unknown field of the body.
    #[must_use]
    pub fn to_query(self) -> String {
        format!("phase={}&cause={}", name(self.phase), name(self.cause))
    }

    /// Reads those parameters; none if the heartbeat has neither.
    #[must_use]
    pub fn from_query(phase: Option<&str>, cause: Option<&str>) -> Option<Condition> {
        (phase.is_some() || cause.is_some()).then(|| Condition {
            phase: phase.map(named).unwrap_or_default(),
            cause: cause.map(named).unwrap_or_default(),
        })
    }
}

fn name(variant: impl Serialize) -> String {
    let name = serde_json::to_value(variant).and_then(String::deserialize);
    name.expect("a variant without fields is written as its name")
}

fn named<T: serde::de::DeserializeOwned>(name: &str) -> T {
    serde_json::from_value(name.into()).expect("an unknown name is read as the default")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_heartbeat_states_its_condition_by_names() {
        let condition = Condition {
            phase: Phase::Starting,
            cause: Cause::NotListening,
        };
        assert_eq!(condition.to_query(), "phase=starting&cause=not-listening");

        let read = Condition::from_query;
        assert_eq!(
            read(Some("starting"), Some("not-listening")),
            Some(condition)
        );
        assert_eq!(
            read(Some("draining"), Some("later")),
            Some(Condition::DRAINING)
        );
        assert_eq!(read(None, None), None);
    }
}
