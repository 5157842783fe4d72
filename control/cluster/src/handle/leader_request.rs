//! Requests that only the leader can execute, because they need its newest state or its memory:
//! locks, and the TTLs of sessions and checks.
//!
//! The leader executes them directly; other nodes forward them. They write to the log only if they
//! change the registry.

use std::sync::Arc;

use callboard_proto::text::Text;
use callboard_proto::{CheckId, NodeName};
use callboard_registry::{Author, Command, KvCondition, Outcome, TxnFault, TxnOp, TxnOutcome};

use crate::error::Error;
use crate::handle::Cluster;
use crate::rpc::leader_memory::{
    CheckTimers, HeartbeatOutcome, LeaderMemory, PresenceId, SessionHolder, SessionTimers,
};
use crate::rpc::{LeaderRequest, LeaderResponse, LeaderResult, ReadGuarantee, RequestError};

/// How often acquiring a lock is attempted while other clients write the key.
const ACQUIRE_ATTEMPTS: usize = 32;

impl Cluster {
    /// Acquires the lock on a key for a session. Returns false while another session holds it or
    /// its lock delay lasts.
    ///
    /// # Errors
    /// [`Error::Refused`] for an unknown session. For other errors see [`Error`].
    pub async fn acquire(
        &self,
        key: Text,
        value: Arc<[u8]>,
        flags: u64,
        session: Text,
    ) -> Result<bool, Error> {
        self.acquire_by(None, key, value, flags, session).await
    }

    /// As [`Self::acquire`], with an author for the history.
    ///
    /// # Errors
    /// As [`Self::acquire`].
    pub async fn acquire_by(
        &self,
        author: Option<Arc<Author>>,
        key: Text,
        value: Arc<[u8]>,
        flags: u64,
        session: Text,
    ) -> Result<bool, Error> {
        let request = LeaderRequest::Acquire {
            key,
            value,
            flags,
            session,
            author,
        };
        Ok(self.ask_leader(request).await? == LeaderResult::Confirmed(true))
    }

    /// Executes all operations of a transaction, or none. Locking a key fails while its lock delay
    /// lasts.
    ///
    /// # Errors
    /// See [`Error`] for whether the transaction took effect.
    pub async fn transact(&self, ops: Vec<TxnOp>) -> Result<TxnOutcome, Error> {
        self.transact_by(None, ops).await
    }

    /// As [`Self::transact`], with an author for the history.
    ///
    /// # Errors
    /// As [`Self::transact`].
    pub async fn transact_by(
        &self,
        author: Option<Arc<Author>>,
        ops: Vec<TxnOp>,
    ) -> Result<TxnOutcome, Error> {
        match self
            .ask_leader(LeaderRequest::Transact { ops, author })
            .await?
        {
            LeaderResult::Txn(outcome) => Ok(outcome),
            _ => Err(Error::unexpected_response()),
        }
    }

    /// Restarts the TTL of a session, and sets the presence that it depends on. Returns whether the
    /// session exists.
    ///
    /// # Errors
    /// When no leader can be reached.
    pub async fn renew_session(
        &self,
        timers: &dyn SessionTimers,
        id: &Text,
        holder: Option<SessionHolder>,
    ) -> Result<bool, Error> {
        let id = id.clone();
        let request = match holder {
            Some(holder) => LeaderRequest::PresentRenewal { id, holder },
            None => LeaderRequest::RenewSession { id },
        };
        let memory = LeaderMemory::of_sessions(timers);
        Ok(self.ask_leader_with(memory, request).await? == LeaderResult::Confirmed(true))
    }

    /// Restarts the TTL of a check, and sets the presence that it depends on.
    ///
    /// # Errors
    /// When no leader can be reached.
    pub async fn heartbeat(
        &self,
        timers: &dyn CheckTimers,
        node: NodeName,
        id: CheckId,
        presence: Option<PresenceId>,
    ) -> Result<HeartbeatOutcome, Error> {
        let request = match presence {
            Some(presence) => LeaderRequest::PresentHeartbeat { node, id, presence },
            None => LeaderRequest::Heartbeat { node, id },
        };
        let memory = LeaderMemory::of_checks(timers);
        match self.ask_leader_with(memory, request).await? {
            LeaderResult::Heartbeat(outcome) => Ok(outcome),
            _ => Err(Error::unexpected_response()),
        }
    }

    /// Reports that the connection of a presence has ended.
    ///
    /// # Errors
    /// When no leader can be reached, or it knows no presences.
    pub async fn presence_lost(
        &self,
        timers: &dyn CheckTimers,
        presence: PresenceId,
    ) -> Result<(), Error> {
        self.ask_leader_with(
            LeaderMemory::of_checks(timers),
            LeaderRequest::PresenceLost { presence },
        )
        .await
        .map(|_| ())
    }

    /// Starts the TTLs of checks that were just registered; known ones start again.
    ///
    /// # Errors
    /// When no leader can be reached.
    pub async fn checks_registered(
        &self,
        timers: &dyn CheckTimers,
        node: NodeName,
        ids: Vec<CheckId>,
    ) -> Result<(), Error> {
        self.ask_leader_with(
            LeaderMemory::of_checks(timers),
            LeaderRequest::ChecksRegistered { node, ids },
        )
        .await
        .map(|_| ())
    }

    /// Has the leader execute a request, and waits until this node has applied the resulting log
    /// entries.
    pub(crate) async fn ask_leader(&self, request: LeaderRequest) -> Result<LeaderResult, Error> {
        self.ask_leader_with(LeaderMemory::default(), request).await
    }

    /// As [`Self::ask_leader`], with the timers that the request uses if this node leads.
    async fn ask_leader_with(
        &self,
        memory: LeaderMemory<'_>,
        request: LeaderRequest,
    ) -> Result<LeaderResult, Error> {
        self.ensure_serving()?;

        let deadline = self.forwarder.deadline();
        loop {
            if self.is_leader() {
                match self.execute(memory, request.clone()).await {
                    Ok(response) => return Ok(response.result),
                    Err(RequestError::Retry(_)) => {}
                    Err(RequestError::Denied(reason)) => return Err(Error::Denied(reason.into())),
                    Err(RequestError::Refused(refusal)) => return Err(Error::Refused(refusal)),
                    Err(RequestError::Failed(reason) | RequestError::OutcomeUnknown(reason)) => {
                        return Err(Error::Forwarded(reason.into()));
                    }
                }
            } else if let Some(leader) = self.forwarder.remote_leader()
                && let Some(response) = self
                    .forwarder
                    .forward(leader, &request, self.own_token().as_ref())
                    .await?
            {
                return Ok(response.result);
            }

            self.forwarder.pause(deadline).await?;
        }
    }

    /// Executes a request that only the leader can serve, for this or another node. `memory` has
    /// the TTL timers of checks and sessions, which are not in the log.
    pub(crate) async fn execute(
        &self,
        memory: LeaderMemory<'_>,
        request: LeaderRequest,
    ) -> Result<LeaderResponse, RequestError> {
        if !self.is_leader() {
            return Err(RequestError::Retry(
                "this node is not the leader".to_owned(),
            ));
        }

        let missing = || RequestError::Failed("this node has no timers for the request".to_owned());
        let checks = || memory.checks.ok_or_else(missing);
        let sessions = || memory.sessions.ok_or_else(missing);

        // The index that the asking node waits for: 0 for requests that only use this node's
        // memory.
        let mut log_index = 0;
        let result = match request {
            LeaderRequest::RenewSession { id } => {
                self.confirm_renewal(sessions()?.renew_session(&id, None))
                    .await?
            }
            LeaderRequest::PresentRenewal { id, holder } => {
                self.confirm_renewal(sessions()?.renew_session(&id, Some(holder)))
                    .await?
            }
            LeaderRequest::Heartbeat { node, id } => {
                LeaderResult::Heartbeat(checks()?.renew_check(&node, &id, None))
            }
            LeaderRequest::PresentHeartbeat { node, id, presence } => {
                LeaderResult::Heartbeat(checks()?.renew_check(&node, &id, Some(presence)))
            }
            LeaderRequest::PresenceLost { presence } => {
                checks()?.lose_presence(presence);
                LeaderResult::Done
            }
            LeaderRequest::ChecksRegistered { node, ids } => {
                checks()?.checks_registered(&node, &ids);
                LeaderResult::Done
            }

            // These write to the log, but first look for lock delays in the newest state.
            LeaderRequest::Acquire {
                key,
                value,
                flags,
                session,
                author,
            } => {
                let acquired = self
                    .acquire_on_leader(author, key, value, flags, session)
                    .await?;
                log_index = self.log_index();
                LeaderResult::Confirmed(acquired)
            }
            LeaderRequest::Transact { ops, author } => {
                let outcome = self.transact_on_leader(author, ops).await?;
                log_index = self.log_index();
                LeaderResult::Txn(outcome)
            }

            LeaderRequest::Health => LeaderResult::Health(self.local_health()?),
            LeaderRequest::TransferLeadership { to } => {
                LeaderResult::Confirmed(self.transfer_leadership(to).await)
            }
            LeaderRequest::RemoveMember { raft_id, node } => {
                // The removed node receives no further log entries, so it must not wait for any:
                // the index stays 0.
                let term = self.term().ok_or(Error::NoLeader)?;
                term.remove_member(raft_id, node).await?;
                LeaderResult::Done
            }
        };
        Ok(LeaderResponse { result, log_index })
    }

    /// The holder of a lock relies on the response to a renewal. A later leader starts the TTL
    /// again, but one that has replaced this node already would not know of the renewal.
    async fn confirm_renewal(&self, exists: bool) -> Result<LeaderResult, RequestError> {
        if !self.is_sole_leader() {
            let confirmed = self
                .forwarder
                .raft
                .read_barrier(ReadGuarantee::Lease.into())
                .await;
            confirmed.map_err(|error| RequestError::Retry(error.to_string()))?;
        }
        Ok(LeaderResult::Confirmed(exists))
    }

    /// Whether a client agent may send a request: for its own checks, and to leave the cluster.
    pub(crate) fn is_for_agents(&self, request: &LeaderRequest) -> bool {
        match request {
            LeaderRequest::TransferLeadership { .. } => false,
            LeaderRequest::RemoveMember { raft_id, .. } => {
                let members = self.members();
                let is_server = members
                    .by_raft_id(*raft_id)
                    .is_some_and(|member| member.info.is_server());
                !is_server
                    && self
                        .status
                        .borrow()
                        .voters
                        .iter()
                        .all(|voter| voter.id != *raft_id)
            }
            LeaderRequest::Acquire { .. }
            | LeaderRequest::Transact { .. }
            | LeaderRequest::RenewSession { .. }
            | LeaderRequest::PresentRenewal { .. }
            | LeaderRequest::Heartbeat { .. }
            | LeaderRequest::PresentHeartbeat { .. }
            | LeaderRequest::PresenceLost { .. }
            | LeaderRequest::ChecksRegistered { .. }
            | LeaderRequest::Health => true,
        }
    }

    /// The log index up to which a node must apply entries to show everything that this one shows.
    pub(crate) fn log_index(&self) -> u64 {
        // The status follows the registry a moment later.
        let in_status = self.status.borrow().applied;
        in_status.max(self.forwarder.outcomes.last_applied())
    }

    /// Proposes a transaction unless one of its locks is delayed. Starts again if such a key
    /// changes between that check and the write.
    async fn transact_on_leader(
        &self,
        author: Option<Arc<Author>>,
        mut ops: Vec<TxnOp>,
    ) -> Result<TxnOutcome, Error> {
        for _ in 0..ACQUIRE_ATTEMPTS {
            // A key gets a lock delay when its lock is lost. The index of the checked state goes
            // into the transaction, so that the registry detects a later loss.
            let registry = self.registry();
            let seen = registry.index();
            let delayed = |key: &&Text| registry.lock_delay(key).is_some();
            let faults = ops.iter().enumerate().filter_map(|(op, operation)| {
                let key = operation.locks().filter(delayed)?;
                Some(TxnFault {
                    op,
                    what: format!("failed to lock key {key:?} due to lock delay"),
                })
            });
            let faults: Vec<TxnFault> = faults.collect();
            if !faults.is_empty() {
                return Ok(Err(faults));
            }

            for op in &mut ops {
                op.saw(seen);
            }
            // Any other outcome is a conflict: a locked key has changed since `seen`.
            if let Outcome::Txn(outcome) = self
                .propose(Command::Txn(ops.clone()).by(author.clone()))
                .await?
            {
                return Ok(outcome);
            }
        }

        // Every attempt had a conflict. Its key is not known, so all locks are reported.
        let locks = ops
            .iter()
            .enumerate()
            .filter_map(|(op, operation)| Some((op, operation.locks()?)));
        let busy = |key| format!("failed to lock key {key:?}: other clients keep writing it");
        Ok(Err(locks
            .map(|(op, key)| TxnFault {
                op,
                what: busy(key),
            })
            .collect()))
    }

    /// Proposes a lock unless it is delayed. Starts again if the key changes between that check
    /// and the write.
    async fn acquire_on_leader(
        &self,
        author: Option<Arc<Author>>,
        key: Text,
        value: Arc<[u8]>,
        flags: u64,
        session: Text,
    ) -> Result<bool, Error> {
        for _ in 0..ACQUIRE_ATTEMPTS {
            // By the index of the checked state, the registry detects a lock that is lost later.
            let registry = self.registry();
            let seen = registry.index();
            if registry.lock_delay(&key).is_some() {
                return Ok(false);
            }

            let condition = KvCondition::Acquire {
                session: session.clone(),
                seen,
            };
            let command = Command::KvSet {
                key: key.clone(),
                value: value.clone(),
                flags,
                condition,
            };
            match self.propose(command.by(author.clone())).await? {
                Outcome::Conflict => {}
                outcome => return Ok(outcome == Outcome::ConditionMet(true)),
            }
        }
        Ok(false)
    }
}
