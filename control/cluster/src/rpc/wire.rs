//! The messages between control nodes, except those of Raft, and their encoding.
//!
//! Pure, so that a fuzz target can include them. postcard is not self-describing, so every body
//! starts with a version byte. The order of fields and variants is part of the format; a new field
//! goes into an [`appendix`].

use std::sync::Arc;

use callboard_proto::text::Text;
use callboard_proto::{CheckId, NodeName};
use callboard_registry::{Author, Refusal, TxnOp, TxnOutcome, appendix};
use http::{HeaderName, HeaderValue};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use crate::rpc::leader_memory::{HeartbeatOutcome, PresenceId, SessionHolder};
use crate::rpc::server_info::Health;

/// The first byte of every body: the format version.
const FORMAT: u8 = 1;

/// The header by which a client agent gives its node name. Servers do not send it.
pub(crate) const AGENT: HeaderName = HeaderName::from_static("x-callboard-agent");
/// The header with the token that a request of a client agent acts with.
pub(crate) const TOKEN: HeaderName = HeaderName::from_static("x-callboard-token");
/// The header of a Raft message whose sender leads without contact to a quorum.
pub(crate) const NO_QUORUM: HeaderName = HeaderName::from_static("x-callboard-no-quorum");
/// The header of a request whose sender cannot reach the leader. The receiver passes it on.
pub(crate) const FOR_LEADER: HeaderName = HeaderName::from_static("x-callboard-for-leader");
/// The response header with the log index up to which the agent must apply entries to show the
/// effect of a request.
pub(crate) const LOG_INDEX: HeaderName = HeaderName::from_static("x-callboard-log-index");

/// The header of Raft messages that describes the sender, the receiver and the cluster.
pub(crate) const PARTIES: HeaderName = HeaderName::from_static("x-callboard-parties");

/// The sender, the receiver and the cluster of a Raft message. An address may belong to another
/// server by now.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Parties {
    /// The sender's identity in the Raft log.
    pub(crate) from: u64,
    /// The receiver's identity in the Raft log.
    pub(crate) to: u64,
    /// The id of the cluster; empty if the sender does not know it.
    pub(crate) cluster: String,
    /// The last log entry of the sender.
    pub(crate) last: u64,
    /// The last log entry that the receiver has acknowledged, as far as the sender knows.
    pub(crate) receiver_kept: u64,
}

impl Parties {
    /// The value of the header.
    pub(crate) fn header(&self) -> Option<HeaderValue> {
        let Parties {
            from,
            to,
            cluster,
            last,
            receiver_kept,
        } = self;
        HeaderValue::try_from(format!(
            "{from:016x}/{to:016x}/{cluster}/{last}/{receiver_kept}"
        ))
        .ok()
    }

    /// Reads the value of the header.
    pub(crate) fn read(header: &HeaderValue) -> Option<Parties> {
        let mut parts = header.to_str().ok()?.split('/');
        let mut id = || u64::from_str_radix(parts.next()?, 16).ok();
        let from = id()?;
        let to = id()?;
        let cluster = parts.next()?.to_owned();
        let mut index = || parts.next()?.parse().ok();
        Some(Parties {
            from,
            to,
            cluster,
            last: index()?,
            receiver_kept: index()?,
        })
    }
}

/// Why another node did not execute a request.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, thiserror::Error)]
pub(crate) enum RequestError {
    /// The node cannot execute it now, usually because it is not the leader. Nothing happened; a
    /// retry may succeed.
    #[error("{0}")]
    Retry(String),
    /// The request does not fit the state of the registry. Nothing happened.
    #[error(transparent)]
    Refused(Refusal),
    /// The request failed. Nothing happened, and a retry would fail too.
    #[error("{0}")]
    Failed(String),
    /// The request may have taken effect.
    #[error("{0}")]
    OutcomeUnknown(String),
    /// The token lacks a permission. Nothing happened. Only [`encode_result`] can send it, so it
    /// must stay the last.
    #[error("{0}")]
    #[serde(skip)]
    Denied(String),
}

/// Why a leader has refused a request.
#[derive(Clone, Copy, Default, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
enum FailureKind {
    /// The token lacks a permission.
    Denied,
    /// The registry has reached its quota.
    Quota,
    /// Only the text tells.
    #[default]
    #[serde(other)]
    Other,
}

/// The appendix of [`RequestError::Failed`].
#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
struct FailureDetails {
    kind: FailureKind,
}

/// The result of writing a log entry.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct CommittedWrite {
    /// The state machine's response.
    pub(crate) answer: Vec<u8>,
    /// The index of the entry in the log.
    pub(crate) log_index: u64,
}

/// How the leader confirms its leadership for a read.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub(crate) enum ReadGuarantee {
    /// By its lease: as long as the clocks of the nodes run at about the same speed, it is the
    /// leader.
    Lease,
    /// By a round trip to a quorum.
    Quorum,
}

/// A request that only the leader can execute.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(crate) enum LeaderRequest {
    /// Acquires a lock, unless its delay lasts.
    Acquire {
        key: Text,
        value: Arc<[u8]>,
        flags: u64,
        session: Text,
        author: Option<Arc<Author>>,
    },
    /// Executes a transaction, unless the delay of one of its locks lasts.
    Transact {
        ops: Vec<TxnOp>,
        author: Option<Arc<Author>>,
    },
    /// Restarts the TTL of a session.
    RenewSession { id: Text },
    /// Restarts the TTL of a check.
    Heartbeat { node: NodeName, id: CheckId },
    /// Starts the TTLs of registered checks.
    ChecksRegistered { node: NodeName, ids: Vec<CheckId> },
    /// Transfers leadership to another voter.
    TransferLeadership { to: Option<u64> },
    /// Removes a member from the Raft cluster, and its node, given by name and id, from the
    /// catalog.
    RemoveMember {
        raft_id: u64,
        node: Option<(NodeName, String)>,
    },
    /// Returns the health of each server.
    Health,
    /// Restarts the TTL of a check that depends on a presence.
    PresentHeartbeat {
        node: NodeName,
        id: CheckId,
        presence: PresenceId,
    },
    /// Reports that the connection of a presence has ended.
    PresenceLost { presence: PresenceId },
    /// Restarts the TTL of a session that depends on a presence.
    PresentRenewal { id: Text, holder: SessionHolder },
}

impl LeaderRequest {
    /// The path of the request. A new kind of request gets a path of its own, because a leader
    /// refuses an unknown path at once.
    pub(crate) fn path(&self) -> &'static str {
        match self {
            LeaderRequest::PresentHeartbeat { .. } | LeaderRequest::PresenceLost { .. } => {
                "/internal/presence"
            }
            LeaderRequest::PresentRenewal { .. } => "/internal/session-presence",
            _ => "/internal/errand",
        }
    }

    /// Whether executing the request twice has the effect of executing it once.
    pub(crate) fn is_repeatable(&self) -> bool {
        match self {
            LeaderRequest::RenewSession { .. }
            | LeaderRequest::PresentRenewal { .. }
            | LeaderRequest::Heartbeat { .. }
            | LeaderRequest::PresentHeartbeat { .. }
            | LeaderRequest::PresenceLost { .. }
            | LeaderRequest::ChecksRegistered { .. }
            | LeaderRequest::RemoveMember { .. }
            | LeaderRequest::Health => true,
            // Another client may have changed the key, or chosen another leader, in between.
            LeaderRequest::Acquire { .. }
            | LeaderRequest::Transact { .. }
            | LeaderRequest::TransferLeadership { .. } => false,
        }
    }
}

/// The response to a [`LeaderRequest`].
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(crate) struct LeaderResponse {
    /// The result.
    pub(crate) result: LeaderResult,
    /// The log index up to which a node must apply entries to show the effect.
    pub(crate) log_index: u64,
}

/// The result of a [`LeaderRequest`].
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(crate) enum LeaderResult {
    /// Done, without a value.
    Done,
    /// Whether the lock was acquired, the session exists, or leadership was transferred.
    Confirmed(bool),
    /// The result of a heartbeat.
    Heartbeat(HeartbeatOutcome),
    /// The result of a transaction.
    Txn(TxnOutcome),
    /// The health of each server.
    Health(Health),
}

/// A server that starts a cluster together with others.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct InitialVoter {
    pub(crate) id: u64,
    pub(crate) address: String,
}

/// Encodes a message.
pub(crate) fn encode(message: &impl Serialize) -> Vec<u8> {
    postcard::to_extend(message, vec![FORMAT]).expect("messages are plain data and always encode")
}

/// Decodes a message.
pub(crate) fn decode<T: DeserializeOwned>(body: &[u8]) -> Result<T, String> {
    decode_with_rest(body).map(|(message, _rest)| message)
}

/// Encodes the result of a write. A denial and a reached quota go as a failure, with their kind in
/// its appendix.
pub(crate) fn encode_result<T: Serialize>(result: Result<T, RequestError>) -> Vec<u8> {
    let (kind, reason) = match result {
        Err(RequestError::Denied(reason)) => (FailureKind::Denied, reason),
        Err(RequestError::Refused(Refusal::Quota(reason))) => (FailureKind::Quota, reason),
        Err(RequestError::Failed(reason)) => (FailureKind::Other, reason),
        other => return encode(&other),
    };
    let mut body = encode(&Err::<T, _>(RequestError::Failed(reason)));
    appendix::append(&mut body, &FailureDetails { kind });
    body
}

/// Decodes the result of a write.
pub(crate) fn decode_result<T: DeserializeOwned>(
    body: &[u8],
) -> Result<Result<T, RequestError>, String> {
    let (result, rest) = decode_with_rest(body)?;
    let Err(RequestError::Failed(reason)) = result else {
        return Ok(result);
    };

    let (details, _rest) = appendix::take::<FailureDetails>(rest);
    Ok(Err(match details.unwrap_or_default().kind {
        FailureKind::Denied => RequestError::Denied(reason),
        FailureKind::Quota => RequestError::Refused(Refusal::Quota(reason)),
        FailureKind::Other => RequestError::Failed(reason),
    }))
}

fn decode_with_rest<T: DeserializeOwned>(body: &[u8]) -> Result<(T, &[u8]), String> {
    match body.split_first() {
        Some((&FORMAT, rest)) => postcard::take_from_bytes(rest).map_err(|error| error.to_string()),
        Some((format, _)) => Err(format!(
            "unknown message version {format}, expected {FORMAT}"
        )),
        None => Err("empty message".to_owned()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_kind_of_a_refusal_does_not_depend_on_its_words() {
        for error in [
            RequestError::Denied("no".to_owned()),
            RequestError::Refused(Refusal::Quota("full".to_owned())),
            RequestError::Failed("writing the log: Permission denied (os error 13)".to_owned()),
        ] {
            let body = encode_result::<()>(Err(error.clone()));
            assert_eq!(decode_result::<()>(&body).unwrap(), Err(error));
        }
    }

    #[test]
    fn parties_round_trip() {
        let parties = Parties {
            from: 1,
            to: u64::MAX,
            cluster: "c".to_owned(),
            last: 7,
            receiver_kept: u64::MAX,
        };
        assert_eq!(Parties::read(&parties.header().unwrap()), Some(parties));
        for wrong in ["", "1/2", "x/2/c"] {
            assert_eq!(
                Parties::read(&HeaderValue::from_static(wrong)),
                None,
                "{wrong}"
            );
        }
    }

    #[test]
    fn messages_round_trip_and_malformed_ones_are_refused() {
        let request = LeaderRequest::Heartbeat {
            node: NodeName::parse("n").unwrap(),
            id: CheckId::parse("c").unwrap(),
        };
        assert_eq!(decode::<LeaderRequest>(&encode(&request)).unwrap(), request);
        assert!(decode::<LeaderRequest>(&[]).is_err());
        assert!(
            decode::<LeaderRequest>(&[FORMAT + 1, 0])
                .unwrap_err()
                .contains("version")
        );
        assert!(decode::<LeaderRequest>(&[FORMAT, 99]).is_err());
    }
}
