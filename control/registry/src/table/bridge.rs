//! The row of a move from Consul.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use callboard_proto::Index;
use callboard_proto::bridge::{Move, Task};
use serde::{Deserialize, Serialize};

use crate::command::{BridgeRequest, LedgerPage};

/// All that a cluster stores of a move.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub struct BridgeRow {
    /// The part that the bridge and its commands watch.
    pub board: BridgeBoard,
    /// The keys that are blocked in Consul.
    pub claims: Arc<BTreeSet<String>>,
    /// The pages of the ledger, by name.
    pub ledger: Arc<BTreeMap<String, Arc<LedgerPage>>>,
    /// The index of the last change of the board.
    pub(crate) board_changed: Index,
    /// The index of the last change of the state on the board.
    pub(crate) state_changed: Index,
}

/// The state of a move, and the work that waits for its bridge.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct BridgeBoard {
    /// `None` before a move has begun.
    pub state: Option<Arc<Move>>,
    /// Whether the move came from a backup. It may be that of another cluster, so it has no effect
    /// until an operator resumes it.
    pub is_restored: bool,
    /// Whether the move is still stored in keys.
    pub is_in_keys: bool,
    /// The session of the active bridge.
    pub active: Option<String>,
    /// What servers ask of the bridge, by id.
    pub tasks: BTreeMap<String, Task>,
    /// What commands ask of it, by their sessions.
    pub requests: BTreeMap<String, BridgeRequest>,
    /// Its responses, by the same sessions.
    pub responses: BTreeMap<String, Result<String, String>>,
}

impl BridgeBoard {
    /// Whether Consul may still have rows of a bridge.
    #[must_use]
    pub fn is_connected(&self) -> bool {
        self.state
            .as_ref()
            .is_some_and(|state| state.consul.is_some())
    }

    /// The same without the token and the private key for Consul.
    #[must_use]
    pub fn without_secrets(mut self) -> BridgeBoard {
        let state = self.state.as_mut().map(Arc::make_mut);
        if let Some(consul) = state.and_then(|state| state.consul.as_mut()) {
            consul.token = None;
            consul.identity = None;
        }
        self
    }
}
