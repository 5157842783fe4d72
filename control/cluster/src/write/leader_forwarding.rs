//! Writes and leader requests: executed directly if this node leads, else forwarded to the leader,
//! by one hop.
//!
//! While no leader is known, or the supposed one does not lead, a request is retried for a limited
//! time. A request does not wait for a leader that another one has replaced. If the response to a
//! write is lost, the log of the next leader shows whether it took effect: only a write that is not
//! in it is repeated. After forwarding, this node waits until it has applied the resulting log
//! entries, so that a client reads its own writes.

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use bytes::Bytes;
use callboard_consensus::{Leadership, Raft, Role, Status, WithoutLease};
use callboard_registry::Command;
use tokio::sync::watch;
use tokio::time::Instant;

use crate::error::Error;
use crate::feed::state::Feed;
use crate::gossip::displacement::Displacement;
use crate::rpc::{
    CommittedWrite, Lane, LeaderRequest, LeaderResponse, ReadGuarantee, RequestError, RpcClient,
    RpcError, decode, decode_result, encode,
};
use crate::tokens::secret::Secret;
use crate::write::outcomes::{AppliedWrite, Effect, PendingWrite, WriteOutcomes};

/// The pause between two attempts.
const RETRY: Duration = Duration::from_millis(50);
/// How long the leader may take for a forwarded request.
pub(crate) const FORWARD_MAX: Duration = Duration::from_secs(10);
/// How long the leader may take to confirm that it leads.
const CONFIRM_MAX: Duration = Duration::from_secs(2);
/// How long a leader that was replaced may take to respond to a write that it had received.
const REPLACED_RESPONSE_MAX: Duration = Duration::from_secs(2);
/// How long a leader waits for a quorum that stopped responding.
const QUORUM_RETURN_MAX: Duration = Duration::from_secs(2);
/// How long this node waits until it has applied the entries of a forwarded request.
const APPLY_MAX: Duration = Duration::from_secs(10);
/// How long this node may take to apply what an agent has seen at another server.
const CATCH_UP_MAX: Duration = Duration::from_secs(1);
/// How long after its last message a leader still counts as known.
const SILENCE_MAX: Duration = Duration::from_millis(2500);

/// The time of the last message from the leader; clones share it.
#[derive(Clone)]
pub(crate) struct LeaderContact {
    start: Instant,
    /// Milliseconds since `start`.
    last: Arc<AtomicU64>,
}

impl LeaderContact {
    fn new() -> LeaderContact {
        LeaderContact {
            start: Instant::now(),
            last: Arc::default(),
        }
    }

    /// Records a message from the leader.
    pub(crate) fn record(&self) {
        let now = u64::try_from(self.start.elapsed().as_millis()).unwrap_or(u64::MAX);
        self.last.fetch_max(now, Ordering::Relaxed);
    }

    fn age(&self) -> Duration {
        self.start
            .elapsed()
            .saturating_sub(Duration::from_millis(self.last.load(Ordering::Relaxed)))
    }
}

/// Another node that leads.
#[derive(Debug, Clone, Copy)]
pub(crate) struct RemoteLeader {
    pub(crate) address: SocketAddr,
    /// The term in which it leads.
    pub(crate) term: u64,
}

/// Where the leader is.
pub(crate) enum Leader {
    /// This node leads in the term.
    Local(u64),
    Remote(RemoteLeader),
    Unknown,
}

/// What it means for a request if its response never arrives.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum LostResponse {
    /// The request can be repeated, or the log shows its outcome.
    Harmless,
    /// The request fails with an unknown outcome. So it waits a little for a leader that has been
    /// replaced: one that handed over is alive, and completes it.
    Fails,
}

impl LostResponse {
    pub(crate) fn harmless_if(is_harmless: bool) -> LostResponse {
        if is_harmless {
            LostResponse::Harmless
        } else {
            LostResponse::Fails
        }
    }
}

/// The result of one attempt to write.
enum Attempt {
    /// This node has applied the write.
    Applied(CommittedWrite),
    /// The leader has, and this node may not have yet.
    Written(CommittedWrite),
    /// Nothing happened; another attempt may succeed.
    NotWritten,
    /// Nothing happened, and another attempt would fail too.
    Failed(Error),
    /// The write may have taken effect, or may still do so.
    Unknown {
        /// The term of the leader that received the write.
        term: u64,
        reason: String,
    },
}

/// Reaches the leader; clones share everything.
#[derive(Clone)]
pub(crate) struct Forwarder {
    pub(crate) raft: Raft,
    pub(crate) client: RpcClient,
    pub(crate) contact: LeaderContact,
    status: watch::Receiver<Status>,
    leadership: watch::Receiver<Leadership>,
    pub(crate) outcomes: WriteOutcomes,
    /// How long a request waits for a leader before it fails.
    leader_wait: Duration,
    /// Set on a client agent without a copy of the registry.
    pub(crate) feed: Option<Arc<Feed>>,
    /// The highest log index whose effect a server has shown to clients of this agent.
    pub(crate) shown: Arc<AtomicU64>,
    displacement: Displacement,
}

impl Forwarder {
    /// `outcomes` receives the outcomes of the entries that this node applies.
    pub(crate) fn new(
        raft: Raft,
        client: RpcClient,
        outcomes: WriteOutcomes,
        leader_wait: Duration,
        feed: Option<Arc<Feed>>,
        displacement: Displacement,
    ) -> Forwarder {
        let status = raft.subscribe();
        let leadership = raft.subscribe_leadership();
        client.state_quorum(leadership.clone());
        let contact = LeaderContact::new();
        let shown = Arc::default();
        Forwarder {
            raft,
            client,
            contact,
            status,
            leadership,
            outcomes,
            leader_wait,
            feed,
            shown,
            displacement,
        }
    }

    /// As [`crate::Cluster::ensure_serving`].
    pub(crate) fn ensure_serving(&self) -> Result<(), Error> {
        if self.raft.is_diverged() {
            return Err(Error::Diverged);
        }
        match self.displacement.by() {
            Some(server) => Err(Error::Displaced(server.address.into())),
            None => Ok(()),
        }
    }

    /// The deadline for finding a leader, for a request that starts now.
    pub(crate) fn deadline(&self) -> Instant {
        Instant::now() + self.leader_wait
    }

    pub(crate) fn leader(&self) -> Leader {
        let now = self.leadership.borrow();
        // A stopped engine counts as local, because it returns its reason as the error of a write.
        if matches!(now.role, Role::Leader | Role::Stopped) {
            return Leader::Local(now.term);
        }
        let remote = now
            .leader
            .as_ref()
            .filter(|leader| leader.id != self.raft.node_id());
        let address = remote.and_then(|leader| self.client.addresses.of(leader));
        address.map_or(Leader::Unknown, |address| {
            Leader::Remote(RemoteLeader {
                address,
                term: now.term,
            })
        })
    }

    /// The identity of the leader, from the same channel that [`Self::while_leading`] watches.
    pub(crate) fn leader_id(&self) -> Option<u64> {
        self.leadership
            .borrow()
            .leader
            .as_ref()
            .map(|leader| leader.id)
    }

    /// Whether this node is the only member of the log.
    pub(crate) fn is_alone(&self) -> bool {
        let status = self.status.borrow();
        status.is_only_voter() && status.learners.is_empty()
    }

    /// The leader, if it is another node.
    pub(crate) fn remote_leader(&self) -> Option<RemoteLeader> {
        match self.leader() {
            Leader::Remote(leader) => Some(leader),
            Leader::Local(_) | Leader::Unknown => None,
        }
    }

    /// Whether a leader is known, and the time since the last contact with it. A leader is in
    /// contact with itself as long as a quorum responds.
    pub(crate) fn last_contact(&self) -> (bool, Duration) {
        if self.ensure_serving().is_err() {
            // Clients leave a server without a leader.
            return (false, self.contact.age());
        }

        let status = self.status.borrow();
        if status.role == Role::Leader && status.is_only_voter() {
            return (status.ready, Duration::ZERO);
        }
        if let Some(silence) = self.raft.quorum_silence() {
            let present = status.role == Role::Leader && silence <= self.raft.lease();
            return (
                present && status.ready,
                if present { Duration::ZERO } else { silence },
            );
        }
        let age = self.contact.age();
        // A client agent without a copy notices the loss of the leader by itself.
        (
            status.leader.is_some() && (age < SILENCE_MAX || self.feed.is_some()),
            age,
        )
    }

    /// Waits until a leader of a later term is known.
    pub(crate) async fn until_replaced(&self, term: u64) {
        let mut leadership = self.leadership.clone();
        // An error means that the engine has stopped; then there is no later leader.
        if leadership
            .wait_for(|now| now.term > term && now.leader.is_some())
            .await
            .is_err()
        {
            std::future::pending::<()>().await;
        }
    }

    /// Sends a request to a leader, and gives up when another one replaces it.
    pub(crate) async fn while_leading<T>(
        &self,
        leader: RemoteLeader,
        loss: LostResponse,
        response: impl Future<Output = Result<T, RpcError>>,
    ) -> Result<T, RpcError> {
        let replaced = async {
            self.until_replaced(leader.term).await;
            if loss == LostResponse::Fails {
                tokio::time::sleep(REPLACED_RESPONSE_MAX).await;
            }
        };
        tokio::select! {
            biased;
            response = response => response,
            () = replaced => {
                let reason = "another node leads now".to_owned();
                Err(RpcError::NoResponse { to: leader.address, reason })
            }
        }
    }

    /// Writes a log entry through the leader, which may be this node, and retries across elections
    /// until a deadline. Its effect is visible on this node when this returns. `commands` are the
    /// decoded `entry`. The leader checks the token, if any.
    pub(crate) async fn write(
        &self,
        entry: &[u8],
        commands: Vec<Command>,
        token: Option<&Secret>,
    ) -> Result<CommittedWrite, Error> {
        let deadline = self.deadline();
        // The first attempt keeps the commands, which saves decoding the entry when it is applied.
        let mut commands = Some(commands);
        loop {
            // Each attempt has a mark of its own, by which this node recognizes it in the log.
            let (marked, pending) = self.outcomes.mark(entry, commands.take());
            let attempt = match self.leader() {
                Leader::Local(term) => self.attempt_here(marked, term).await,
                Leader::Remote(leader) => self.attempt_at(leader, marked, token).await,
                Leader::Unknown => Attempt::NotWritten,
            };

            match attempt {
                Attempt::Applied(write) => return Ok(write),
                Attempt::Written(write) => {
                    self.wait_applied(write.log_index).await?;
                    return Ok(write);
                }
                Attempt::Failed(error) => return Err(error),
                Attempt::NotWritten => {}
                // The entry may have been written, and repeating it could apply it twice. So the
                // log has to tell first whether it was.
                Attempt::Unknown { term, reason } => match self.settle(pending, term).await {
                    #[cfg(feature = "bugs")]
                    Effect::Applied(_) if callboard_consensus::bugs::Bug::AppliedTwice.is_on() => {
                        continue;
                    }
                    Effect::Applied(AppliedWrite { answer, log_index }) => {
                        return Ok(CommittedWrite { answer, log_index });
                    }
                    // The entry could be accepted only in `term`, which is over. So it can be sent
                    // again without being applied twice.
                    Effect::NotApplied => continue,
                    Effect::Unknown => return Err(Error::Forwarded(reason.into())),
                },
            }

            self.pause(deadline).await?;
        }
    }

    /// Writes an entry as the leader of a term. Returns
    /// [`callboard_consensus::Error::OutcomeUnknown`] when another term has begun, or no quorum
    /// has responded for a while.
    pub(crate) async fn propose(
        &self,
        entry: Vec<u8>,
        term: u64,
        without_lease: WithoutLease,
    ) -> Result<CommittedWrite, callboard_consensus::Error> {
        // Ends when another term begins, or when the quorum is lost and does not return in time.
        let deposed = async {
            let mut leadership = self.leadership.clone();
            let leads = |now: &Leadership| matches!(now.role, Role::Leader | Role::Stopped);
            // An error means that the engine has stopped, which ends the proposal too.
            while leadership
                .wait_for(|now| now.term != term || !leads(now))
                .await
                .is_ok_and(|now| now.term == term)
            {
                let returned = leadership.wait_for(|now| now.term != term || leads(now));
                if tokio::time::timeout(QUORUM_RETURN_MAX, returned)
                    .await
                    .is_err()
                {
                    return;
                }
            }
        };

        tokio::select! {
            biased;
            done = self.raft.propose_in_term(entry, term, without_lease) => {
                done.map(|done| CommittedWrite { answer: done.answer, log_index: done.log_index })
            }
            () = deposed => Err(callboard_consensus::Error::OutcomeUnknown { leader: None }),
        }
    }

    /// Tries to write an entry as the leader of a term.
    async fn attempt_here(&self, entry: Vec<u8>, term: u64) -> Attempt {
        match self.propose(entry, term, WithoutLease::Wait).await {
            Ok(write) => Attempt::Applied(write),
            #[cfg(feature = "bugs")]
            Err(callboard_consensus::Error::OutcomeUnknown { .. })
                if callboard_consensus::bugs::Bug::DeposedAcknowledgement.is_on() =>
            {
                let answer = postcard::to_allocvec(&vec![callboard_registry::Outcome::Done])
                    .unwrap_or_default();
                Attempt::Written(CommittedWrite {
                    answer,
                    log_index: 0,
                })
            }
            Err(error) => match RequestError::from(&error) {
                RequestError::Retry(_) => Attempt::NotWritten,
                // A stopped engine applies no further entry, so its log cannot show the outcome.
                RequestError::OutcomeUnknown(reason)
                    if !matches!(error, callboard_consensus::Error::Fatal { .. }) =>
                {
                    Attempt::Unknown { term, reason }
                }
                _ => Attempt::Failed(Error::Propose(Arc::new(error))),
            },
        }
    }

    /// Makes one attempt to write a log entry at the leader, which is another node.
    async fn attempt_at(
        &self,
        leader: RemoteLeader,
        entry: Vec<u8>,
        token: Option<&Secret>,
    ) -> Attempt {
        let RemoteLeader { address, term } = leader;
        let path = format!("/internal/write/{term}");
        let response = self
            .client
            .call_for(token, address, &path, entry, FORWARD_MAX);

        // A lost response is harmless for a node with a log, which sees the outcome there. A client
        // agent, the only node with a `feed`, has only the response.
        let loss = LostResponse::harmless_if(self.feed.is_none());
        let response = self.while_leading(leader, loss, response).await;
        match interpret::<CommittedWrite>(response) {
            Ok(write) => Attempt::Written(write),
            Err(Failure::NothingHappened) => Attempt::NotWritten,
            Err(Failure::Unknown(reason)) => Attempt::Unknown { term, reason },
            Err(Failure::Final(error)) => Attempt::Failed(error),
        }
    }

    /// Finds out whether a write that was sent to the leader of a term took effect. If it is not
    /// committed once a later leader has committed its first entry, it never will be.
    async fn settle(&self, mut pending: PendingWrite, term: u64) -> Effect {
        if self.feed.is_some() {
            // This node does not see the log.
            return Effect::Unknown;
        }
        let replaced = async {
            loop {
                self.until_replaced(term).await;
                if let Some(index) = self
                    .confirm_leader(ReadGuarantee::Lease, Lane::General)
                    .await
                    && self.wait_applied(index).await.is_ok()
                {
                    return;
                }
                tokio::time::sleep(RETRY).await;
            }
        };

        tokio::select! {
            biased;
            applied = pending.applied() => return applied.map_or(Effect::Unknown, Effect::Applied),
            replaced = tokio::time::timeout(self.leader_wait, replaced) => {
                if replaced.is_err() {
                    return Effect::Unknown;
                }
            }
        }
        pending.effect()
    }

    /// Has the leader confirm that it leads. Returns the log index up to which a node must apply
    /// entries to show every write acknowledged before the call; `None` when no leader confirms
    /// it.
    pub(crate) async fn confirm_leader(&self, guarantee: ReadGuarantee, lane: Lane) -> Option<u64> {
        match self.leader() {
            Leader::Local(_) => self.raft.read_barrier(guarantee.into()).await.ok(),
            Leader::Remote(leader) => {
                let path = match lane {
                    Lane::Barrier => "/internal/barrier?dedicated",
                    _ => "/internal/barrier",
                };
                let request = encode(&guarantee);
                let call = self
                    .client
                    .call(leader.address, lane, path, request, CONFIRM_MAX);
                let response = self.while_leading(leader, LostResponse::Harmless, call);
                decode::<Result<u64, RequestError>>(&response.await.ok()?)
                    .ok()?
                    .ok()
            }
            Leader::Unknown => None,
        }
    }

    /// Forwards a request to the leader. Returns `None` if it can be retried: it had no effect, or
    /// repeating it has none.
    pub(crate) async fn forward(
        &self,
        to: RemoteLeader,
        request: &LeaderRequest,
        token: Option<&Secret>,
    ) -> Result<Option<LeaderResponse>, Error> {
        let call = self.client.call_for(
            token,
            to.address,
            request.path(),
            encode(request),
            FORWARD_MAX,
        );
        let loss = LostResponse::harmless_if(request.is_repeatable());
        match interpret::<LeaderResponse>(self.while_leading(to, loss, call).await) {
            Ok(response) => {
                self.wait_applied(response.log_index).await?;
                Ok(Some(response))
            }
            Err(Failure::NothingHappened) => Ok(None),
            Err(Failure::Unknown(_)) if request.is_repeatable() => Ok(None),
            Err(Failure::Unknown(reason)) => Err(Error::Forwarded(reason.into())),
            Err(Failure::Final(error)) => Err(error),
        }
    }

    /// Waits before the next attempt.
    ///
    /// # Errors
    /// [`Error::NoLeader`] when the deadline has passed.
    pub(crate) async fn pause(&self, deadline: Instant) -> Result<(), Error> {
        if Instant::now() >= deadline {
            return Err(Error::NoLeader);
        }
        tokio::time::sleep(RETRY).await;
        Ok(())
    }

    /// Waits briefly until this node has applied a log index that a client agent has seen at
    /// another server. Returns whether it has.
    pub(crate) async fn catches_up(&self, index: u64) -> bool {
        matches!(
            tokio::time::timeout(CATCH_UP_MAX, self.wait_applied(index)).await,
            Ok(Ok(()))
        )
    }

    /// Waits until this node has applied the log up to an index.
    pub(crate) async fn wait_applied(&self, index: u64) -> Result<(), Error> {
        if let Some(feed) = &self.feed {
            feed.want(index);
        }
        let mut status = self.status.clone();
        let applied =
            status.wait_for(|status| status.applied >= index || status.role == Role::Stopped);
        match tokio::time::timeout(APPLY_MAX, applied).await {
            Ok(Ok(status)) if status.applied >= index => Ok(()),
            Ok(_) => Err(Error::Stopping),
            Err(_) => Err(Error::Behind),
        }
    }
}

/// Why another node did not execute a request.
enum Failure {
    /// The request had no effect and can be retried.
    NothingHappened,
    /// The request may have taken effect, or may still do so.
    Unknown(String),
    /// Nothing happened, and a retry would fail too.
    Final(Error),
}

/// Interprets the response of another node.
fn interpret<T: serde::de::DeserializeOwned>(
    response: Result<Bytes, RpcError>,
) -> Result<T, Failure> {
    let failed = |reason: String| Failure::Final(Error::Forwarded(reason.into()));
    let body = response.map_err(|error| match error {
        RpcError::NotSent { .. } => Failure::NothingHappened,
        RpcError::NoResponse { .. } => Failure::Unknown(error.to_string()),
        RpcError::UnknownPath { .. } | RpcError::Refused { .. } => failed(error.to_string()),
    })?;
    match decode_result(&body).map_err(Failure::Unknown)? {
        Ok(done) => Ok(done),
        Err(RequestError::Retry(_)) => Err(Failure::NothingHappened),
        Err(RequestError::Refused(refusal)) => Err(Failure::Final(Error::Refused(refusal))),
        Err(RequestError::Denied(reason)) => Err(Failure::Final(Error::Denied(reason.into()))),
        Err(RequestError::Failed(reason)) => Err(failed(reason)),
        Err(RequestError::OutcomeUnknown(reason)) => Err(Failure::Unknown(reason)),
    }
}
