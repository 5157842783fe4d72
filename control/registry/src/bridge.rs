//! Writes and reads the row of a move from Consul.

mod stored;

use std::collections::BTreeSet;
use std::sync::Arc;

use callboard_proto::Index;
use callboard_proto::bridge::{Move, Phase, STATE};

use crate::command::{BridgeCommand, Outcome};
use crate::state::{Change, Registry};
use crate::table::{BridgeBoard, BridgeRow};
use crate::topic::{ChangedTopics, Topic};

impl Registry {
    /// The row of the move; none until a bridge or an import has opened it.
    #[must_use]
    pub fn bridge(&self) -> Option<&BridgeRow> {
        self.bridge.as_deref()
    }

    /// The state of the move, from the row or else from the keys in which it is still stored.
    #[must_use]
    pub fn bridge_board(&self) -> BridgeBoard {
        self.bridge()
            .map_or_else(|| self.board_in_keys(), |row| row.board.clone())
    }

    /// An index that rises with every change of [`Self::bridge_board`].
    pub(crate) fn bridge_index(&self) -> Index {
        self.bridge()
            .map_or_else(|| self.index_in_keys(), |row| row.board_changed)
    }

    /// The version of [`Self::own_move`], which is cheaper to read; none without such a move.
    #[must_use]
    pub fn own_move_index(&self) -> Option<Index> {
        match self.bridge() {
            Some(row) => (!row.board.is_restored).then_some(row.state_changed),
            None => self.key_of_bridge().map(|key| key.modified),
        }
    }

    /// The move that belongs to this cluster: it began here, or an operator has resumed it.
    #[must_use]
    pub fn own_move(&self) -> Option<Arc<Move>> {
        match self.bridge() {
            Some(row) => row.board.state.clone().filter(|_| !row.board.is_restored),
            None => stored::value(self.key_of_bridge()?),
        }
    }

    /// Whether the bridge has blocked a key in Consul.
    #[must_use]
    pub fn is_claimed(&self, key: &str) -> bool {
        match self.bridge() {
            Some(row) => row.claims.contains(key),
            None => self.claims_in_keys().any(|claim| claim == key),
        }
    }

    pub(crate) fn apply_bridge(
        &mut self,
        command: BridgeCommand,
        change: &mut Change<'_>,
    ) -> Outcome {
        if !self.allows_bridge(&command) {
            return Outcome::ConditionMet(false);
        }

        let mut row = match self.bridge() {
            Some(_) if matches!(command, BridgeCommand::Open { .. }) => {
                return Outcome::ConditionMet(true);
            }
            Some(row) => row.clone(),
            None => self.take_move_from_keys(change),
        };
        row.apply(command);
        self.put_bridge(row, change);
        Outcome::ConditionMet(true)
    }

    fn allows_bridge(&self, command: &BridgeCommand) -> bool {
        let has = |session: &str| self.session(session).is_some();
        // Without the row, only `Open` is possible, and only once no bridge uses the keys.
        let Some(BridgeRow { board, .. }) = self.bridge() else {
            return matches!(command, BridgeCommand::Open { force }
                if *force || self.board_in_keys().active.is_none());
        };

        let has_ended = |state: &Arc<Move>| state.phase.leader().is_none();
        match command {
            BridgeCommand::Open { .. } | BridgeCommand::Resume | BridgeCommand::RemoveTask(_) => {
                true
            }
            BridgeCommand::Forget => board.is_restored || !board.is_connected(),
            _ if board.is_restored => false,
            BridgeCommand::Activate(session) => board.active.is_none() && has(session),
            BridgeCommand::End(phase) => board.active.is_none() && phase.leader().is_none(),
            BridgeCommand::Close => board.state.as_ref().is_some_and(has_ended),
            BridgeCommand::Ask { session, .. } => has(session),
            BridgeCommand::Put(_)
            | BridgeCommand::Claim(_)
            | BridgeCommand::Unclaim(_)
            | BridgeCommand::UnclaimAll
            | BridgeCommand::AddTask(..)
            | BridgeCommand::Respond { .. }
            | BridgeCommand::PutPage(..) => true,
        }
    }

    fn put_bridge(&mut self, mut row: BridgeRow, change: &mut Change<'_>) {
        let at = change.touch(Topic::Bridge);
        if let Some(BridgeRow { board, .. }) = self.bridge() {
            if *board != row.board {
                row.board_changed = at;
            }
            if board.state != row.board.state || board.is_restored != row.board.is_restored {
                row.state_changed = at;
            }
        }
        self.bridge = Some(Arc::new(row));
    }

    /// Removes what a bridge or a command holds with a session that has ended.
    pub(crate) fn end_bridge_session(&mut self, session: &str, change: &mut Change<'_>) {
        let is_concerned = |row: &&BridgeRow| {
            row.board.active.as_deref() == Some(session)
                || row.board.requests.contains_key(session)
                || row.board.responses.contains_key(session)
        };
        if let Some(mut row) = self.bridge().filter(is_concerned).cloned() {
            row.board.active.take_if(|active| active == session);
            row.board.requests.remove(session);
            row.board.responses.remove(session);
            self.put_bridge(row, change);
        }
    }

    /// Keeps the move of this restored state from having an effect.
    pub(crate) fn suspend_move(&mut self, present: &Registry) {
        let mut change = Change {
            at: self.index.next(),
            changed: false,
            touched: &mut ChangedTopics::default(),
        };
        let mut row = match self.bridge() {
            Some(row) => row.clone(),
            // Stored logs have restores that left a move in its keys, because there was no row.
            None if present.bridge.is_some() && self.kv_get(STATE).is_some() => {
                self.take_move_from_keys(&mut change)
            }
            None => return,
        };

        row.board = BridgeBoard {
            is_restored: row.board.is_connected(),
            state: row.board.state.take(),
            ..BridgeBoard::default()
        };
        row.board_changed = change.at;
        row.state_changed = change.at;
        self.index = change.at;
        self.bridge = Some(Arc::new(row));
    }
}

impl BridgeRow {
    /// Changes the stored state of a move (a migration from Consul) as the command says.
    /// [`Registry::allows_bridge`] has already checked its preconditions.
    fn apply(&mut self, command: BridgeCommand) {
        let board = &mut self.board;
        match command {
            // `Open` only creates this row, which the caller has done.
            BridgeCommand::Open { .. } => {}
            BridgeCommand::Activate(session) => board.active = Some(session),
            BridgeCommand::Put(state) => board.state = Some(state.into()),
            BridgeCommand::End(phase) => {
                if let Some(state) = &mut board.state {
                    Arc::make_mut(state).phase = phase;
                }
            }
            BridgeCommand::Close => self.close(),
            BridgeCommand::Resume => board.is_restored = false,
            // A move that came from a backup may belong to another cluster, so nothing of it is
            // kept.
            BridgeCommand::Forget if board.is_restored => {
                *board = BridgeBoard::default();
                self.claims = Arc::default();
                self.ledger = Arc::default();
            }
            BridgeCommand::Forget => board.state = None,
            BridgeCommand::Claim(key) => _ = Arc::make_mut(&mut self.claims).insert(key),
            BridgeCommand::Unclaim(key) => _ = Arc::make_mut(&mut self.claims).remove(&key),
            BridgeCommand::UnclaimAll => self.claims = Arc::default(),
            BridgeCommand::AddTask(id, task) => _ = board.tasks.insert(id, task),
            BridgeCommand::RemoveTask(id) => _ = board.tasks.remove(&id),
            BridgeCommand::Ask { session, request } => _ = board.requests.insert(session, request),
            BridgeCommand::Respond { session, response } => {
                // A request ends with its session, and then gets no response.
                if board.requests.remove(&session).is_some() {
                    board.responses.insert(session, response);
                }
            }
            BridgeCommand::PutPage(name, page) => {
                Arc::make_mut(&mut self.ledger).insert(name, Arc::new(page));
            }
        }
    }

    fn close(&mut self) {
        let Some(state) = self.board.state.as_mut().map(Arc::make_mut) else {
            return;
        };
        state.consul = None;
        state.agents = Vec::new();
        state.operator = None;
        state.own = BTreeSet::new();

        // After an abort, the ledger tells the next move which rows came from Consul.
        if state.phase == Phase::Finished {
            self.ledger = Arc::default();
        }
        self.claims = Arc::default();
        self.board.tasks.clear();
    }
}
