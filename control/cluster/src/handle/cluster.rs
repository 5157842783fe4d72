//! The handle of the cluster: writes, reads with a consistency, and the state of leadership and
//! membership.

use std::collections::{BTreeMap, HashMap};
use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

use arc_swap::ArcSwap;
use callboard_consensus::{Leadership, Peer, Role, Status};
use callboard_proto::NodeName;
use callboard_proto::api::query::Consistency;
use callboard_registry::{Command, Outcome, Registry};
use parking_lot::Mutex;
use tokio::sync::{mpsc, oneshot, watch};
use tokio_util::sync::CancellationToken;

use crate::clock::Clock;
use crate::error::Error;
use crate::gossip::{Gossip, MemberInfo, MemberList, TimedBroadcast};
use crate::handle::bootstrap_promise::BootstrapPromise;
use crate::handle::health_history::HealthHistory;
use crate::handle::read_barrier::ReadBarriers;
use crate::pauses::PauseDetector;
use crate::rpc::ReadGuarantee;
use crate::tasks::Tasks;
use crate::timings::Timings;
use crate::tokens::agent_tokens::SharedTokens;
use crate::tokens::secret::Secret;
use crate::watch::Hub;
use crate::write::batch::Proposal;
use crate::write::forwarded::ForwardedWrites;
use crate::write::leader_forwarding::Forwarder;
use crate::write::quota::Quota;
use crate::write::state_hash::StateHashes;

/// The handle; clones are cheap and share one registry.
#[derive(Clone)]
pub struct Cluster {
    pub(crate) forwarder: Forwarder,
    pub(crate) read_barriers: ReadBarriers,
    pub(crate) registry: Arc<ArcSwap<Registry>>,
    pub(crate) hub: Hub,
    pub(crate) proposals: mpsc::Sender<Proposal>,
    pub(crate) status: watch::Receiver<Status>,
    pub(crate) gossip: Gossip,
    pub(crate) shared: Arc<Shared>,
}

/// The state that all clones of the handle share besides the registry.
pub(crate) struct Shared {
    pub(crate) local: MemberInfo,
    pub(crate) tokens: SharedTokens,
    pub(crate) hashes: Arc<StateHashes>,
    pub(crate) bootstrap_promise: BootstrapPromise,
    /// Locked during a change of the voters.
    pub(crate) voter_change: tokio::sync::Mutex<()>,
    /// The last known names of the voters in lower case, by identity.
    pub(crate) voter_names: Mutex<HashMap<u64, String>>,
    /// The number of the commands that each node with the log reads, as it last stated; by identity.
    pub(crate) readers: Mutex<BTreeMap<u64, u32>>,
    /// Whether this node is leaving the cluster.
    pub(crate) leaving: AtomicBool,
    /// Locked during a leave.
    pub(crate) leave: tokio::sync::Mutex<()>,
    /// Why this node had to stop its part in the cluster, if it had to.
    pub(crate) stop_reason: OnceLock<String>,
    /// Whether this node has had no leader for longer than an election takes.
    pub(crate) cut_off: watch::Sender<bool>,
    pub(crate) health_history: HealthHistory,
    pub(crate) events: Mutex<Option<mpsc::Receiver<TimedBroadcast>>>,
    pub(crate) pauses: PauseDetector,
    pub(crate) clock: Clock,
    pub(crate) quota: Quota,
    pub(crate) commit_timings: Timings,
    pub(crate) forwarded_writes: ForwardedWrites,
    pub(crate) tasks: Tasks,
    pub(crate) stop: CancellationToken,
}

/// A state of the registry for a read, with its freshness.
pub struct View {
    /// The state.
    pub registry: Arc<Registry>,
    /// Whether a leader is known.
    pub known_leader: bool,
    /// The time since the last contact with the leader.
    pub last_contact: Duration,
}

impl Cluster {
    /// Writes a command. When this returns, the write is on disk at a quorum, and every later read
    /// on this node shows it. A duty of the leader uses its [term](Self::term) instead.
    ///
    /// # Errors
    /// See [`Error`] for whether the write took effect.
    pub async fn propose(&self, command: Command) -> Result<Outcome, Error> {
        self.propose_with(self.own_token(), command).await
    }

    /// As [`Self::propose`], for a caller: if this node is a client agent, the leader checks the
    /// caller's token.
    ///
    /// # Errors
    /// See [`Error`] for whether the write took effect.
    pub async fn propose_for(&self, caller: Secret, command: Command) -> Result<Outcome, Error> {
        self.propose_with((!self.is_server()).then_some(caller), command)
            .await
    }

    /// Queues a command for the log and waits for its outcome. A refusal becomes an error.
    async fn propose_with(
        &self,
        token: Option<Secret>,
        command: Command,
    ) -> Result<Outcome, Error> {
        self.ensure_serving()?;
        self.check_quota(std::slice::from_ref(&command))?;

        // The leader converts the commands of client agents.
        let command = if self.is_server() && command.may_move_address() {
            command.keeping_addresses()
        } else {
            command
        };
        self.check_readers(std::slice::from_ref(&command))?;

        let (answer, outcome) = oneshot::channel();
        let begun = Instant::now();
        self.proposals
            .send(Proposal {
                command,
                token,
                answer,
            })
            .await
            .map_err(|_closed| Error::Stopping)?;
        let outcome = outcome.await.map_err(|_closed| Error::Stopping)??;

        if self.is_leader() {
            self.shared.commit_timings.record(begun);
        }
        match outcome {
            Outcome::Refused(refusal) => Err(Error::Refused(refusal)),
            outcome => Ok(outcome),
        }
    }

    /// How long writes that this node proposed as leader took.
    #[must_use]
    pub fn commit_timings(&self) -> &Timings {
        &self.shared.commit_timings
    }

    /// Returns a state for a read with the given consistency.
    ///
    /// # Errors
    /// [`Error::NoLeader`], except for a stale read.
    pub async fn query(&self, consistency: Consistency) -> Result<View, Error> {
        self.query_within(consistency, None).await
    }

    /// Returns a state for a read. A stale read becomes a default one when the last contact with
    /// the leader is longer ago than `stale_max`.
    ///
    /// # Errors
    /// [`Error::NoLeader`], unless the read stays a stale one. Those of
    /// [`Self::ensure_serving`].
    pub async fn query_within(
        &self,
        consistency: Consistency,
        stale_max: Option<Duration>,
    ) -> Result<View, Error> {
        self.ensure_serving()?;

        let (known_leader, last_contact) = self.forwarder.last_contact();
        let stale = consistency == Consistency::Stale;
        if stale && stale_max.is_none_or(|max| last_contact <= max) {
            return Ok(View {
                registry: self.registry(),
                known_leader,
                last_contact,
            });
        }

        // A stale read arrives here only if the state is too old, and then becomes a default one.
        let guarantee = match consistency {
            Consistency::Consistent => Some(ReadGuarantee::Quorum),
            // No other node can have replaced this leader, so there is nothing to confirm.
            Consistency::Stale | Consistency::Leader if self.is_sole_leader() => None,
            Consistency::Stale | Consistency::Leader => Some(ReadGuarantee::Lease),
        };
        if let Some(guarantee) = guarantee {
            // Boxed, because it would be most of the state of every read.
            Box::pin(self.read_barriers.wait(guarantee)).await?;
        }

        Ok(View {
            registry: self.registry(),
            known_leader: true,
            last_contact: Duration::ZERO,
        })
    }

    /// No other node can replace the only voter as leader, so its state is always current once it
    /// is ready.
    pub(crate) fn is_sole_leader(&self) -> bool {
        let status = self.status.borrow();
        status.ready && status.is_only_voter()
    }

    /// The newest state on this node, without contacting the leader.
    #[must_use]
    pub fn registry(&self) -> Arc<Registry> {
        self.registry.load_full()
    }

    /// The quota of the registry.
    #[must_use]
    pub fn quota(&self) -> &Quota {
        &self.shared.quota
    }

    /// On the leader, refuses commands of which one would add to a full registry.
    pub(crate) fn check_quota(&self, commands: &[Command]) -> Result<(), Error> {
        if self.is_leader() {
            self.shared
                .quota
                .admit(&self.registry.load(), || self.members(), commands)?;
        }
        Ok(())
    }

    /// The owner of the tasks that run until [`Self::shutdown`]. The node must end when one of them
    /// fails.
    #[must_use]
    pub fn tasks(&self) -> &Tasks {
        &self.shared.tasks
    }

    /// Where readers wait for changes.
    #[must_use]
    pub fn hub(&self) -> &Hub {
        &self.hub
    }

    /// Whether this node is the leader and has applied all entries of earlier leaders.
    #[must_use]
    pub fn is_leader(&self) -> bool {
        self.status.borrow().ready
    }

    /// Why this node had to stop its part in the cluster: a running member has the same identity,
    /// or its data is outdated.
    #[must_use]
    pub fn stop_reason(&self) -> Option<String> {
        self.shared.stop_reason.get().cloned()
    }

    /// Whether the log of this node was damaged, and a leader has not repaired it yet.
    #[must_use]
    pub fn is_repairing(&self) -> bool {
        self.forwarder.raft.is_repairing()
    }

    /// Fails if this node knows that its registry is not that of its cluster.
    ///
    /// # Errors
    /// [`Error::Diverged`] or [`Error::Displaced`].
    pub fn ensure_serving(&self) -> Result<(), Error> {
        self.forwarder.ensure_serving()
    }

    /// The time of day.
    #[must_use]
    pub fn clock(&self) -> &Clock {
        &self.shared.clock
    }

    /// Whether the registry of this node differs from the leader's.
    #[must_use]
    pub fn is_diverged(&self) -> bool {
        self.forwarder.raft.is_diverged()
    }

    /// Whether this node has applied no log entry since a recovery by `peers.json`.
    #[must_use]
    pub fn is_recovering(&self) -> bool {
        self.forwarder.raft.is_recovering()
    }

    /// The state of the consensus engine.
    #[must_use]
    pub fn status(&self) -> Status {
        self.status.borrow().clone()
    }

    /// Follows the state of the consensus engine. Its log indexes are current, but their changes
    /// wake no receiver.
    #[must_use]
    pub fn subscribe(&self) -> watch::Receiver<Status> {
        self.status.clone()
    }

    /// Follows which node leads; it changes only with the leader.
    #[must_use]
    pub fn leadership(&self) -> watch::Receiver<Leadership> {
        self.forwarder.raft.subscribe_leadership()
    }

    /// The name of a peer, if gossip knows it.
    #[must_use]
    pub fn name_of(&self, peer: &Peer) -> Option<NodeName> {
        self.members()
            .by_raft_id(peer.id)
            .map(|member| member.name.clone())
    }

    /// The identity of this node in the Raft log: a random number, generated once and never reused.
    #[must_use]
    pub fn node_id(&self) -> u64 {
        self.forwarder.raft.node_id()
    }

    /// The id of the cluster; empty until this node has contact with a leader.
    #[must_use]
    pub fn id(&self) -> String {
        self.gossip
            .statement(self.node_id())
            .map(|statement| statement.cluster)
            .unwrap_or_default()
    }

    /// This node's description of itself, as other members see it.
    #[must_use]
    pub fn local_member(&self) -> &MemberInfo {
        &self.shared.local
    }

    /// The members, including this node.
    #[must_use]
    pub fn members(&self) -> Arc<MemberList> {
        self.gossip.members()
    }

    /// Gossip: joining, broadcasts, and changes of the member list.
    #[must_use]
    pub fn gossip(&self) -> &Gossip {
        &self.gossip
    }

    /// The leader's address as `host:port`; empty while no leader is known.
    #[must_use]
    pub fn leader_address(&self) -> String {
        // Responses of a quorum may be late on a busy machine: a leader that lost its quorum has no
        // `leader` in its status.
        let (known, _) = self.forwarder.last_contact();
        let status = self.status.borrow();
        let leader = status
            .leader
            .as_ref()
            .filter(|_| known || (status.role == Role::Leader && self.ensure_serving().is_ok()));
        leader
            .map(|leader| self.address_of(leader))
            .unwrap_or_default()
    }

    /// The addresses of the voters.
    #[must_use]
    pub fn voter_addresses(&self) -> Vec<String> {
        self.status
            .borrow()
            .voters
            .iter()
            .map(|voter| self.address_of(voter))
            .collect()
    }

    pub(crate) fn address_of(&self, peer: &Peer) -> String {
        if peer.id == self.node_id() {
            return self.shared.local.rpc.to_string();
        }
        self.forwarder
            .client
            .addresses
            .of(peer)
            .map_or_else(|| peer.address.clone(), |address| address.to_string())
    }

    /// The gossip address of this node.
    pub(crate) fn gossip_address(&self) -> SocketAddr {
        self.shared.local.gossip
    }

    /// The user events that gossip receives; `None` after the first call.
    #[must_use]
    pub fn take_events(&self) -> Option<mpsc::Receiver<TimedBroadcast>> {
        self.shared.events.lock().take()
    }

    /// Whether this node is leaving the cluster, and must not be registered again.
    #[must_use]
    pub fn is_leaving(&self) -> bool {
        self.shared.leaving.load(Ordering::Relaxed)
    }

    /// Stops the node's part in the cluster. Acknowledged writes are safe.
    pub async fn shutdown(&self) {
        self.shared.stop.cancel();
        self.forwarder.raft.shutdown().await;
    }
}
