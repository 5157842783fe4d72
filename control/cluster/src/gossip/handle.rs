//! The handle of gossip: reads the member list and sends broadcasts.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;

use callboard_proto::coordinate::Coordinate;
use tokio::sync::{mpsc, oneshot, watch};

use super::broadcast::Broadcast;
use super::displacement::Displacement;
use super::error::JoinError;
use super::keyring::Keyring;
use super::member_list::MemberList;
use super::push_pull::{self, Request, Response};
use super::statement::{Statement, Statements};
use super::task::TaskRequest;
use crate::sockets::Dialer;

/// The handle; clones share one task.
#[derive(Clone)]
pub struct Gossip {
    pub(super) requests: mpsc::Sender<TaskRequest>,
    pub(super) members: watch::Receiver<Arc<MemberList>>,
    pub(super) coordinate: watch::Receiver<Coordinate>,
    pub(super) displacement: Displacement,
    pub(super) keyring: Arc<Keyring>,
    pub(super) statements: Statements,
    pub(super) dialer: Arc<dyn Dialer>,
    /// The name of this member.
    pub(super) name: Arc<str>,
    /// The port of gossip on this node, which is the default for addresses without one.
    pub(super) port: u16,
}

impl Gossip {
    /// The current member list.
    #[must_use]
    pub fn members(&self) -> Arc<MemberList> {
        self.members.borrow().clone()
    }

    /// The network coordinate of this node; the origin until a round-trip time was measured.
    #[must_use]
    pub fn coordinate(&self) -> Coordinate {
        *self.coordinate.borrow()
    }

    /// Follows the member list.
    #[must_use]
    pub fn subscribe(&self) -> watch::Receiver<Arc<MemberList>> {
        self.members.clone()
    }

    pub(crate) fn displacement(&self) -> &Displacement {
        &self.displacement
    }

    /// The keys of this node.
    #[must_use]
    pub fn keyring(&self) -> &Keyring {
        &self.keyring
    }

    /// The statement of a member, by its identity in the Raft log; `None` until it arrives.
    #[must_use]
    pub fn statement(&self, raft_id: u64) -> Option<Statement> {
        self.statements.of(raft_id)
    }

    /// Whether a member states the id of another cluster than this node does.
    pub(crate) fn is_foreign(&self, raft_id: u64) -> bool {
        self.statements.other_cluster_of(raft_id).is_some()
    }

    /// States the cluster of this node to all members.
    pub(crate) async fn set_cluster(&self, id: &str) {
        self.statements.update(|before| Statement {
            cluster: id.to_owned(),
            ..before
        });
        // An error means that the node is stopping.
        let _ = self.request(TaskRequest::SendStatement).await;
    }

    /// States up to which log entry this node has applied and stored everything. Other members
    /// learn it within seconds.
    pub(crate) fn state_kept(&self, kept: u64) {
        self.statements
            .update(|before| Statement { kept, ..before });
    }

    /// Changes what this node states. If that is news, it tells the servers at once, and a server
    /// tells every member.
    pub(crate) async fn announce(&self, change: impl FnOnce(&mut Statement)) {
        let mut is_news = false;
        self.statements.update(|before| {
            let mut after = before.clone();
            change(&mut after);
            is_news = after != before;
            after
        });
        if is_news {
            self.repeat_statement().await;
        }
    }

    /// States how many services and checks of this node the registry refuses.
    pub async fn state_refused_entries(&self, count: usize) {
        let count = u32::try_from(count).unwrap_or(u32::MAX);
        self.announce(|stated| stated.refused_entries = count).await;
    }

    /// Sends the statement of this node to the recipients of [`Self::announce`].
    pub(crate) async fn repeat_statement(&self) {
        // An error means that the node is stopping.
        let _ = self.request(TaskRequest::SendStatement).await;
    }

    /// States whether this node uses TLS between nodes. Called before it joins.
    pub(crate) fn state_rpc_tls(&self, is_on: bool) {
        self.statements.update(|before| Statement {
            rpc_tls: Some(is_on),
            ..before
        });
    }

    /// States that this node keeps no copy of the registry. Called before it joins.
    pub(crate) fn state_observer(&self) {
        self.statements.update(|before| Statement {
            observes: true,
            ..before
        });
    }

    /// Sends a request to a member.
    pub(super) async fn ask(&self, to: SocketAddr, request: &Request) -> io::Result<Response> {
        push_pull::send(
            &self.keyring,
            &self.statements,
            self.dialer.connect(to),
            request,
        )
        .await
    }

    /// Sends a request to the task.
    pub(super) async fn request(&self, request: TaskRequest) -> Result<(), JoinError> {
        self.requests
            .send(request)
            .await
            .map_err(|_closed| JoinError::Stopping)
    }

    /// Sends a broadcast to every member, this one included.
    ///
    /// # Errors
    /// When the node is stopping.
    pub async fn broadcast(&self, broadcast: Broadcast) -> Result<(), JoinError> {
        self.request(TaskRequest::Broadcast(broadcast)).await
    }

    /// Broadcasts that this member is about to leave.
    ///
    /// # Errors
    /// When the node is stopping.
    pub async fn announce_leave(&self) -> Result<(), JoinError> {
        let (answer, done) = oneshot::channel();
        self.request(TaskRequest::AnnounceLeave(answer)).await?;
        done.await.map_err(|_closed| JoinError::Stopping)
    }

    /// Takes back [`Self::announce_leave`].
    pub(crate) async fn cancel_leave(&self) {
        // An error means that the node is stopping.
        let _ = self.request(TaskRequest::CancelLeave).await;
    }

    /// Declares this member down.
    ///
    /// # Errors
    /// When the node is stopping.
    pub async fn leave(&self) -> Result<(), JoinError> {
        let (answer, done) = oneshot::channel();
        self.request(TaskRequest::Leave(answer)).await?;
        done.await.map_err(|_closed| JoinError::Stopping)
    }
}
