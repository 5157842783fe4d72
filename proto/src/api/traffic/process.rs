//! What a sidecar reports about its own life, and that of the application which it has started.

use std::fmt;

use serde::{Deserialize, Serialize};

/// The life of a reporting process.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase", default)]
#[non_exhaustive]
pub struct ProcessLife {
    /// The name of the host; empty if it is unknown.
    pub host: String,
    /// Whether it reports even without calls, so that it can be missed. Edges and workers do so,
    /// because the catalog does not have them.
    pub watched: bool,
    /// Present in its last summary.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub exit: Option<ProcessExit>,
    /// The `callboard-owner` in the metadata of the instance that it has registered, if any.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub owner: Option<String>,
}

/// How a process has ended.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase", default)]
#[non_exhaustive]
pub struct ProcessExit {
    /// The exit code; 0 if it was asked to stop.
    pub code: i32,
    /// The signal that has killed it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub signal: Option<i32>,
}

impl ProcessExit {
    /// Whether it has failed. SIGINT and SIGTERM ask for a stop, also as the codes of a shell.
    #[must_use]
    pub fn is_crash(self) -> bool {
        match self.signal {
            Some(signal) => !matches!(signal, 2 | 15),
            None => !matches!(self.code, 0 | 130 | 143),
        }
    }
}

impl fmt::Display for ProcessExit {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.signal {
            Some(signal) => write!(f, "was killed by signal {signal}"),
            None => write!(f, "exited with {}", self.code),
        }
    }
}
