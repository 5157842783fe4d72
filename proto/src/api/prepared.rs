//! `/v1/query…`: prepared queries (see [`crate::prepared`]) and their results.

use serde::{Deserialize, Serialize};

use super::health::ServiceEntry;
use crate::index::Index;
use crate::json::null_as_empty;
use crate::prepared::{CapturedToken, QueryDefinition, QueryDns};
use crate::text::Text;

/// Replaces a token that the caller may not see.
pub const HIDDEN: &str = "<hidden>";

/// The response after the creation of a query.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct QueryCreated {
    /// Its id.
    #[serde(rename = "ID")]
    pub id: String,
}

/// A query in a response.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase")]
pub struct QueryShown {
    /// The query.
    #[serde(flatten)]
    pub definition: QueryDefinition,
    /// The index of its creation.
    pub create_index: Index,
    /// The index of its last change.
    pub modify_index: Index,
}

impl QueryShown {
    /// Converts a query to its response format, with its token only if `shows_token`.
    #[must_use]
    pub fn of(
        definition: &QueryDefinition,
        created: Index,
        modified: Index,
        shows_token: bool,
    ) -> QueryShown {
        let mut definition = definition.clone();
        if !shows_token && !definition.token.0.is_empty() {
            definition.token = CapturedToken(HIDDEN.to_owned());
        }
        QueryShown {
            definition,
            create_index: created,
            modify_index: modified,
        }
    }
}

/// The common fields of responses about an executed query.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase")]
pub struct ReadMeta {
    /// Always 1: blocking is not supported.
    pub index: u64,
    /// The time since the last contact with the leader, in milliseconds.
    pub last_contact: u64,
    /// Whether there is a leader.
    pub known_leader: bool,
    /// The consistency of the response.
    pub consistency_level: Text,
    /// Always false.
    pub not_modified: bool,
    /// Always 0.
    pub backend: u64,
}

/// The response of `GET /v1/query/:query/execute`.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase")]
pub struct QueryResult {
    /// The requested service.
    pub service: String,
    /// The matching instances.
    #[serde(deserialize_with = "null_as_empty")]
    pub nodes: Vec<ServiceEntry>,
    #[serde(rename = "DNS")]
    /// The DNS settings of the query.
    pub dns: QueryDns,
    /// Their datacenter.
    pub datacenter: Text,
    /// The number of other datacenters that were queried.
    pub failovers: u64,
    /// Metadata of the read.
    #[serde(flatten)]
    pub meta: ReadMeta,
}

/// The response of `GET /v1/query/:query/explain`.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase")]
pub struct QueryExplained {
    /// The query as it would be executed.
    pub query: QueryShown,
    /// Metadata of the read.
    #[serde(flatten)]
    pub meta: ReadMeta,
}
