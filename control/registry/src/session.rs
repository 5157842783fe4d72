//! Sessions and their locks.
//!
//! A session ends when it is destroyed (by its owner, or by the leader after its TTL), when its
//! node is removed, or when a check that it depends on is removed or becomes critical. The session
//! and all its locks end at the same index. TTLs are enforced elsewhere, because the registry has no
//! clock.

use std::sync::Arc;

use callboard_proto::session::{SessionBehavior, SessionRow};
use callboard_proto::text::Text;
use callboard_proto::{CheckId, CheckStatus, Index, NodeName};
use imbl::ordmap::DiffItem;

use crate::command::{Outcome, Refusal};
use crate::state::{Change, Registry};
use crate::topic::Topic;

/// A difference between the sessions of two states.
#[derive(Debug)]
pub enum SessionChange<'a> {
    /// The session is new or changed.
    Put(&'a Arc<SessionRow>),
    /// The session was removed.
    Removed(&'a Arc<SessionRow>),
}

impl Registry {
    pub(crate) fn create_session(
        &mut self,
        mut session: SessionRow,
        change: &mut Change<'_>,
    ) -> Outcome {
        if self.sessions.contains_key(&session.id) {
            return Outcome::Refused(Refusal::DuplicateSession(session.id));
        }
        if let Err(refusal) = self.check_dependencies(&session) {
            return Outcome::Refused(refusal);
        }

        session.created = change.at;
        session.modified = change.touch(Topic::Sessions);
        change.touch(Topic::Session(session.id.clone()));
        self.table_indexes.sessions = change.at;
        self.insert_session(Arc::new(session));
        Outcome::Done
    }

    /// Refuses a session whose node or checks are missing or critical.
    pub(crate) fn check_dependencies(&self, session: &SessionRow) -> Result<(), Refusal> {
        let node = session.node.folded();
        if !self.nodes.contains_key(&node) {
            return Err(Refusal::MissingNode);
        }
        for id in session.node_checks.iter().chain(&session.service_checks) {
            match self.check(&node, id.as_str()) {
                None => return Err(Refusal::MissingCheck(id.clone())),
                Some(check) if check.status == CheckStatus::Critical => {
                    return Err(Refusal::CriticalCheck(id.clone()));
                }
                Some(_) => {}
            }
        }
        Ok(())
    }

    pub(crate) fn insert_session(&mut self, session: Arc<SessionRow>) {
        self.sessions_on
            .insert((session.node.folded(), session.id.clone()));
        self.sessions.insert(session.id.clone(), session);
    }

    /// Ends a session and releases its locks. An unknown session has already ended.
    pub(crate) fn end_session(&mut self, id: &Text, change: &mut Change<'_>) -> Outcome {
        let Some(session) = self.sessions.remove(id) else {
            return Outcome::Done;
        };
        self.sessions_on
            .remove(&(session.node.folded(), id.clone()));
        self.table_indexes.sessions = change.touch(Topic::Sessions);
        change.touch(Topic::Session(id.clone()));
        self.end_queries_of(id, change);
        self.end_bridge_session(id, change);

        let held: Vec<Text> = self.locked_by(id).cloned().collect();
        for key in held {
            self.start_lock_delay(&key, &session, change);
            match session.behavior {
                SessionBehavior::Release => self.unlock(&key, change),
                SessionBehavior::Delete => self.delete_key(&key, change),
            }
        }
        Outcome::Done
    }

    /// Ends the sessions of a node that is removed.
    pub(crate) fn end_sessions_on(&mut self, node: &NodeName, change: &mut Change<'_>) {
        let ended: Vec<Text> = self
            .sessions_on(node)
            .map(|session| session.id.clone())
            .collect();
        for id in ended {
            self.end_session(&id, change);
        }
    }

    /// Ends the sessions that depend on a check that was removed or became critical.
    pub(crate) fn end_sessions_of_check(
        &mut self,
        node: &NodeName,
        check: &CheckId,
        change: &mut Change<'_>,
    ) {
        let ended: Vec<Text> = self
            .sessions_on(node)
            .filter(|session| session.depends_on(check))
            .map(|session| session.id.clone())
            .collect();
        for id in ended {
            self.end_session(&id, change);
        }
    }
}

impl Registry {
    /// One session.
    #[must_use]
    pub fn session(&self, id: &str) -> Option<&Arc<SessionRow>> {
        self.sessions.get(id)
    }

    /// All sessions, by id.
    pub fn sessions(&self) -> impl Iterator<Item = &Arc<SessionRow>> {
        self.sessions.values()
    }

    /// The sessions that depend on a node, by id.
    pub fn sessions_on<'a>(
        &'a self,
        node: &NodeName,
    ) -> impl Iterator<Item = &'a Arc<SessionRow>> + use<'a> {
        let key = node.folded();
        self.sessions_on
            .range((key.clone(), Text::default())..)
            .take_while(move |(node, _)| *node == key)
            .filter_map(|(_, id)| self.sessions.get(id))
    }

    /// The keys locked by a session.
    pub fn locked_by<'a>(&'a self, session: &Text) -> impl Iterator<Item = &'a Text> + use<'a> {
        let id = session.clone();
        self.locks
            .range((id.clone(), Text::default())..)
            .take_while(move |(session, _)| *session == id)
            .map(|(_, key)| key)
    }

    /// The differences from the sessions of an earlier state.
    pub fn sessions_since<'a>(
        &'a self,
        earlier: &'a Registry,
    ) -> impl Iterator<Item = SessionChange<'a>> {
        earlier
            .sessions
            .diff(&self.sessions)
            .map(|item| match item {
                DiffItem::Add(_, session)
                | DiffItem::Update {
                    new: (_, session), ..
                } => SessionChange::Put(session),
                DiffItem::Remove(_, session) => SessionChange::Removed(session),
            })
    }

    /// The index of the last start or end of any session.
    #[must_use]
    pub fn sessions_index(&self) -> Index {
        self.table_indexes.sessions
    }
}
