//! The messages by which a client agent keeps its excerpt of the registry current.

use std::time::Duration;

use callboard_proto::acl::rows::SecretHash;
use callboard_registry::{ExcerptChanges, ExcerptVersion, HasRows as _};
use serde::{Deserialize, Serialize};

use crate::rpc::InitialVoter;

/// Asks for the excerpt of the agent that sends it. The server responds when something differs from
/// `seen`, or after `wait`.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub(crate) struct ExcerptRequest {
    /// The tokens that the agent and its clients use.
    pub(crate) tokens: Vec<SecretHash>,
    pub(crate) seen: KnownState,
    pub(crate) wait: Duration,
    /// The rows that the response may leave out.
    pub(crate) version: Option<ExcerptVersion>,
}

/// The state that a client agent already has.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct KnownState {
    /// The log index of its state. A server that is behind catches up before it responds.
    pub(crate) log_index: u64,
    /// The digest of its excerpt; 0 if it has none.
    pub(crate) digest: u64,
    pub(crate) term: u64,
    /// The leader's identity in the Raft log; 0 if it knows none.
    pub(crate) leader: u64,
}

/// The response of a server.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct ExcerptResponse {
    pub(crate) seen: KnownState,
    pub(crate) voters: Vec<InitialVoter>,
    /// The time since the server's last contact with the leader.
    pub(crate) silence: Duration,
    /// The encoded rows; `None` if the agent has them.
    pub(crate) rows: Option<Vec<u8>>,
    /// In place of `rows`, if the request named a version.
    pub(crate) changes: Option<ExcerptChanges>,
}

impl ExcerptResponse {
    pub(crate) fn encode(&self) -> Vec<u8> {
        let mut bytes = postcard::to_allocvec(self).expect("rows are plain data and always encode");
        self.changes.append_details(&mut bytes);
        bytes
    }

    pub(crate) fn decode(bytes: &[u8]) -> postcard::Result<ExcerptResponse> {
        let (mut response, rest) = postcard::take_from_bytes::<ExcerptResponse>(bytes)?;
        response.changes.read_details(rest);
        Ok(response)
    }
}
