//! Connects the consensus engine to a [`Transport`].
//!
//! Messages are encoded by `codec`. Connections belong to the transport.

use std::sync::Arc;
use std::time::Duration;

use openraft::errors::{RPCError, ReplicationClosed, StreamingError};
use openraft::network::RPCOption;
use openraft::raft::{
    AppendEntriesRequest, AppendEntriesResponse, SnapshotResponse, TransferLeaderRequest, TransferLeaderResponse,
    VoteRequest, VoteResponse,
};
use openraft::{BasicNode, OptionalSend, RaftNetworkFactory, RaftNetworkV2};
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::checkpoint::{Checkpoint, Snapshot};
use crate::checkpoint_transfer::CheckpointReader;
use crate::codec::{decode, encode};
use crate::status::Peer;
use crate::transport::{Rpc, Transport, Unreachable};
use crate::types::{Types, Vote};

/// Creates a client for each peer.
pub(crate) struct Network {
    pub(crate) transport: Option<Arc<dyn Transport>>,
    /// How long a follower may take to store entries. The engine's limit is less than a heartbeat interval, which a busy
    /// disk exceeds.
    pub(crate) append_max: Duration,
}

impl Network {
    fn client(&self, id: u64, node: &BasicNode, append: Rpc) -> Client {
        Client {
            to: Peer { id, address: node.addr.clone() },
            append,
            append_max: self.append_max,
            transport: self.transport.clone(),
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
    append_max: Duration,
    transport: Option<Arc<dyn Transport>>,
}

impl Client {
    fn transport(&self) -> Result<&dyn Transport, Unreachable> {
        self.transport.as_deref().ok_or_else(|| Unreachable("this node has no transport".to_owned()))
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
        let answer = transport.call(&self.to, rpc, body, within).await.map_err(|error| failed(&error))?;
        decode(&answer).map_err(|error| failed(&error))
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
    ) -> Result<AppendEntriesResponse<Types>, RPCError<Types>> {
        let within = if self.append == Rpc::Append { self.append_max } else { option.soft_ttl() };
        #[cfg(feature = "bugs")]
        if crate::bugs::Bug::OverlappingChanges.is_on()
            && !rpc.entries.is_empty()
            && rpc.entries.iter().all(|entry| matches!(entry.payload, openraft::EntryPayload::Membership(_)))
        {
            return Ok(self.call(self.append, &rpc, option.soft_ttl()).await.unwrap_or(AppendEntriesResponse::Success));
        }
        self.call(self.append, &rpc, within).await
    }

    async fn vote(
        &mut self,
        rpc: VoteRequest<Types>,
        option: RPCOption,
    ) -> Result<VoteResponse<Types>, RPCError<Types>> {
        self.call(Rpc::Vote, &rpc, option.soft_ttl()).await
    }

    async fn pre_vote(
        &mut self,
        rpc: VoteRequest<Types>,
        option: RPCOption,
    ) -> Result<VoteResponse<Types>, RPCError<Types>> {
        self.call(Rpc::PreVote, &rpc, option.soft_ttl()).await
    }

    async fn full_snapshot(
        &mut self,
        vote: Vote,
        snapshot: Snapshot,
        cancel: impl Future<Output = ReplicationClosed> + OptionalSend + 'static,
        _option: RPCOption,
    ) -> Result<SnapshotResponse<Types>, StreamingError<Types>> {
        // The engine's time limit is meant for one chunk; the transport limits the time without progress instead.
        let failed = |error: &dyn std::fmt::Display| StreamingError::Unreachable(unreachable(error));
        let head = encode(&vote).map_err(|error| failed(&error))?;
        let transport = self.transport().map_err(|error| failed(&error))?;
        let sent = transport.send_checkpoint(&self.to, head, CheckpointReader::new(snapshot.snapshot));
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
        self.call(Rpc::TransferLeader, &req, option.soft_ttl()).await
    }
}
