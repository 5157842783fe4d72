//! Starts a node from its data directory: lock, log, checkpoint, replay, compaction, engine,
//! leadership, in this order.
//!
//! Each step may fail with an error that names the file concerned, before anything was changed.

use std::io;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::Duration;

use futures_util::future::BoxFuture;
use openraft::async_runtime::WatchReceiver;
use openraft::errors::{InitializeError, RaftError};
use openraft::{Config, LogIdOptionExt, SnapshotPolicy};
use parking_lot::Mutex;
use tokio::sync::{Semaphore, oneshot};
use tokio::time::Instant;
use tracing::{info, warn};

use crate::abstention::Abstention;
use crate::checkpoint::CheckpointStore;
use crate::compaction::compact;
use crate::data_dir::DataDir;
use crate::engine_slot::EngineSlot;
use crate::error::Error;
use crate::folder::{Folder, SystemFolder, unblock};
use crate::fork::ForkCheck;
use crate::log::cache::Limit;
use crate::log::{LogStore, Loss, ScannedLog};
use crate::machine::Machine;
use crate::maintenance::{Checkpointer, Maintenance};
use crate::network::Network;
use crate::options::{Bootstrap, Options};
use crate::published_status::PublishedStatus;
use crate::quorum::Silence;
use crate::raft::{BYTES_UNIT, Raft, Shared, nodes};
use crate::responses::Responses;
use crate::state::{Applied, Engine, State};
use crate::status::{Peer, Status};
use crate::timers::QuietUntil;
use crate::transport::Transport;
use crate::types::Meta;

/// The maximum number of entries replayed in one call of the machine.
const REPLAY_MAX: u64 = 1024;
/// How long the start waits for a sole voter to lead. Only a very slow disk takes this long.
const LEAD_MAX: Duration = Duration::from_secs(10);

/// The content of the data directory.
pub(crate) struct Storage {
    pub(crate) dir: Option<DataDir>,
    pub(crate) node_id: u64,
    pub(crate) log: LogStore,
    checkpoints: Arc<CheckpointStore>,
    pub(crate) state: State,
    applied: Arc<Applied>,
}

impl Raft {
    /// Starts a node: locks the data directory, restores the newest readable checkpoint and replays
    /// the log. When this node is the only voter, it leads before this returns.
    ///
    /// Without a `transport` the node can only be a cluster of one.
    ///
    /// # Errors
    /// When the directory is in use or unusable, belongs to another node, or the state cannot be
    /// rebuilt from it. A failed attempt loses no data.
    pub async fn start(
        options: Options,
        machine: impl Machine,
        transport: Option<Arc<dyn Transport>>,
    ) -> Result<Self, Error> {
        start(options, Box::new(machine), transport).await
    }

    /// Starts a cluster with these voters, this node among them. Call on one of them, once, and
    /// only when all of them have agreed on the list: two lists would make two clusters. When this
    /// node is the only voter, it leads before this returns.
    ///
    /// # Errors
    /// When this node is not among them, or is already a member of a cluster.
    pub async fn initialize(&self, voters: &[Peer]) -> Result<(), Error> {
        match self.engine().initialize(nodes(voters)).await {
            Ok(()) if voters.len() == 1 => wait_until_leading(self).await,
            Ok(()) => Ok(()),
            Err(RaftError::APIError(error)) => Err(Error::Membership {
                reason: error.to_string(),
            }),
            Err(RaftError::Fatal(fatal)) => Err(self.stopped(&fatal)),
        }
    }
}

async fn start(
    options: Options,
    machine: Box<dyn Machine>,
    transport: Option<Arc<dyn Transport>>,
) -> Result<Raft, Error> {
    let config = Arc::new(config(&options)?);
    let options = Arc::new(options);
    let opened = open(Arc::clone(&options), machine).await?;
    run(opened, options, config, transport, Part::Member).await
}

/// A node's part in the replication of the log.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Part {
    /// The node keeps the log, and may vote and lead.
    Member,
    /// The node keeps no log, and is told the status of the cluster.
    Observer,
}

/// Starts the engine and the background task after the directory has been read. The future is
/// boxed, so that the engine is compiled here and not in each crate that starts a node.
pub(crate) fn run(
    opened: Storage,
    options: Arc<Options>,
    config: Arc<Config>,
    transport: Option<Arc<dyn Transport>>,
    part: Part,
) -> BoxFuture<'static, Result<Raft, Error>> {
    Box::pin(async move {
        let Storage {
            dir,
            node_id,
            log,
            checkpoints,
            mut state,
            applied,
        } = opened;

        let responses = Responses::default();
        let silence = Silence::new(options.election_max);
        let network = Network {
            transport,
            append_max: options.election_max,
            log: log.clone(),
            responses: responses.clone(),
            silence: silence.clone(),
        };
        // A leader may still hold a lease that this node granted before its restart. Until that
        // ends, the node neither votes nor calls an election.
        let abstention = Arc::new(initial_abstention(&log, node_id, &options));
        let quiet = QuietUntil::new(abstention.lease_end());

        // The state is caught up first, so that compaction runs before the engine writes to the
        // log.
        let begun = match catch_up(&log, &mut state, dir.as_ref(), &options).await {
            Ok(()) => start_engine(node_id, &config, &network, state).await,
            Err(error) => Err(error),
        };
        let engine: Engine = match begun {
            Ok(engine) => engine,
            Err(error) => {
                // The file is closed before the directory is unlocked, so that another attempt can
                // follow at once.
                log.close().await;
                return Err(error);
            }
        };
        if log.needs_repair {
            warn!("this server neither votes nor leads until a leader has repaired its log");
        }

        let published = PublishedStatus::new(Status::read(&engine.metrics().borrow_watched()));
        let status = published.status.subscribe();
        let changes = published.changes.subscribe();
        let leadership = published.leadership.subscribe();

        // The last handle drops `alive`, which ends the maintenance task.
        let (alive, gone) = oneshot::channel();
        let slot = Arc::new(EngineSlot::new(engine.clone(), config, network));
        let checkpointer = Checkpointer::new(Arc::clone(&slot));
        // The status has one publisher: the maintenance task, or on an observer the handle.
        let observer = match part {
            Part::Observer => Some(published),
            Part::Member => {
                let maintenance = Maintenance {
                    engine: Arc::clone(&slot),
                    abstention: Arc::clone(&abstention),
                    quiet: quiet.clone(),
                    silence,
                    checkpointer: checkpointer.clone(),
                    options: Arc::clone(&options),
                    checkpoints: Arc::clone(&checkpoints),
                    applied: Arc::clone(&applied),
                    published,
                    gone,
                };
                tokio::spawn(maintenance.run());
                None
            }
        };

        let raft = Raft::new(Shared {
            node_id,
            forks: ForkCheck {
                engine: Arc::clone(&slot),
                log: log.clone(),
                checkpoints: Arc::clone(&checkpoints),
            },
            engine: slot,
            applied,
            log,
            checkpoints,
            proposals: Semaphore::new(options.proposals_max.min(Semaphore::MAX_PERMITS)),
            proposal_bytes: Semaphore::new(
                (options.proposal_bytes_max / BYTES_UNIT).min(Semaphore::MAX_PERMITS),
            ),
            checkpointer,
            status,
            changes,
            abstention,
            quiet,
            responses,
            changing: tokio::sync::Mutex::default(),
            leadership,
            dir: Mutex::new(dir),
            outdated: AtomicBool::new(false),
            observer,
            options,
            _alive: alive,
        });

        match bootstrap_and_lead(&engine, &raft).await {
            Ok(()) => Ok(raft),
            Err(error) => {
                raft.shutdown().await;
                Err(error)
            }
        }
    })
}

/// Returns how a starting node abstains from votes. The leader that it followed, or may have
/// followed if its log is damaged, can still hold a lease that rests on this node.
fn initial_abstention(log: &LogStore, node_id: u64, options: &Options) -> Abstention {
    let followed = log
        .vote()
        .is_some_and(|vote| vote.committed && vote.leader_id.node_id != node_id);
    let lease = if followed || log.needs_repair {
        options.election_max
    } else {
        Duration::ZERO
    };
    Abstention::new(Instant::now() + lease, log.needs_repair)
}

async fn start_engine(
    node_id: u64,
    config: &Arc<Config>,
    network: &Network,
    state: State,
) -> Result<Engine, Error> {
    let log = network.log.clone();
    let started = openraft::Raft::new(node_id, Arc::clone(config), network.clone(), log, state);
    started.await.map_err(|fatal| Error::Fatal {
        reason: fatal.to_string(),
    })
}

/// Starts a cluster if there is none yet, and leads it if this node is the only voter.
async fn bootstrap_and_lead(engine: &Engine, raft: &Raft) -> Result<(), Error> {
    if raft.is_repairing() {
        // The truncated log may show an old membership in which this node was the only voter.
        return Ok(());
    }

    if engine.is_initialized().await.map_err(fatal)? {
        let metrics = engine.metrics().borrow_watched().clone();
        if !metrics.membership_config.voter_ids().eq([raft.node_id()]) {
            return Ok(());
        }
        // No other node can lead, so an election timeout would be wasted time.
        engine.trigger().elect(false).await.map_err(fatal)?;
        return wait_until_leading(raft).await;
    }

    let options = raft.options();
    let voters = match &options.bootstrap {
        Bootstrap::Wait => return Ok(()),
        Bootstrap::Alone => vec![Peer {
            id: raft.node_id(),
            address: options.address.clone(),
        }],
        Bootstrap::Together(voters) => voters.clone(),
    };
    info!(voters = voters.len(), "starting a new cluster");
    match engine.initialize(nodes(&voters)).await {
        // `NotAllowed`: another voter has already started the cluster and contacted this node.
        Ok(()) | Err(RaftError::APIError(InitializeError::NotAllowed(_))) => {}
        Err(RaftError::APIError(error @ InitializeError::NotInMembers(_))) => {
            return Err(Error::Settings {
                reason: error.to_string(),
            });
        }
        Err(error) => return Err(fatal(error)),
    }

    // An election among several needs the others, which may start much later.
    if voters.len() > 1 {
        return Ok(());
    }
    wait_until_leading(raft).await
}

fn fatal(error: impl std::fmt::Display) -> Error {
    Error::Fatal {
        reason: error.to_string(),
    }
}

/// Waits until the only voter accepts writes. A slow disk is no reason to fail the start.
async fn wait_until_leading(raft: &Raft) -> Result<(), Error> {
    let mut status = raft.subscribe();
    let ready = status.wait_for(|status| status.ready || status.fatal.is_some());
    match tokio::time::timeout(LEAD_MAX, ready).await {
        Ok(Ok(status)) => match &status.fatal {
            Some(reason) => Err(Error::Fatal {
                reason: reason.clone(),
            }),
            None => Ok(()),
        },
        Ok(Err(_)) => Err(Error::Fatal {
            reason: "the node stopped while starting".to_owned(),
        }),
        Err(_) => {
            warn!("not leading yet because the disk is slow; requests fail until this node leads");
            Ok(())
        }
    }
}

/// Replays the log, and compacts it if that is needed.
pub(crate) async fn catch_up(
    log: &LogStore,
    state: &mut State,
    dir: Option<&DataDir>,
    options: &Options,
) -> Result<(), Error> {
    replay(log, state, dir).await?;
    compact(log, state, options).await
}

/// Applies the entries that were known to be committed when the process ended. A leader confirms
/// the rest of the log later.
pub(crate) async fn replay(
    log: &LogStore,
    state: &mut State,
    dir: Option<&DataDir>,
) -> Result<(), Error> {
    replay_to(
        log,
        state,
        dir,
        log.committed().next_index().min(log.last().next_index()),
    )
    .await
}

/// Applies the entries before an index.
pub(crate) async fn replay_to(
    log: &LogStore,
    state: &mut State,
    dir: Option<&DataDir>,
    end: u64,
) -> Result<(), Error> {
    let path = dir.map(DataDir::path).unwrap_or_default();
    let failed = |source| Error::ReadLog {
        path: path.clone(),
        source,
    };

    let mut next = state.last().next_index();
    while next < end {
        let entries = log
            .read_some(next..end.min(next + REPLAY_MAX))
            .await
            .map_err(failed)?;
        if entries.is_empty() {
            return Err(failed(io::Error::new(
                io::ErrorKind::InvalidData,
                format!("log entry {next} is missing"),
            )));
        }

        next += entries.len() as u64;
        state
            .apply_batch(&entries)
            .map_err(|source| Error::ApplyLog {
                path: path.clone(),
                source,
            })?;
    }
    Ok(())
}

pub(crate) fn open_memory(options: &Options, machine: Box<dyn Machine>) -> Storage {
    let checkpoints = Arc::new(CheckpointStore::in_memory());
    let applied = Arc::new(Applied::default());
    Storage {
        dir: None,
        node_id: options.node_id.unwrap_or_else(fresh_id),
        log: LogStore::in_memory(),
        state: State::new(
            machine,
            Meta::default(),
            Arc::clone(&checkpoints),
            Arc::clone(&applied),
        ),
        checkpoints,
        applied,
    }
}

/// Opens the log and the checkpoints at the configured location.
pub(crate) async fn open(
    options: Arc<Options>,
    machine: Box<dyn Machine>,
) -> Result<Storage, Error> {
    let folder: Arc<dyn Folder> = match (&options.folder, &options.data_dir) {
        (Some(folder), _) => Arc::clone(folder),
        (None, Some(path)) => Arc::new(SystemFolder(path.clone())),
        (None, None) => return Ok(open_memory(&options, machine)),
    };
    let opened = unblock(Some(Arc::clone(&folder)), move || {
        open_folder(folder, &options, machine)
    })
    .await;
    opened.map_err(|error| Error::Fatal {
        reason: error.to_string(),
    })?
}

/// Locks a data directory, opens its log, and restores `machine` from its newest checkpoint. The
/// entries after that checkpoint are not applied yet. Blocks.
fn open_folder(
    folder: Arc<dyn Folder>,
    options: &Options,
    mut machine: Box<dyn Machine>,
) -> Result<Storage, Error> {
    let dir = options.data_dir.as_deref().map(DataDir::open).transpose()?;
    let path = folder.path().to_owned();
    let unreadable = |source| Error::ReadLog {
        path: path.clone(),
        source,
    };

    let fresh_id = options.node_id.unwrap_or_else(fresh_id);
    let log = ScannedLog::read(Arc::clone(&folder), fresh_id, options.segment_bytes)
        .map_err(unreadable)?;
    let node_id = log.node_id();
    if let Some(wanted) = options.node_id.filter(|wanted| *wanted != node_id) {
        return Err(Error::NodeIdMismatch {
            path,
            wanted,
            found: node_id,
        });
    }

    // The checkpoint is read before the log becomes writable, because it decides whether damage in
    // the log is a loss.
    let (checkpoints, meta) = CheckpointStore::open(folder, log.purged().as_ref(), &mut *machine)?;
    let limit = Limit {
        entries: options.tail_entries_max,
        bytes: options.tail_bytes_max,
    };
    let log = LogStore::on_disk(log.open(&meta, Loss::Refused)?, limit).map_err(unreadable)?;

    let checkpoints = Arc::new(checkpoints);
    let applied = Arc::new(Applied::default());
    Ok(Storage {
        dir,
        node_id,
        log,
        state: State::new(
            machine,
            meta,
            Arc::clone(&checkpoints),
            Arc::clone(&applied),
        ),
        checkpoints,
        applied,
    })
}

/// A new random identity.
fn fresh_id() -> u64 {
    let (high, low) = uuid::Uuid::new_v4().as_u64_pair();
    (high ^ low).max(1)
}

/// Translates the settings to those of the engine.
pub(crate) fn config(options: &Options) -> Result<Config, Error> {
    let millis = |time: Duration| u64::try_from(time.as_millis()).unwrap_or(u64::MAX);
    let config = Config {
        cluster_name: "callboard".to_owned(),
        // `timers` sends the heartbeats. For the engine this is how long it waits for a response.
        heartbeat_interval: millis(options.heartbeat.max(options.election_min / 5)),
        enable_tick: false,
        election_timeout_min: millis(options.election_min),
        election_timeout_max: millis(options.election_max),
        enable_pre_vote: Some(true),
        // `timers` switches elections on when they are allowed.
        enable_elect: false,
        // A follower with a damaged log needs entries again that it has acknowledged; see
        // `abstention`.
        allow_log_reversion: Some(true),
        // A restarted leader must be elected again: its first entry then confirms that every
        // acknowledged entry has been applied, which `Status::ready` reports.
        enable_leader_restore: Some(false),
        // `maintenance` decides when to take checkpoints and what to purge.
        snapshot_policy: SnapshotPolicy::Never,
        max_in_snapshot_log_to_keep: u64::MAX,
        ..Config::default()
    };
    config.validate().map_err(|error| Error::Settings {
        reason: error.to_string(),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_heartbeat_may_take_longer_on_a_slow_network() {
        let limit = |factor| {
            config(&Options::default().with_timeouts_times(factor))
                .unwrap()
                .heartbeat_interval
        };
        assert_eq!([1, 2, 5, 10].map(limit), [125, 125, 250, 500]);
    }
}
