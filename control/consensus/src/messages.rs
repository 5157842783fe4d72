//! The messages between servers that are not encoded as the engine's own types.
//!
//! Servers of two releases form one cluster during an upgrade, so the order of fields and variants
//! is part of the format. The tests hold the bytes of the engine's messages too.

use openraft::raft::{AppendEntriesRequest, AppendError, AppendResult};
use serde::{Deserialize, Serialize};

use crate::error::Error;
use crate::types::{LogId, Types, Vote};

/// A follower's response to entries or to a heartbeat.
#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum AppendResponse {
    Success,
    /// The follower has stored the entries only up to this one.
    PartialSuccess(Option<LogId>),
    /// The follower lacks the entry that precedes those of the request.
    Conflict,
    HigherVote(Vote),
}

impl AppendResponse {
    /// The response for the engine's result of a request that ends with the entry `last`.
    pub(crate) fn new(result: &AppendResult<Types>, last: Option<LogId>) -> Self {
        match *result {
            Ok(stored) if stored == last => Self::Success,
            Ok(stored) => Self::PartialSuccess(stored),
            Err(AppendError::Conflict { .. }) => Self::Conflict,
            Err(AppendError::HigherVote(vote)) => Self::HigherVote(vote),
        }
    }

    /// The result of `request` for the leader's engine.
    pub(crate) fn for_engine(
        self,
        request: &AppendEntriesRequest<Types>,
    ) -> Result<AppendResult<Types>, Error> {
        let result = match self {
            Self::Success => Ok(request.last_log_id()),
            Self::PartialSuccess(stored) => Ok(stored),
            Self::Conflict => {
                let log_id = request.prev_log_id.ok_or_else(|| Error::Malformed {
                    reason: "a conflict before the first entry".to_owned(),
                })?;
                Err(AppendError::Conflict { log_id, hint: None })
            }
            Self::HigherVote(vote) => Err(AppendError::HigherVote(vote)),
        };
        Ok(result)
    }
}

/// A candidate's request for a vote or a pre-vote.
#[derive(Serialize, Deserialize)]
pub(crate) struct VoteRequest {
    vote: Vote,
    last_log_id: Option<LogId>,
    /// Whether the leader of the previous term has asked the candidate to take over.
    pub(crate) leadership_transfer: bool,
}

impl VoteRequest {
    pub(crate) fn new(request: &openraft::raft::VoteRequest<Types>) -> Self {
        Self {
            vote: request.vote,
            last_log_id: request.last_log_id,
            leadership_transfer: request.leadership_transfer_from.is_some(),
        }
    }

    /// The request for the engine of a node whose own vote is `own`.
    pub(crate) fn for_engine(self, own: Option<Vote>) -> openraft::raft::VoteRequest<Types> {
        // A transfer ends the lease of the leader that asked for it, and not that of a later one.
        let previous_term = self.vote.leader_id.term.checked_sub(1);
        let previous_leader = own.filter(|own| Some(own.leader_id.term) == previous_term);

        openraft::raft::VoteRequest {
            vote: self.vote,
            last_log_id: self.last_log_id,
            leadership_transfer_from: previous_leader.filter(|_| self.leadership_transfer),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use openraft::raft::{
        SnapshotResponse, TransferLeaderRequest, TransferLeaderResponse, VoteResponse,
    };
    use openraft::{BasicNode, EntryPayload, Membership};

    use super::*;
    use crate::codec::encode;
    use crate::types::{Data, Entry};

    fn leader() -> Vote {
        Vote::new_committed(7, 2)
    }

    fn entry_id(index: u64) -> LogId {
        openraft::testing::log_id::<Types>(7, 2, index)
    }

    /// Appends the entries 41 to 43, one of each kind.
    fn append() -> AppendEntriesRequest<Types> {
        let nodes = BTreeMap::from([(2, BasicNode::new("a"))]);
        let payloads = [
            EntryPayload::Blank,
            EntryPayload::Normal(Data("x".into())),
            EntryPayload::Membership(Membership::new(vec![[2].into()], nodes).unwrap()),
        ];
        let entries = (41..).map(entry_id).zip(payloads);

        AppendEntriesRequest {
            vote: leader(),
            prev_log_id: Some(entry_id(40)),
            entries: entries
                .map(|(log_id, payload)| Entry { log_id, payload })
                .collect(),
            leader_commit: Some(entry_id(40)),
        }
    }

    fn candidacy(leadership_transfer: bool) -> VoteRequest {
        VoteRequest {
            vote: Vote::new(8, 3),
            last_log_id: Some(entry_id(40)),
            leadership_transfer,
        }
    }

    #[track_caller]
    fn check(message: &impl Serialize, bytes: &[u8]) {
        assert_eq!(encode(message).unwrap(), bytes);
    }

    #[test]
    fn messages_have_the_bytes_of_earlier_releases() {
        let last = Some(entry_id(40));
        check(
            &append(),
            &[
                1, 7, 2, 1, 1, 7, 2, 40, 3, 7, 2, 41, 0, 7, 2, 42, 1, 1, 120, 7, 2, 43, 2, 1, 1, 2,
                1, 2, 1, 97, 1, 7, 2, 40,
            ],
        );
        check(&AppendResponse::Success, &[1, 0]);
        check(&AppendResponse::PartialSuccess(last), &[1, 1, 1, 7, 2, 40]);
        check(&AppendResponse::Conflict, &[1, 2]);
        check(&AppendResponse::HigherVote(leader()), &[1, 3, 7, 2, 1]);
        check(&SnapshotResponse::<Types>::new(leader()), &[1, 7, 2, 1]);

        check(&candidacy(false), &[1, 8, 3, 0, 1, 7, 2, 40, 0]);
        check(&candidacy(true), &[1, 8, 3, 0, 1, 7, 2, 40, 1]);
        let granted = VoteResponse::<Types>::new(leader(), last, true);
        check(&granted, &[1, 7, 2, 1, 1, 1, 7, 2, 40]);

        let transfer = TransferLeaderRequest::<Types>::new(leader(), 3, last);
        check(&transfer, &[1, 7, 2, 1, 3, 1, 7, 2, 40]);
        check(&TransferLeaderResponse::<Types>::Ok(()), &[1, 0]);
    }

    #[test]
    fn the_leader_gets_the_result_of_the_follower() {
        let request = append();
        for result in [
            Ok(Some(entry_id(43))),
            Ok(Some(entry_id(41))),
            Err(AppendError::Conflict {
                log_id: entry_id(40),
                hint: None,
            }),
            Err(AppendError::HigherVote(Vote::new(8, 3))),
        ] {
            let response = AppendResponse::new(&result, request.last_log_id());
            assert_eq!(response.for_engine(&request).unwrap(), result);
        }
    }

    #[test]
    fn a_transfer_ends_only_the_lease_of_the_previous_leader() {
        let ended = |transfer, own| {
            candidacy(transfer)
                .for_engine(Some(own))
                .leadership_transfer_from
        };
        assert_eq!(ended(true, leader()), Some(leader()));
        assert_eq!(ended(false, leader()), None);
        assert_eq!(ended(true, Vote::new_committed(8, 1)), None);
    }
}
