//! The handle with which a leader does its duties.
//!
//! A leader decides from its own memory, such as TTL timers and its list of members. That memory is
//! worthless once another server leads. So a duty gets a [`LeaderTerm`] instead of the [`Cluster`]:
//! its writes are never forwarded, and the log accepts them in that term only.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use callboard_consensus::{Raft, Status, WithoutLease};
use callboard_registry::{Command, Outcome, Registry};
use futures_util::future::try_join;
use tokio_util::sync::CancellationToken;

use crate::clock::Clock;
use crate::error::Error;
use crate::gossip::{Gossip, MemberInfo};
use crate::handle::Cluster;
use crate::handle::voter_change::VoterChange;
use crate::pauses::Pause;
use crate::rpc::RequestError;
use crate::watch::Hub;
use crate::write::{batch, log_entry};

/// How long clients get to return after a long pause, where no TTL says how long they need.
const RETURN_AFTER_PAUSE: Duration = Duration::from_secs(60);

/// One term of this node as the leader.
pub struct LeaderTerm {
    /// Private, because its writes are forwarded.
    cluster: Cluster,
    number: u64,
}

impl Cluster {
    /// The present term, if [this node leads](Self::is_leader).
    #[must_use]
    pub fn term(&self) -> Option<LeaderTerm> {
        let number = term_as_leader(&self.status.borrow())?;
        Some(LeaderTerm {
            cluster: self.clone(),
            number,
        })
    }

    /// Waits until [`Self::term`] differs from `known`, and updates that. Returns false when the
    /// consensus engine has stopped.
    pub async fn term_change(&self, known: &mut Option<LeaderTerm>) -> bool {
        let is_running = self.until_not(known.as_ref().map(|term| term.number)).await;
        *known = self.term();
        is_running
    }

    /// Runs `duty` anew in each term of this node as the leader, until `stop` is cancelled.
    pub async fn while_leader<F: Future<Output = ()>>(
        &self,
        stop: CancellationToken,
        duty: impl Fn(LeaderTerm) -> F,
    ) {
        let terms = async {
            while self.until_not(None).await {
                let Some(term) = self.term() else { continue };
                tokio::select! {
                    biased;
                    _ = self.until_not(Some(term.number)) => {}
                    () = duty(term) => {}
                }
            }
        };
        stop.run_until_cancelled(terms).await;
    }

    /// Terms are compared, because a task may miss the time between two terms of this node.
    async fn until_not(&self, term: Option<u64>) -> bool {
        let mut status = self.status.clone();
        let changed = status.wait_for(|status| term_as_leader(status) != term);
        changed.await.is_ok()
    }
}

fn term_as_leader(status: &Status) -> Option<u64> {
    status.ready.then_some(status.term)
}

impl LeaderTerm {
    /// Writes a command in this term.
    ///
    /// # Errors
    /// As [`Self::propose_all`], and if the registry refuses the command.
    pub async fn propose(&self, command: Command) -> Result<(), Error> {
        match self.propose_all(&[command]).await?.pop() {
            Some(Outcome::Refused(refusal)) => Err(Error::Refused(refusal)),
            _ => Ok(()),
        }
    }

    /// Writes commands in this term, and returns their outcomes. They share a log entry unless they
    /// are too many for one. The quota of the registry does not apply.
    ///
    /// # Errors
    /// When the term is over, or no quorum has responded recently. See [`Error`] for whether a
    /// write took effect.
    pub async fn propose_all(&self, commands: &[Command]) -> Result<Vec<Outcome>, Error> {
        if commands.is_empty() {
            return Ok(Vec::new());
        }
        self.cluster.ensure_serving()?;
        #[cfg(feature = "bugs")]
        if callboard_consensus::bugs::Bug::StaleExpiry.is_on() {
            let writes = commands.iter().map(|it| self.cluster.propose(it.clone()));
            return futures_util::future::try_join_all(writes).await;
        }
        // The log would refuse the entry too, but its outcome would count as unknown.
        if self.is_over() {
            return Err(Error::NoLeader);
        }
        self.cluster.check_readers(commands)?;

        let entry = log_entry::encode(commands).expect("commands are plain data and always encode");
        if batch::must_split(&entry, commands) {
            let (first, second) = commands.split_at(commands.len() / 2);
            let halves = try_join(self.propose_all(first), self.propose_all(second));
            let (mut outcomes, later) = Box::pin(halves).await?;
            outcomes.extend(later);
            return Ok(outcomes);
        }

        // An expiry that waited could be written after the heartbeat that is meant to undo it.
        let begun = Instant::now();
        let written = self
            .cluster
            .forwarder
            .propose(entry, self.number, WithoutLease::Refuse)
            .await;
        let written = written.map_err(|error| match error {
            callboard_consensus::Error::NotLeader { .. } => Error::NoLeader,
            error => Error::Propose(Arc::new(error)),
        })?;
        self.cluster.commit_timings().record(begun);
        batch::outcomes(&written.answer)
    }

    /// The number of the term.
    #[must_use]
    pub fn number(&self) -> u64 {
        self.number
    }

    /// Whether this node knows that the term is over, or that it has lost its quorum.
    #[must_use]
    pub fn is_over(&self) -> bool {
        term_as_leader(&self.cluster.status.borrow()) != Some(self.number)
    }

    /// The last time in which this node could not hear, up to `now`, which is the present time.
    #[must_use]
    pub fn last_pause(&self, now: Instant) -> Option<Pause> {
        #[cfg(feature = "bugs")]
        if callboard_consensus::bugs::Bug::StaleExpiry.is_on() {
            return None;
        }
        self.cluster.shared.pauses.last_pause(now)
    }

    /// Whether this node could not hear so recently that its clients may not have returned. Nothing
    /// may then be removed for its absence.
    #[must_use]
    pub fn has_just_resumed(&self) -> bool {
        let now = Instant::now();
        self.last_pause(now)
            .is_some_and(|pause| now < pause.ended + pause.length.min(RETURN_AFTER_PAUSE))
    }

    /// As [`Cluster::registry`].
    #[must_use]
    pub fn registry(&self) -> Arc<Registry> {
        self.cluster.registry()
    }

    /// As [`Cluster::hub`].
    #[must_use]
    pub fn hub(&self) -> &Hub {
        self.cluster.hub()
    }

    pub(crate) fn clock(&self) -> &Clock {
        self.cluster.clock()
    }

    pub(crate) fn status(&self) -> Status {
        self.cluster.status()
    }

    pub(crate) fn gossip(&self) -> &Gossip {
        self.cluster.gossip()
    }

    pub(crate) fn local_member(&self) -> &MemberInfo {
        self.cluster.local_member()
    }

    pub(crate) fn cluster_id(&self) -> String {
        self.cluster.id()
    }

    /// For changes of learners and addresses, which the engine never forwards.
    pub(crate) fn raft(&self) -> &Raft {
        &self.cluster.forwarder.raft
    }

    /// As [`Cluster::change_voters`].
    pub(crate) async fn change_voters(&self, change: VoterChange) -> Result<(), RequestError> {
        self.cluster.change_voters(change).await
    }

    /// As [`Cluster::responds`].
    pub(crate) fn responds(&self, raft_id: u64) -> bool {
        self.cluster.responds(raft_id)
    }

    /// The last known names of the voters in lower case, by identity.
    pub(crate) fn voter_names(&self) -> HashMap<u64, String> {
        self.cluster.shared.voter_names.lock().clone()
    }

    /// Records since when each server has had its health. Returns whether that is known.
    pub(crate) fn record_server_health(&self) -> bool {
        self.cluster.local_health().is_ok()
    }
}
