//! The headers of responses to reads.

use std::time::Duration;

use super::query::Consistency;
use crate::index::Index;

/// The index of the response.
pub const INDEX: &str = "x-consul-index";
/// Whether the responding server knows a leader.
pub const KNOWN_LEADER: &str = "x-consul-knownleader";
/// In every response of a server that has had no leader for longer than an election takes. Consul
/// does not have it.
pub const NO_LEADER: &str = "x-callboard-no-leader";
/// How long ago the responding server heard from the leader, in milliseconds.
pub const LAST_CONTACT: &str = "x-consul-lastcontact";
/// The effective consistency of the response.
pub const EFFECTIVE_CONSISTENCY: &str = "x-consul-effective-consistency";
/// The mechanism used for the read.
pub const QUERY_BACKEND: &str = "x-consul-query-backend";
/// The default policy of access control.
pub const DEFAULT_ACL_POLICY: &str = "x-consul-default-acl-policy";
/// The action for calls that no intention matches, which may differ from the default of access
/// control.
pub const DEFAULT_INTENTION_POLICY: &str = "x-callboard-default-intention-policy";
/// Equal in two responses if only ordinary writes lie between them: no restore, restart or change
/// of permissions.
pub const LINEAGE: &str = "x-callboard-lineage";
/// Whether rows were removed for lack of permission.
pub const FILTERED_BY_ACLS: &str = "x-consul-results-filtered-by-acls";
/// A permission for lack of which rows were removed, such as `node:read`. Consul does not have it.
pub const MISSING_PERMISSION: &str = "x-callboard-missing-permission";
/// Stands for [`MISSING_PERMISSION`] if a server hides instances without naming one.
pub const READ_INSTANCES: &str = "service:read or node:read";
/// The hash of an agent's service, for waiting on a change.
pub const CONTENT_HASH: &str = "x-consul-contenthash";
/// Why a response has an unhealthy status.
pub const REASON: &str = "x-consul-reason";
/// Whether a cached read was served from the cache.
pub const CACHE: &str = "x-cache";
/// The header that carries an ACL token.
pub const TOKEN: &str = "x-consul-token";

/// The values of these headers.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ReadMeta {
    /// The index of the response.
    pub index: Index,
    /// Whether the responding server knows a leader.
    pub known_leader: bool,
    /// How long ago it heard from the leader.
    pub last_contact: Duration,
    /// The effective consistency; `None` from servers that do not report it.
    pub consistency: Option<Consistency>,
}

/// Why the headers of a read cannot be used.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum MetaError {
    /// There is no index, so no blocking query can follow this response.
    #[error("the response carries no {INDEX} header")]
    NoIndex,
    /// The index is 0 or not a number.
    #[error("the response's {INDEX} header {0:?} is not a positive number")]
    BadIndex(String),
}

impl ReadMeta {
    /// Parses the headers; `header` looks one up by its lower-case name.
    ///
    /// # Errors
    /// When the index is missing, zero or not a number; the other headers have defaults.
    pub fn from_headers<'a>(
        header: impl Fn(&str) -> Option<&'a str>,
    ) -> Result<ReadMeta, MetaError> {
        let text = header(INDEX).ok_or(MetaError::NoIndex)?;
        let index = match text.parse() {
            Ok(index) if index > Index::ZERO => index,
            _ => return Err(MetaError::BadIndex(text.chars().take(32).collect())),
        };

        // Consul's streaming backend does not report on the leader, and leaves that header at
        // `false`.
        let is_streamed = header(QUERY_BACKEND) == Some("streaming");
        let known_leader = is_streamed || header(KNOWN_LEADER).is_none_or(|text| text == "true");
        let last_contact_ms = header(LAST_CONTACT).and_then(|text| text.parse().ok());

        Ok(ReadMeta {
            index,
            known_leader,
            last_contact: Duration::from_millis(last_contact_ms.unwrap_or(0)),
            consistency: header(EFFECTIVE_CONSISTENCY).and_then(Consistency::from_word),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_streaming_backend_does_not_count_as_cut_off() {
        for (backend, known_leader) in [("streaming", true), ("blocking-query", false)] {
            let headers = std::collections::HashMap::from([
                (INDEX, "7"),
                (KNOWN_LEADER, "false"),
                (QUERY_BACKEND, backend),
            ]);
            assert_eq!(
                ReadMeta::from_headers(|name| headers.get(name).copied())
                    .unwrap()
                    .known_leader,
                known_leader
            );
        }
    }

    #[test]
    fn an_answer_without_a_usable_index_is_an_error() {
        assert_eq!(ReadMeta::from_headers(|_| None), Err(MetaError::NoIndex));
        for bad in ["0", "-1", "x"] {
            assert!(ReadMeta::from_headers(|name| (name == INDEX).then_some(bad)).is_err());
        }
        let meta = ReadMeta::from_headers(|name| (name == INDEX).then_some("42")).unwrap();
        assert_eq!(meta.index, Index(42));
        assert!(meta.known_leader);
    }
}
