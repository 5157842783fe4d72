//! The messages between a secondary and the primary, in postcard. Later releases may append fields.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use callboard_proto::text::Text;
use callboard_registry::{Fact, FactKey, Hidden, PrimaryRow};
use serde::{Deserialize, Serialize};

use super::difference::{Difference, Hashes};

/// The route on a link.
pub(super) const PATH: &str = "/link/replication";
/// How long the primary waits for a change.
pub(super) const WAIT: Duration = Duration::from_secs(20);

/// Why a secondary asks.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum Purpose {
    /// For the next change.
    Wait,
    /// For the present entries.
    Compare,
    /// To become the primary, with the last entries of the present one.
    TakeOver,
}

/// The request of a secondary.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct SyncRequest {
    pub(super) purpose: Purpose,
    pub(super) token: Hidden,
    /// The row of the primary as the secondary has it; none before its first replication.
    pub(super) known: Option<PrimaryRow>,
    /// Those of the secondary's global entries.
    pub(super) hashes: Hashes,
}

/// The row that the secondary has once it has applied the difference, or why it gets none.
pub(super) type SyncResponse = Result<(PrimaryRow, Difference), String>;

/// Follows a [`SyncRequest`] of a datacenter that records facts.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct FactsRequest {
    pub(super) hashes: Hashes,
    /// Facts that the primary's last response lacked.
    pub(super) offered: Vec<(FactKey, Fact)>,
}

/// Follows the [`SyncResponse`] to it, if the primary records facts too.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct FactsResponse {
    /// The buckets that differ, and the primary's facts in them.
    pub(super) buckets: BTreeSet<u8>,
    pub(super) facts: BTreeMap<FactKey, Fact>,
    /// The id of its last restore.
    pub(super) restored: Text,
}

/// Encodes the request of a secondary. Its last field asks for releases as rows.
pub(super) fn encode_request(ask: &SyncRequest, facts: FactsRequest) -> postcard::Result<Vec<u8>> {
    postcard::to_allocvec(&(ask, Some(facts), true))
}

/// Decodes that request.
pub(super) fn decode_request(
    bytes: &[u8],
) -> postcard::Result<(SyncRequest, Option<FactsRequest>)> {
    postcard::from_bytes(bytes)
}
