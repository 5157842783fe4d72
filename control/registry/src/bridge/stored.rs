//! Reads a move that the first build of 0.6.0 has stored in keys, and turns it into a row.
//!
//! The keys stay in effect until a bridge or one of its commands opens the row. Once the row
//! exists, they mean nothing.

use std::sync::Arc;

use callboard_proto::Index;
use callboard_proto::bridge::{ACTIVE, BRIDGE, CLAIMS, Move, PAIRING, PRIVATE, STATE};
use callboard_proto::kv::KvEntry;
use callboard_proto::{Node, NodeName};
use serde::de::DeserializeOwned;

use crate::command::Subject;
use crate::state::{Change, Registry};
use crate::table::{BridgeBoard, BridgeRow, HistoryRow};

/// The prefix of the keys with the pages of the ledger.
const LEDGER: &str = "callboard-bridge/state/rows/";

impl Registry {
    /// Whether a bridge may store its secrets and commands in keys.
    #[must_use]
    pub fn may_have_move_in_keys(&self) -> bool {
        self.bridge.is_none() && self.bridge_node().is_some()
    }

    /// A bridge registers this node before it writes its first key, and removes it at the end.
    fn bridge_node(&self) -> Option<&Arc<Node>> {
        self.nodes.get(&NodeName::parse(BRIDGE).ok()?)
    }

    /// The key with the state, unless it came without the bridge's node, as from `kv import`.
    pub(crate) fn key_of_bridge(&self) -> Option<&Arc<KvEntry>> {
        let key = self.kv_get(STATE)?;
        (self.bridge_node()?.created < key.created).then_some(key)
    }

    pub(crate) fn index_in_keys(&self) -> Index {
        self.kv_changed(STATE).max(self.kv_changed(ACTIVE))
    }

    pub(crate) fn board_in_keys(&self) -> BridgeBoard {
        let state: Option<Move> = self.kv_get(STATE).and_then(|key| value(key));
        let holder = self.kv_get(ACTIVE).map(|key| key.session.to_string());
        let mut board = BridgeBoard {
            is_in_keys: state.is_some(),
            state: state.map(Arc::new),
            active: holder.filter(|session| !session.is_empty()),
            ..BridgeBoard::default()
        };
        board.is_restored = board.is_connected() && self.key_of_bridge().is_none();
        board
    }

    pub(crate) fn claims_in_keys(&self) -> impl Iterator<Item = String> {
        self.kv_under(CLAIMS).filter_map(|key| value(key))
    }

    /// Creates the row from the keys, and deletes these.
    pub(crate) fn take_move_from_keys(&mut self, change: &mut Change<'_>) -> BridgeRow {
        let page = |key: &Arc<KvEntry>| {
            let name = key.key.strip_prefix(LEDGER)?.to_owned();
            Some((name, value(key)?))
        };
        let row = BridgeRow {
            board: BridgeBoard {
                is_in_keys: false,
                active: None,
                ..self.board_in_keys()
            },
            claims: Arc::new(self.claims_in_keys().collect()),
            ledger: Arc::new(self.kv_under(LEDGER).filter_map(page).collect()),
            board_changed: change.at,
            state_changed: change.at,
        };

        self.kv_delete_prefix(&PRIVATE.into(), change);
        // Without a state, this key belongs to a move of 0.3.1, which the next bridge takes over.
        if row.board.state.is_some() {
            self.kv_delete(&PAIRING.into(), None, change);
        }

        // The versions of the state contain Consul's token.
        let prefix = Subject::Key(PRIVATE.into());
        for subject in Vec::from_iter(self.history_under(&prefix).cloned()) {
            self.history.put(&subject, HistoryRow::default());
        }
        row
    }
}

/// The value of a key; `None` if no bridge can have written it.
pub(crate) fn value<T: DeserializeOwned>(key: &KvEntry) -> Option<T> {
    serde_json::from_slice(&key.value).ok()
}
