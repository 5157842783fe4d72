//! The state of a client agent's excerpt of the registry, and the log index and tokens that it
//! needs next. `feed` fetches them.

use std::collections::VecDeque;
use std::path::PathBuf;
use std::sync::atomic::AtomicBool;

use callboard_consensus::Peer;
use callboard_proto::acl::rows::SecretHash;
use parking_lot::Mutex;
use tokio::sync::watch;

use super::message::KnownState;
use super::servers::Servers;
use super::stored::Stored;

/// The maximum number of tokens of clients that are remembered; beyond it the oldest one is asked
/// for again when it is used.
pub(crate) const TOKENS_MAX: usize = 1024;

/// The excerpt's state.
pub(crate) struct Feed {
    pub(crate) servers: Servers,
    pub(crate) tokens: Mutex<Tokens>,
    pub(crate) latest: Mutex<Latest>,
    /// The log index that the agent has to show.
    pub(crate) wanted: watch::Sender<u64>,
    /// The state to store for the next start.
    pub(crate) stored: watch::Sender<Stored>,
    pub(crate) data_dir: Option<PathBuf>,
    /// Whether the cluster has access control, as far as is known.
    pub(crate) guarded: AtomicBool,
}

/// The tokens that clients used.
#[derive(Default)]
pub(crate) struct Tokens {
    pub(crate) used: VecDeque<SecretHash>,
    /// Increases with each new token.
    pub(crate) version: u64,
}

#[derive(Default)]
pub(crate) struct Latest {
    pub(crate) seen: KnownState,
    /// The version of the tokens that the excerpt includes.
    pub(crate) tokens: u64,
    pub(crate) voters: Vec<Peer>,
    /// The highest log index that the agent had seen when it lost all servers; `None` once it
    /// follows one again.
    pub(crate) lost_at: Option<u64>,
}

impl Feed {
    pub(crate) fn new(data_dir: Option<PathBuf>, stored: Option<&Stored>) -> Feed {
        Feed {
            servers: Servers::default(),
            tokens: Mutex::default(),
            latest: Mutex::default(),
            wanted: watch::Sender::new(0),
            stored: watch::Sender::new(stored.cloned().unwrap_or_default()),
            data_dir,
            guarded: AtomicBool::new(stored.is_some_and(|stored| stored.guarded)),
        }
    }

    /// Has the agent show the effect of the log up to an index as soon as possible.
    pub(crate) fn want(&self, log_index: u64) {
        self.wanted.send_if_modified(|wanted| {
            let is_later = log_index > *wanted;
            *wanted = log_index.max(*wanted);
            is_later
        });
    }
}
