//! The handle to the replicated log on this node: propose, read barrier, messages from other nodes.
//!
//! It translates between bytes and the engine, and limits how many proposals may wait. Cheap to
//! clone; used by the control node's cluster module.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use bytes::Bytes;
use openraft::async_runtime::WatchReceiver as _;
use openraft::errors::{
    ClientWriteError, ForwardReason, ForwardToLeader, LinearizableReadError, RaftError,
};
use openraft::impls::ProgressResponder;
use openraft::impls::leader_id_adv::LeaderId;
use openraft::raft::{AppendEntriesRequest, ClientWriteResponse, VoteResponse};
use openraft::{BasicNode, LinearizerOption, LogIdOptionExt as _, ReadPolicy};
use parking_lot::Mutex;
use tokio::sync::{Semaphore, oneshot, watch};
use tokio::time::Instant;
use tracing::{error, info, warn};

use crate::abstention::Abstention;
use crate::checkpoint::CheckpointStore;
use crate::checkpoint_transfer::CheckpointReceiver;
use crate::codec::{decode, encode};
use crate::data_dir::DataDir;
use crate::engine_slot::EngineSlot;
use crate::era;
use crate::error::Error;
use crate::folder::unblock;
use crate::fork::ForkCheck;
use crate::log::LogStore;
use crate::maintenance::Checkpointer;
use crate::messages::{AppendResponse, VoteRequest};
use crate::options::Options;
use crate::published_status::PublishedStatus;
use crate::quorum::leads_others;
use crate::responses::Responses;
use crate::state::{Applied, Engine};
use crate::status::{Follower, Leadership, Peer, Role, Status};
use crate::timers::QuietUntil;
use crate::transport::Rpc;
use crate::types::{Data, Types, Vote};

/// The interval at which a proposal is retried while a new leader is not ready yet.
pub(crate) const SETTLE_STEP: Duration = Duration::from_millis(20);

/// For this many leases after a transfer, the leader calls no election. It has a reason to step
/// down, so every other voter gets its turn first.
const TRANSFER_LEASES: u32 = 3;

/// The unit in which bytes of waiting proposals are counted.
pub(crate) const BYTES_UNIT: usize = 1024;

/// How a read makes sure that this node still leads.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Barrier {
    /// A quorum responded within the lease. No round trip while the leader is in contact; relies on
    /// clocks that run at about the same speed.
    Lease,
    /// A quorum responds after the call. One round trip, shared by all waiting reads.
    Quorum,
}

/// What a leader does with a proposal when no quorum has acknowledged it recently.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum WithoutLease {
    /// It tries again for a while. Later proposals may overtake this one.
    Wait,
    /// It fails with [`Error::NoQuorum`] at once.
    Refuse,
}

/// The result of a proposal.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Proposed {
    /// The machine's response.
    pub answer: Vec<u8>,
    /// The index of the entry in the log. The state of a node that has applied up to here includes
    /// its effect.
    pub log_index: u64,
}

/// The handle. Dropping the last one stops the node abruptly; [`Raft::shutdown`] is the orderly
/// way.
#[derive(Clone)]
pub struct Raft {
    pub(crate) shared: Arc<Shared>,
}

pub(crate) struct Shared {
    pub(crate) node_id: u64,
    pub(crate) engine: Arc<EngineSlot>,
    pub(crate) forks: ForkCheck,
    pub(crate) applied: Arc<Applied>,
    pub(crate) log: LogStore,
    pub(crate) checkpoints: Arc<CheckpointStore>,
    pub(crate) options: Arc<Options>,
    pub(crate) status: watch::Receiver<Status>,
    pub(crate) changes: watch::Receiver<Status>,
    pub(crate) abstention: Arc<Abstention>,
    /// Locked during a change of the members.
    pub(crate) changing: tokio::sync::Mutex<()>,
    pub(crate) quiet: QuietUntil,
    pub(crate) responses: Responses,
    pub(crate) leadership: watch::Receiver<Leadership>,
    pub(crate) proposals: Semaphore,
    /// In units of [`BYTES_UNIT`].
    pub(crate) proposal_bytes: Semaphore,
    pub(crate) checkpointer: Checkpointer,
    pub(crate) dir: Mutex<Option<DataDir>>,
    /// Whether the log and the checkpoints are outdated.
    pub(crate) outdated: AtomicBool,
    /// Set on a node that keeps no log.
    pub(crate) observer: Option<PublishedStatus>,
    /// Ends the background task when the last handle is dropped.
    pub(crate) _alive: oneshot::Sender<()>,
}

impl Raft {
    pub(crate) fn new(shared: Shared) -> Self {
        Self {
            shared: Arc::new(shared),
        }
    }

    /// This node's identity.
    #[must_use]
    pub fn node_id(&self) -> u64 {
        self.shared.node_id
    }

    pub(crate) fn engine(&self) -> Engine {
        self.shared.engine.get()
    }

    /// Makes bytes durable on a quorum, applies them, and returns the machine's response and the
    /// index of the entry.
    ///
    /// Dropping the future does not withdraw the proposal.
    ///
    /// # Errors
    /// [`Error::NotLeader`], [`Error::NoQuorum`], [`Error::Busy`] and [`Error::TooLarge`]: nothing
    /// was accepted. [`Error::OutcomeUnknown`] and [`Error::Fatal`]: the proposal may or may not
    /// take effect.
    pub async fn propose(&self, data: Vec<u8>) -> Result<Proposed, Error> {
        self.propose_as(data, None, WithoutLease::Wait).await
    }

    /// As [`Self::propose`], but only as the leader of a term: a proposal that its caller has given
    /// up cannot take effect when this node leads again later.
    ///
    /// # Errors
    /// As [`Self::propose`]; [`Error::NotLeader`] too when this node leads in another term.
    pub async fn propose_in_term(
        &self,
        data: Vec<u8>,
        term: u64,
        without_lease: WithoutLease,
    ) -> Result<Proposed, Error> {
        self.propose_as(data, Some(term), without_lease).await
    }

    /// Proposes `data` as a log entry, and waits for the machine's response to it. With a `term`,
    /// it succeeds only if this node leads in that term.
    async fn propose_as(
        &self,
        data: Vec<u8>,
        term: Option<u64>,
        without_lease: WithoutLease,
    ) -> Result<Proposed, Error> {
        let Shared {
            options,
            proposals,
            proposal_bytes,
            ..
        } = &*self.shared;
        if data.len() > options.entry_max {
            return Err(Error::TooLarge {
                len: data.len(),
                max: options.entry_max,
            });
        }

        // The permits bound the memory of waiting proposals, and are held until the response.
        let Ok(_count_permit) = proposals.try_acquire() else {
            return Err(Error::Busy {
                what: "proposals",
                max: options.proposals_max,
            });
        };
        let units = data.len().div_ceil(BYTES_UNIT).max(1);
        let Ok(_bytes_permit) =
            proposal_bytes.try_acquire_many(u32::try_from(units).unwrap_or(u32::MAX))
        else {
            return Err(Error::Busy {
                what: "bytes of proposals",
                max: options.proposal_bytes_max,
            });
        };

        let data = Data(Bytes::from(data));
        let give_up = Instant::now() + options.settle_max;
        loop {
            let error = match self.write(data.clone(), term).await {
                Ok(done) => {
                    return Ok(Proposed {
                        answer: done.data,
                        log_index: done.log_id.index,
                    });
                }
                Err(RaftError::APIError(ClientWriteError::ForwardToLeader(ForwardToLeader {
                    reason: ForwardReason::LeaseExpired,
                    ..
                }))) => Error::NoQuorum,
                Err(error) => return Err(self.refused(error)),
            };

            // Only a leader without a lease gets here. A new leader has none until a quorum has
            // acknowledged it, which takes milliseconds, so the proposal is retried for a while.
            if without_lease == WithoutLease::Refuse || Instant::now() + SETTLE_STEP > give_up {
                return Err(error);
            }
            tokio::time::sleep(SETTLE_STEP).await;
        }
    }

    async fn write(
        &self,
        data: Data,
        term: Option<u64>,
    ) -> Result<ClientWriteResponse<Types>, RaftError<Types, ClientWriteError<Types>>> {
        let engine = self.engine();
        let Some(term) = term else {
            return engine.client_write(data).await;
        };

        let (responder, written) = ProgressResponder::complete_only();
        let leader = LeaderId {
            term,
            node_id: self.node_id(),
        };
        engine
            .write(data)
            .responder(responder)
            .with_leader(leader)
            .await
            .map_err(RaftError::Fatal)?;
        // Without a response, the engine has stopped.
        written
            .await
            .unwrap_or(Err(ClientWriteError::LogEntryDiscarded(
                ForwardToLeader::empty(),
            )))
            .map_err(RaftError::APIError)
    }

    /// Waits until this node's state includes every write acknowledged before the call. Returns the
    /// log index from which this holds: another node that has applied up to there includes them
    /// too.
    ///
    /// # Errors
    /// When this node does not lead, or cannot confirm it with a quorum within a lease.
    pub async fn read_barrier(&self, barrier: Barrier) -> Result<u64, Error> {
        let option = match barrier {
            // Waits for a round of heartbeats instead of failing when the lease has just expired.
            Barrier::Lease => LinearizerOption::new(None, true),
            Barrier::Quorum => ReadPolicy::ReadIndex.into(),
        };
        match self.engine().ensure_linearizable(option).await {
            Ok(read) => Ok(read.index()),
            Err(RaftError::APIError(LinearizableReadError::ForwardToLeader(to))) => {
                Err(not_leader(to))
            }
            Err(RaftError::APIError(LinearizableReadError::QuorumNotEnough(_))) => {
                Err(Error::NoQuorum)
            }
            Err(RaftError::Fatal(fatal)) => Err(self.stopped(&fatal)),
        }
    }

    /// The last entry that this node has both applied and stored, 0 without a data directory. The
    /// entry cannot be truncated later: only a recovery removes applied entries, and during one
    /// this is 0.
    #[must_use]
    pub fn kept_index(&self) -> u64 {
        if self.is_recovering() {
            return 0;
        }
        self.shared
            .status
            .borrow()
            .applied
            .min(self.shared.log.last_durable())
    }

    /// The last entry that this node has stored, 0 without a data directory.
    #[must_use]
    pub fn stored_index(&self) -> u64 {
        self.shared.log.last_durable()
    }

    /// How long the current write to the log file has been running; zero between writes and without
    /// a data directory. On a disk that hangs, it grows without an error.
    #[must_use]
    pub fn write_time(&self) -> Duration {
        self.shared.log.write_time()
    }

    /// The last entry in the log of this node, 0 when it is empty. Unlike [`Status::last_log`], it
    /// includes every entry that this node has acknowledged to a leader.
    #[must_use]
    pub fn last_index(&self) -> u64 {
        let logged = self.shared.log.last().map_or(0, |last| last.index);
        logged.max(self.shared.status.borrow().applied)
    }

    pub(crate) fn options(&self) -> Arc<Options> {
        Arc::clone(&self.shared.options)
    }

    /// The current status.
    #[must_use]
    pub fn status(&self) -> Status {
        self.shared.status.borrow().clone()
    }

    /// Subscribes to the status; a new value replaces an unread one.
    #[must_use]
    pub fn subscribe(&self) -> watch::Receiver<Status> {
        self.shared.status.clone()
    }

    /// As [`Self::subscribe`], but writes do not wake the receiver: `last_log`, `committed`,
    /// `applied` and `matched` can be read from it and must not be waited for.
    #[must_use]
    pub fn subscribe_changes(&self) -> watch::Receiver<Status> {
        self.shared.changes.clone()
    }

    /// Whether the log was damaged and may lack entries that this node acknowledged. The node
    /// neither votes nor leads until a leader has sent them again.
    #[must_use]
    pub fn is_repairing(&self) -> bool {
        self.shared.abstention.is_repairing()
    }

    /// Whether this node has applied no entry since a recovery. Its history may still be replaced
    /// by the leader's.
    #[must_use]
    pub fn is_recovering(&self) -> bool {
        era::is_recovering(&self.engine().metrics().borrow_watched())
    }

    /// Whether this process has replaced its history with the leader's, which may be shorter.
    #[must_use]
    pub fn has_discarded_history(&self) -> bool {
        self.shared.engine.has_discarded.load(Ordering::Acquire)
    }

    /// Whether the state is known to differ from the leader's, and has not been replaced yet.
    #[must_use]
    pub fn is_diverged(&self) -> bool {
        *self.shared.applied.diverged.borrow()
    }

    /// Subscribes to changes of the leader only.
    #[must_use]
    pub fn subscribe_leadership(&self) -> watch::Receiver<Leadership> {
        self.shared.leadership.clone()
    }

    /// How long a leader keeps its lease after a quorum last responded.
    #[must_use]
    pub fn lease(&self) -> Duration {
        self.shared.options.election_max
    }

    /// On a leader: the time since a quorum last responded; zero for the only voter. `None` on
    /// other nodes, and before the first response.
    #[must_use]
    pub fn quorum_silence(&self) -> Option<Duration> {
        let metrics = self.engine().metrics();
        let metrics = metrics.borrow_watched();
        match leads_others(&metrics) {
            Some((_, answered)) => answered.map(|answered| answered.elapsed()),
            None => (metrics.state == openraft::ServerState::Leader).then_some(Duration::ZERO),
        }
    }

    /// The leader's view of the other members; empty when this node does not lead. It changes with
    /// every response of a member, so it can be read but not subscribed to.
    #[must_use]
    pub fn followers(&self) -> Vec<Follower> {
        Follower::read_all(&self.engine().metrics().borrow_watched())
    }

    /// When this node sent the last message to which a member has responded. It is current on a
    /// leader, and on a voter that has none.
    #[must_use]
    pub fn last_response(&self, member: u64) -> Option<Instant> {
        self.shared.responses.last(member)
    }

    /// Takes a checkpoint and returns the index of the last entry that it covers, once it is
    /// durable.
    ///
    /// # Errors
    /// When it cannot be written (no data is lost), or when the node stops meanwhile.
    pub async fn checkpoint_now(&self) -> Result<u64, Error> {
        let mut status = self.shared.status.clone();
        let wanted = status.borrow().applied;
        self.shared.checkpointer.take().await?;
        let noted = status
            .wait_for(|status| status.checkpoint >= wanted || status.role == Role::Stopped)
            .await;
        match noted {
            Ok(status) if status.checkpoint >= wanted => Ok(status.checkpoint),
            Ok(status) => Err(Error::Fatal {
                reason: status.fatal.clone().unwrap_or_else(shut_down),
            }),
            Err(_) => Err(Error::Fatal {
                reason: shut_down(),
            }),
        }
    }

    /// Asks a voter to take over leadership. Returns immediately; subscribe to the status to see
    /// the change. If no other node takes over, this one stands for election again.
    ///
    /// # Errors
    /// When the node stopped.
    pub async fn transfer_leader(&self, to: u64) -> Result<(), Error> {
        self.shared.quiet.extend(self.lease() * TRANSFER_LEASES);
        self.engine()
            .trigger()
            .transfer_leader(to)
            .await
            .map_err(|fatal| self.stopped(&fatal))
    }

    /// Handles a message that another node's [`crate::Transport::call`] sent.
    ///
    /// # Errors
    /// When the message cannot be decoded, or this node has stopped.
    pub async fn answer(&self, rpc: Rpc, body: &[u8]) -> Result<Vec<u8>, Error> {
        match rpc {
            Rpc::Append | Rpc::Heartbeat => encode(&self.append(decode(body)?).await?),
            Rpc::Vote | Rpc::PreVote => encode(&self.vote(rpc, decode(body)?).await?),
            Rpc::TransferLeader if self.is_repairing() || self.is_diverged() => {
                Err(Error::Repairing)
            }
            Rpc::TransferLeader => {
                // The lease is given up, so the election timeout counts from now on.
                self.shared.quiet.extend(Duration::ZERO);
                let answer = self.engine().handle_transfer_leader(decode(body)?).await;
                encode(&answer.map_err(|fatal| self.stopped(&fatal))?)
            }
        }
    }

    /// Handles a leader's entries or heartbeat.
    async fn append(
        &self,
        mut request: AppendEntriesRequest<Types>,
    ) -> Result<AppendResponse, Error> {
        let Shared {
            forks,
            abstention,
            quiet,
            log,
            ..
        } = &*self.shared;

        // The entries must directly follow `prev_log_id`. The engine would store them after a
        // gap.
        let expected = request.prev_log_id.next_index();
        if let Some(first) = request
            .entries
            .first()
            .map(|entry| entry.log_id.index)
            .filter(|first| *first != expected)
        {
            return Err(Error::Malformed {
                reason: format!("entry {first} in the place of entry {expected}"),
            });
        }

        // The engine trusts committed entries without comparing them, so look for a fork first.
        let mentioned = request
            .entries
            .iter()
            .map(|entry| entry.log_id)
            .chain(request.prev_log_id);
        let engine = forks.admit(request.vote, mentioned.chain(request.leader_commit))?;
        let completes_repair = abstention.is_repaired_by(&request);

        // A node whose state differs from the leader's stores entries but must not apply them, so
        // its engine is not told what is committed. The exception is a node that has discarded its
        // history and applied nothing since: it can apply the log from its beginning.
        if self.is_diverged() && engine.metrics().borrow_watched().last_applied.is_some() {
            request.leader_commit = None;
        }

        let last = request.last_log_id();
        let result = engine
            .append_entries(request)
            .await
            .map_err(|error| self.failed(error))?;
        let answer = AppendResponse::new(&result, last);

        // The sender is the current leader, so this node calls no election during its lease.
        if !matches!(answer, AppendResponse::HigherVote(_)) {
            quiet.extend(self.lease());
        }

        // A node whose log was damaged may vote again once it has the lost entries back. That is
        // recorded on disk first, after the entries themselves.
        if completes_repair && answer == AppendResponse::Success {
            log.repaired(true).await.map_err(|error| Error::Fatal {
                reason: error.to_string(),
            })?;
            if abstention.end_repair() {
                info!("the log has been repaired; this server votes again");
            }
        }
        Ok(answer)
    }

    async fn vote(&self, rpc: Rpc, request: VoteRequest) -> Result<VoteResponse<Types>, Error> {
        let Shared {
            abstention, log, ..
        } = &*self.shared;
        let engine = self.engine();
        if !abstention.may_vote(request.leadership_transfer) {
            return Ok(VoteResponse::new(
                log.vote().unwrap_or(Vote::new(0, self.node_id())),
                log.last(),
                false,
            ));
        }

        let request = request.for_engine(log.vote());
        let answer = if rpc == Rpc::Vote {
            engine.vote(request).await
        } else {
            engine.pre_vote(request).await
        };
        answer.map_err(|error| self.failed(error))
    }

    /// Starts to receive a checkpoint of `total` bytes that another node's
    /// [`crate::Transport::send_checkpoint`] announced with `head`.
    ///
    /// # Errors
    /// When the head cannot be decoded or nothing can be stored.
    pub fn receive_checkpoint(&self, head: &[u8], total: u64) -> Result<CheckpointReceiver, Error> {
        let vote: Vote = decode(head)?;
        let incoming = self
            .shared
            .checkpoints
            .receive(total)
            .map_err(Error::ReceiveCheckpoint)?;
        Ok(CheckpointReceiver::new(
            self.shared.forks.clone(),
            vote,
            incoming,
        ))
    }

    /// Stops the node. When this returns, acknowledged writes are on disk and the data directory is
    /// unlocked.
    pub async fn shutdown(&self) {
        self.shared.engine.shutdown().await;
        if let Some(observer) = &self.shared.observer {
            observer.stop();
        }

        let checkpoints = Arc::clone(&self.shared.checkpoints);
        // Waits for a checkpoint that is being written.
        // This fails only if the runtime is stopping too.
        let _ = unblock(checkpoints.folder(), move || checkpoints.close()).await;
        self.shared.log.close().await;

        // The lock is released last, when nothing writes to the directory any more.
        let mut dir = self.shared.dir.lock();
        if let Some(dir) = dir.take()
            && self.shared.outdated.load(Ordering::Relaxed)
        {
            match dir.set_aside() {
                Ok(folder) => {
                    warn!(
                        folder = %folder.display(),
                        "moved the outdated log aside; the node will start as a new one"
                    );
                }
                Err(error) => error!(
                    error = &error as &dyn std::error::Error,
                    "moving the outdated log aside failed; delete the data directory"
                ),
            }
        }
    }

    /// Makes [`Self::shutdown`] move the log and the checkpoints aside: they are older than what
    /// this node acknowledged, so it must not vote with them again.
    pub fn discard_at_shutdown(&self) {
        self.shared.outdated.store(true, Ordering::Relaxed);
    }

    pub(crate) fn refused(&self, error: RaftError<Types, ClientWriteError<Types>>) -> Error {
        match error {
            RaftError::Fatal(fatal) => self.stopped(&fatal),
            RaftError::APIError(ClientWriteError::ForwardToLeader(to)) => not_leader(to),
            RaftError::APIError(ClientWriteError::LogEntryDiscarded(to)) => {
                Error::OutcomeUnknown { leader: peer(to) }
            }
            RaftError::APIError(error) => Error::Membership {
                reason: error.to_string(),
            },
        }
    }

    fn failed(&self, error: RaftError<Types>) -> Error {
        match error {
            RaftError::Fatal(fatal) => self.stopped(&fatal),
            RaftError::APIError(never) => match never {},
        }
    }

    pub(crate) fn stopped(&self, fatal: &openraft::errors::Fatal<Types>) -> Error {
        Error::Fatal {
            reason: fatal.to_string(),
        }
    }
}

fn shut_down() -> String {
    "the node was shut down".to_owned()
}

fn peer(to: ForwardToLeader<Types>) -> Option<Peer> {
    to.leader_id.map(|id| Peer {
        id,
        address: to.leader_node.map(|node| node.addr).unwrap_or_default(),
    })
}

fn not_leader(to: ForwardToLeader<Types>) -> Error {
    match to.reason {
        ForwardReason::LeaseExpired => Error::NoQuorum,
        ForwardReason::NotLeader | ForwardReason::LeadershipTransfer => {
            Error::NotLeader { leader: peer(to) }
        }
    }
}

/// The initial members of a cluster, in the engine's form.
pub(crate) fn nodes(peers: &[Peer]) -> BTreeMap<u64, BasicNode> {
    peers
        .iter()
        .map(|peer| (peer.id, BasicNode::new(&peer.address)))
        .collect()
}
