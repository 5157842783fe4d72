//! Connects the consensus engine to a [`Transport`].
//!
//! Messages are encoded by `codec`. Connections belong to the transport.

use std::sync::Arc;
use std::time::Duration;

use openraft::errors::{RPCError, ReplicationClosed, StreamingError};
use openraft::network::RPCOption;
use openraft::raft::{
    AppendEntriesRequest, AppendResult, SnapshotResponse, TransferLeaderRequest,
    TransferLeaderResponse, VoteResponse,
};
use openraft::{BasicNode, LogIdOptionExt as _, OptionalSend, RaftNetworkFactory, RaftNetworkV2};
use serde::Serialize;
use serde::de::DeserializeOwned;
use tokio::time::Instant;

use crate::checkpoint::{Checkpoint, CheckpointReader, Snapshot};
use crate::codec::{decode, encode};
use crate::log::LogStore;
use crate::messages::{AppendResponse, VoteRequest};
use crate::quorum::Silence;
use crate::responses::Responses;
use crate::status::Peer;
use crate::transport::{Rpc, Transport, Unreachable};
use crate::types::{Types, Vote};

/// Creates a client for each peer.
#[derive(Clone)]
pub(crate) struct Network {
    pub(crate) transport: Option<Arc<dyn Transport>>,
    /// How long a follower may take to store entries. The engine's limit is less than a heartbeat
    /// interval, which a busy disk exceeds.
    pub(crate) append_max: Duration,
    pub(crate) log: LogStore,
    pub(crate) responses: Responses,
    pub(crate) silence: Silence,
}

impl Network {
    fn client(&self, id: u64, node: &BasicNode, append: Rpc) -> Client {
        Client {
            to: Peer {
                id,
                address: node.addr.clone(),
            },
            append,
            network: self.clone(),
        }
    }
}

impl RaftNetworkFactory<Types> for Network {
    type Network = Client;

    async fn new_client(&mut self, target: u64, node: &BasicNode) -> Client {
        self.client(target, node, Rpc::Append)
    }

    async fn new_heartbeat_client(&mut self, target: u64, node: &BasicNode) -> Client {
        self.client(target, node, Rpc::Heartbeat)
    }
}

/// Sends the engine's messages to one peer.
pub(crate) struct Client {
    to: Peer,
    /// The kind that appends are sent as: the engine's heartbeats are empty appends.
    append: Rpc,
    network: Network,
}

impl Client {
    /// Fails while this node leads without a quorum, and lets the others elect.
    fn ensure_may_lead(&self) -> Result<(), Unreachable> {
        if self.network.silence.is_silent(Instant::now()) {
            return Err(Unreachable("this leader has lost its quorum".to_owned()));
        }
        Ok(())
    }

    fn transport(&self) -> Result<&dyn Transport, Unreachable> {
        self.network
            .transport
            .as_deref()
            .ok_or_else(|| Unreachable("this node has no transport".to_owned()))
    }

    async fn call<T: DeserializeOwned>(
        &self,
        rpc: Rpc,
        message: &impl Serialize,
        within: Duration,
    ) -> Result<T, RPCError<Types>> {
        let failed = |error: &dyn std::fmt::Display| unreachable(error).into();
        let body = encode(message).map_err(|error| failed(&error))?;
        let transport = self.transport().map_err(|error| failed(&error))?;
        let sent = Instant::now();
        let answer = transport
            .call(&self.to, rpc, body, within)
            .await
            .map_err(|error| failed(&error))?;
        self.network.responses.record(self.to.id, sent);
        decode(&answer).map_err(|error| failed(&error))
    }

    async fn send_entries(
        &self,
        request: &AppendEntriesRequest<Types>,
        within: Duration,
    ) -> Result<AppendResult<Types>, RPCError<Types>> {
        self.ensure_may_lead()
            .map_err(|error| unreachable(&error))?;
        let response: AppendResponse = self.call(self.append, request, within).await?;
        response
            .for_engine(request)
            .map_err(|error| unreachable(&error).into())
    }
}

fn unreachable(error: &dyn std::fmt::Display) -> openraft::errors::Unreachable<Types> {
    openraft::errors::Unreachable::from_string(error)
}

impl RaftNetworkV2<Types> for Client {
    type SnapshotData = Checkpoint;

    async fn append_entries(
        &mut self,
        rpc: AppendEntriesRequest<Types>,
        option: RPCOption,
    ) -> Result<AppendResult<Types>, RPCError<Types>> {
        let is_purged = || rpc.prev_log_id.next_index() < self.network.log.purged().next_index();
        if self.append == Rpc::Append && rpc.entries.is_empty() && is_purged() {
            // The engine may purge entries that an abandoned replication stream is about to send.
            // Only an error ends that stream.
            return Err(unreachable(&"the next entries were purged").into());
        }

        let within = if self.append == Rpc::Append {
            self.network.append_max
        } else {
            option.soft_ttl()
        };

        #[cfg(feature = "bugs")]
        if crate::bugs::Bug::OverlappingChanges.is_on()
            && !rpc.entries.is_empty()
            && rpc
                .entries
                .iter()
                .all(|entry| matches!(entry.payload, openraft::EntryPayload::Membership(_)))
        {
            let result = self.send_entries(&rpc, option.soft_ttl()).await;
            return Ok(result.unwrap_or(Ok(rpc.last_log_id())));
        }

        self.send_entries(&rpc, within).await
    }

    async fn vote(
        &mut self,
        rpc: openraft::raft::VoteRequest<Types>,
        option: RPCOption,
    ) -> Result<VoteResponse<Types>, RPCError<Types>> {
        self.call(Rpc::Vote, &VoteRequest::new(&rpc), option.soft_ttl())
            .await
    }

    async fn pre_vote(
        &mut self,
        rpc: openraft::raft::VoteRequest<Types>,
        option: RPCOption,
    ) -> Result<VoteResponse<Types>, RPCError<Types>> {
        self.call(Rpc::PreVote, &VoteRequest::new(&rpc), option.soft_ttl())
            .await
    }

    async fn full_snapshot(
        &mut self,
        vote: Vote,
        snapshot: Snapshot,
        cancel: impl Future<Output = ReplicationClosed> + OptionalSend + 'static,
        _option: RPCOption,
    ) -> Result<SnapshotResponse<Types>, StreamingError<Types>> {
        // The engine's time limit is meant for one chunk; the transport limits the time without
        // progress instead.
        let failed =
            |error: &dyn std::fmt::Display| StreamingError::Unreachable(unreachable(error));

        self.ensure_may_lead().map_err(|error| failed(&error))?;
        let head = encode(&vote).map_err(|error| failed(&error))?;
        let transport = self.transport().map_err(|error| failed(&error))?;
        let sent =
            transport.send_checkpoint(&self.to, head, CheckpointReader::new(snapshot.snapshot));
        let answer = tokio::select! {
            closed = cancel => return Err(StreamingError::Closed(closed)),
            answer = sent => answer.map_err(|error| failed(&error))?,
        };
        decode(&answer).map_err(|error| failed(&error))
    }

    async fn transfer_leader(
        &mut self,
        req: TransferLeaderRequest<Types>,
        option: RPCOption,
    ) -> Result<TransferLeaderResponse<Types>, RPCError<Types>> {
        self.call(Rpc::TransferLeader, &req, option.soft_ttl())
            .await
    }
}

#[cfg(test)]
mod tests {
    use openraft::RaftLogReader as _;
    use openraft::storage::{RaftLogStorage as _, RaftLogStorageExt as _};
    use openraft::testing::{blank_ent, log_id};

    use super::*;
    use crate::machine::Nothing;
    use crate::{Bootstrap, Options, Raft};

    fn append(after: u64, indexes: &[u64]) -> AppendEntriesRequest<Types> {
        AppendEntriesRequest {
            vote: Vote::new_committed(1, 1),
            prev_log_id: Some(log_id::<Types>(1, 1, after)),
            entries: indexes
                .iter()
                .map(|index| blank_ent::<Types>(1, 1, *index))
                .collect(),
            leader_commit: None,
        }
    }

    #[tokio::test]
    async fn a_stream_whose_next_entries_are_purged_sends_no_later_ones_and_fails() {
        let mut log = LogStore::in_memory();
        log.blocking_append((0..9).map(|index| blank_ent::<Types>(1, 1, index)))
            .await
            .unwrap();
        log.purge(log_id::<Types>(1, 1, 5)).await.unwrap();
        assert_eq!(log.limited_get_log_entries(5, 9).await.unwrap().len(), 0);
        assert_eq!(log.limited_get_log_entries(6, 9).await.unwrap().len(), 3);
        let network = Network {
            transport: None,
            append_max: Duration::ZERO,
            log,
            responses: Responses::default(),
            silence: Silence::new(Duration::ZERO),
        };
        for (rpc, after, expected) in [
            (Rpc::Append, 4, "purged"),
            (Rpc::Append, 5, "no transport"),
            (Rpc::Heartbeat, 4, "no transport"),
        ] {
            let mut client = network.client(2, &BasicNode::default(), rpc);
            let error = client
                .append_entries(append(after, &[]), RPCOption::new(Duration::ZERO))
                .await
                .unwrap_err();
            assert!(
                error.to_string().contains(expected),
                "{rpc:?} after {after}: {error}"
            );
        }
    }

    #[tokio::test]
    async fn a_follower_refuses_entries_that_would_leave_a_gap() {
        let raft = Raft::start(
            Options {
                bootstrap: Bootstrap::Wait,
                ..Options::default()
            },
            Nothing,
            None,
        )
        .await
        .unwrap();
        let refused = raft
            .answer(Rpc::Append, &encode(&append(3, &[6, 7])).unwrap())
            .await
            .unwrap_err();
        assert_eq!(
            refused.to_string(),
            "malformed message from another node: entry 6 in the place of entry 4"
        );
        raft.answer(Rpc::Append, &encode(&append(3, &[4, 5])).unwrap())
            .await
            .unwrap();
    }
}
