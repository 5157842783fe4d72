//! The interface for messages between nodes, as bytes.
//!
//! A transport sends one request to one peer and returns the response, or streams one checkpoint.
//! The control node implements [`Transport`] over HTTP, and passes received messages to
//! [`crate::Raft::answer`] and [`crate::Raft::receive_checkpoint`].

use std::pin::Pin;
use std::time::Duration;

use crate::checkpoint::CheckpointReader;
use crate::status::Peer;

/// A boxed future, as a transport returns it.
pub type BoxFuture<'a, T> = Pin<Box<dyn Future<Output = T> + Send + 'a>>;

/// The kinds of messages between nodes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Rpc {
    /// Log entries.
    Append,
    /// A heartbeat. It should have a connection of its own: behind long entries it could arrive too
    /// late and cause an election.
    Heartbeat,
    /// A request for a vote.
    Vote,
    /// Asks whether a vote would be granted, without starting an election.
    PreVote,
    /// A request to take over leadership.
    TransferLeader,
}

impl Rpc {
    /// Every kind, for routing.
    pub const ALL: [Self; 5] = [
        Self::Append,
        Self::Heartbeat,
        Self::Vote,
        Self::PreVote,
        Self::TransferLeader,
    ];

    /// The name to use in a URL path.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::Append => "append",
            Self::Heartbeat => "heartbeat",
            Self::Vote => "vote",
            Self::PreVote => "pre-vote",
            Self::TransferLeader => "transfer-leader",
        }
    }
}

/// A peer did not respond, or responded with an error. The message may have arrived all the same.
#[derive(Debug, thiserror::Error)]
#[error("peer unreachable: {0}")]
pub struct Unreachable(pub String);

/// Sends messages to other nodes.
///
/// The transport must not retry a failed call; the engine repeats messages that are still needed.
pub trait Transport: Send + Sync + 'static {
    /// Sends a request and returns the response, both opaque, giving up after `within`.
    ///
    /// # Errors
    /// When there is no successful response in time.
    fn call<'a>(
        &'a self,
        to: &'a Peer,
        rpc: Rpc,
        body: Vec<u8>,
        within: Duration,
    ) -> BoxFuture<'a, Result<Vec<u8>, Unreachable>>;

    /// Streams a checkpoint and returns the response. `head` and the total length are sent first.
    /// Limit the time without progress, not the total time, because states may be large.
    /// Dropping the future cancels the transfer.
    ///
    /// # Errors
    /// When the stream breaks or there is no successful response.
    fn send_checkpoint<'a>(
        &'a self,
        to: &'a Peer,
        head: Vec<u8>,
        body: CheckpointReader,
    ) -> BoxFuture<'a, Result<Vec<u8>, Unreachable>>;
}
