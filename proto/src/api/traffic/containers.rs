//! What `callboard-sidecar docker` reports about the containers that the catalog cannot show.

use serde::{Deserialize, Serialize};

use crate::json::null_as_empty;

/// The maximum number of containers in a summary.
pub const CONTAINERS_MAX: usize = 16;
/// The maximum length of a name or a reason, in bytes.
pub const CONTAINER_TEXT_MAX: usize = 256;

/// The containers of a host that ask for a registration, and get none. Its texts are printable
/// ASCII.
#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase", default)]
#[non_exhaustive]
pub struct ContainerHost {
    /// The name of the host.
    pub host: String,
    /// The containers, each once for every reason; at most 16.
    #[serde(deserialize_with = "null_as_empty")]
    pub refused: Vec<RefusedContainer>,
    /// The number of rows that did not fit.
    pub omitted: usize,
}

/// A container of which a port is not registered.
#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase", default)]
#[non_exhaustive]
pub struct RefusedContainer {
    /// Its name.
    pub name: String,
    /// Why.
    pub reason: String,
}

impl ContainerHost {
    /// Takes the names of containers with their reasons, and cuts them to what a node accepts.
    #[must_use]
    pub fn new<'a>(host: &str, refused: impl IntoIterator<Item = (&'a str, &'a str)>) -> Self {
        let mut refused = refused.into_iter();
        let first = refused.by_ref().take(CONTAINERS_MAX);
        let rows = first.map(|(name, reason)| RefusedContainer {
            name: printable(name),
            reason: printable(reason),
        });

        Self {
            host: printable(host),
            refused: rows.collect(),
            omitted: refused.count(),
        }
    }
}

fn printable(text: &str) -> String {
    let mut text = text.replace(|letter| !matches!(letter, ' '..='~'), "?");
    text.truncate(CONTAINER_TEXT_MAX);
    text
}
