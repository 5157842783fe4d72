//! Keys, sessions, config entries and events of the registry in memory. Pure: time is an argument.
//!
//! The rules are those of the API: which session can lock a key, what the end of a session does to
//! its keys, and how long a key cannot be locked afterwards. A session ends exactly at its TTL, the
//! earliest moment that a server may choose, so what passes here also passes with servers that wait
//! longer.

use callboard_proto::api::event::{EVENTS_MAX, UserEvent};
use callboard_proto::api::session::{Session, SessionRequest, TTL_MIN};
use callboard_proto::api::valid::InvalidRequest;
use callboard_proto::check::SERF_HEALTH;
use callboard_proto::kv::KvEntry;
use callboard_proto::session::{SessionBehavior, SessionRow};
use callboard_proto::{CheckId, CheckStatus, Index, NodeName};
use serde_json::Value;
use tokio::time::Instant;

use super::rows::SessionState;
use super::state::{NODE, State};

/// How a key is written.
#[derive(Debug, Clone, Default)]
pub(super) struct Put {
    pub(super) flags: u64,
    pub(super) cas: Option<u64>,
    pub(super) acquire: Option<String>,
    pub(super) release: Option<String>,
}

/// A lock was requested for a session that does not exist.
#[derive(Debug, thiserror::Error)]
#[error("invalid session {0:?}")]
pub(super) struct InvalidSession(String);

impl State {
    /// Writes a key unconditionally.
    pub fn put(&mut self, key: &str, value: &[u8]) {
        self.write(key, value, 0, None);
    }

    /// Executes Consul's `PUT /v1/kv/KEY` in the fake registry. `options` can make it a
    /// check-and-set (`cas`), or acquire or release the key's lock for a session.
    ///
    /// Returns `false`, and writes nothing, if the index of `cas` does not match or the session
    /// cannot acquire or release the lock.
    pub(super) fn put_with(
        &mut self,
        key: &str,
        value: &[u8],
        options: &Put,
        now: Instant,
    ) -> Result<bool, InvalidSession> {
        let existing = self.kv.get(key);
        // The session that holds the lock; empty if the key is not locked.
        let holder: &str = existing.map_or("", |entry| &entry.session);

        // A missing key has the index 0, so `cas=0` only creates.
        let modified = existing.map_or(0, |entry| entry.modified.0);
        if options.cas.is_some_and(|cas| cas != modified) {
            return Ok(false);
        }

        if let Some(session) = &options.acquire {
            if !self.sessions.contains_key(session) {
                return Err(InvalidSession(session.clone()));
            }
            // An unlocked key is available, except during the lock delay that follows the end of
            // its last holder's session. A locked key can be acquired again only by its holder.
            let is_available = if holder.is_empty() {
                self.lock_delays.get(key).is_none_or(|until| *until <= now)
            } else {
                holder == session
            };
            if is_available {
                self.write(key, value, options.flags, Some(session));
            }
            return Ok(is_available);
        }

        if let Some(session) = &options.release {
            let is_holder = !holder.is_empty() && holder == session;
            if is_holder {
                let no_holder = "";
                self.write(key, value, options.flags, Some(no_holder));
            }
            return Ok(is_holder);
        }

        // Locks are advisory: a plain write succeeds and keeps the holder.
        self.write(key, value, options.flags, None);
        Ok(true)
    }

    /// Writes a key, unless nothing would change. `holder` is the session that has the lock
    /// afterwards: an empty one releases the lock, and `None` leaves it unchanged.
    fn write(&mut self, key: &str, value: &[u8], flags: u64, holder: Option<&str>) {
        let existing = self.kv.get(key);
        let old_session: &str = existing.map_or("", |entry| &entry.session);
        let session = holder.unwrap_or(old_session);

        let has_same_content =
            existing.is_some_and(|entry| *entry.value == *value && entry.flags == flags);
        if has_same_content && session == old_session {
            return;
        }

        // The lock index counts how often the lock has been acquired.
        let is_acquired = !session.is_empty() && session != old_session;
        let lock_index = existing.map_or(0, |entry| entry.lock_index) + u64::from(is_acquired);
        let created = existing.map(|entry| entry.created);
        let session = session.to_owned();

        let index = Index(self.next_index());
        let entry = KvEntry {
            key: key.into(),
            value: value.into(),
            flags,
            session: session.into(),
            lock_index,
            created: created.unwrap_or(index),
            modified: index,
        };
        self.kv.insert(key.to_owned(), entry);
        self.kv_index = index.0;
    }

    /// Deletes a key, even if it is locked.
    pub fn remove_key(&mut self, key: &str) {
        self.delete(key, None);
    }

    /// Deletes a key. Also returns true when there was none.
    pub(super) fn delete(&mut self, key: &str, cas: Option<u64>) -> bool {
        let Some(entry) = self.kv.get(key) else {
            return true;
        };
        if cas.is_some_and(|cas| entry.modified.0 != cas) {
            return false;
        }
        self.delete_under(key, |candidate| candidate == key);
        true
    }

    /// Deletes the keys with a prefix that satisfy `wanted`, in one write.
    pub(super) fn delete_under(&mut self, prefix: &str, wanted: impl Fn(&str) -> bool) {
        let keys: Vec<String> = self
            .kv
            .keys()
            .filter(|key| key.starts_with(prefix) && wanted(key))
            .cloned()
            .collect();
        if keys.is_empty() {
            return;
        }

        // The tombstones make the index of a prefix grow when one of its keys is deleted.
        let index = self.next_index();
        self.kv_index = index;
        for key in keys {
            self.kv.remove(&key);
            self.tombstones.insert(key, index);
        }
    }

    /// Returns the index of the keys with a prefix.
    pub(super) fn prefix_index(&self, prefix: &str) -> u64 {
        let live = self
            .kv
            .iter()
            .filter(|(key, _)| key.starts_with(prefix))
            .map(|(_, entry)| entry.modified.0)
            .max();
        let dead = self
            .tombstones
            .iter()
            .filter(|(key, _)| key.starts_with(prefix))
            .map(|(_, index)| *index)
            .max();
        live.max(dead).unwrap_or(self.kv_index)
    }

    /// Creates a session and returns its ID.
    pub(super) fn open_session(
        &mut self,
        request: SessionRequest,
        now: Instant,
    ) -> Result<String, InvalidRequest> {
        let id = self.new_id();
        let mut row = request.validate(&id, &default_node(), TTL_MIN)?;

        // A session with such a check would end at once.
        for check in required_checks(&row) {
            let problem = match self.check_status(check) {
                None => format!("Missing check '{check}' registration"),
                Some(CheckStatus::Critical) => format!("Check '{check}' is in critical state"),
                Some(_) => continue,
            };
            return Err(InvalidRequest(problem));
        }

        let index = self.next_index();
        self.sessions_index = index;
        row.created = Index(index);
        row.modified = Index(index);
        let expires = row.ttl().map(|ttl| now + ttl);
        self.sessions
            .insert(id.clone(), SessionState { row, expires });
        Ok(id)
    }

    /// Returns all sessions by ID.
    pub fn sessions(&self) -> impl Iterator<Item = &SessionRow> {
        self.sessions.values().map(|live| &live.row)
    }

    /// Renews a session; `None` when it is unknown. Advances no index.
    pub(super) fn renew(&mut self, id: &str, now: Instant) -> Option<Session> {
        let live = self.sessions.get_mut(id)?;
        live.expires = live.row.ttl().map(|ttl| now + ttl);
        Some(Session::of(&live.row))
    }

    /// Invalidates a session, as its expiry or `PUT /v1/session/destroy` does. Returns `false` if
    /// the session is unknown.
    ///
    /// The keys that it has locked are released, or deleted if its `Behavior` is `delete`. All
    /// these changes happen atomically, at one index.
    pub fn end_session(&mut self, id: &str) -> bool {
        let Some(SessionState { row: session, .. }) = self.sessions.remove(id) else {
            return false;
        };
        let index = self.next_index();
        self.sessions_index = index;

        let locked_keys: Vec<String> = self
            .kv
            .values()
            .filter(|entry| *entry.session == *id)
            .map(|entry| entry.key.to_string())
            .collect();
        for key in locked_keys {
            self.kv_index = index;

            // No session can acquire the key during the lock delay. This gives the former holder
            // time to notice that it has lost the lock.
            if !session.lock_delay.is_zero() {
                self.lock_delays
                    .insert(key.clone(), Instant::now() + session.lock_delay);
            }

            if session.behavior == SessionBehavior::Delete {
                self.kv.remove(&key);
                // The tombstone advances the index of the key's prefixes, for blocking queries.
                self.tombstones.insert(key, index);
            } else if let Some(entry) = self.kv.get_mut(&key) {
                entry.session = "".into();
                entry.modified = Index(index);
            }
        }
        true
    }

    fn check_status(&self, wanted: &CheckId) -> Option<CheckStatus> {
        let mut checks = self.rows.values().flat_map(|row| &row.checks);
        checks
            .find(|check| check.id == *wanted)
            .map(|check| check.status)
    }

    fn is_missing_or_critical(&self, check: &CheckId) -> bool {
        matches!(self.check_status(check), None | Some(CheckStatus::Critical))
    }

    /// Ends the sessions that depend on a missing or critical check. Returns whether there were
    /// any.
    pub(super) fn end_dependants(&mut self) -> bool {
        let ids: Vec<String> = self
            .sessions()
            .filter(|row| required_checks(row).any(|check| self.is_missing_or_critical(check)))
            .map(|row| row.id.to_string())
            .collect();
        for id in &ids {
            self.end_session(id);
        }
        !ids.is_empty()
    }

    /// Ends expired sessions. Returns whether there were any.
    pub(super) fn expire_sessions(&mut self, now: Instant) -> bool {
        let ids: Vec<String> = self
            .sessions
            .values()
            .filter(|session| session.expires.is_some_and(|deadline| deadline <= now))
            .map(|session| session.row.id.to_string())
            .collect();
        for id in &ids {
            self.end_session(id);
        }
        !ids.is_empty()
    }

    /// Writes a config entry, identified by its `Kind` and `Name`. Returns false when one of them
    /// is missing.
    pub fn put_config(&mut self, mut entry: Value) -> bool {
        let kind = entry["Kind"].as_str().unwrap_or_default();
        let name = entry["Name"].as_str().unwrap_or_default();
        if kind.is_empty() || name.is_empty() {
            return false;
        }
        let key = (kind.to_owned(), name.to_owned());

        // The stored indexes are copied first, so that only the content is compared. A write
        // without a change advances no index.
        let is_new = !self.config.contains_key(&key);
        if let Some(stored) = self.config.get(&key) {
            entry["CreateIndex"] = stored["CreateIndex"].clone();
            entry["ModifyIndex"] = stored["ModifyIndex"].clone();
            if *stored == entry {
                return true;
            }
        }

        let index = self.next_index();
        if is_new {
            entry["CreateIndex"] = index.into();
        }
        entry["ModifyIndex"] = index.into();
        self.config_index = index;
        self.config.insert(key, entry);
        true
    }

    /// Deletes a config entry, if it exists.
    pub fn delete_config(&mut self, kind: &str, name: &str) {
        let removed = self.config.remove(&(kind.to_owned(), name.to_owned()));
        if removed.is_some() {
            self.config_index = self.next_index();
        }
    }

    /// Fires an event and returns it as it is listed.
    pub fn fire(&mut self, name: &str, payload: &[u8]) -> UserEvent {
        let event = UserEvent {
            id: self.new_id(),
            name: name.to_owned(),
            payload: UserEvent::encode(payload),
            version: 1,
            ltime: self.ids_issued,
            ..UserEvent::default()
        };

        if self.events.len() == EVENTS_MAX {
            self.events.pop_front();
        }
        self.events.push_back(event.clone());
        event
    }

    /// Returns a new ID in the form of a UUID. Every run generates the same IDs.
    fn new_id(&mut self) -> String {
        self.ids_issued += 1;

        // Spread over both halves, because otherwise consecutive events would have consecutive
        // pseudo indexes.
        let high = self.ids_issued.wrapping_mul(0x9e37_79b9_7f4a_7c15);
        format!(
            "{:08x}-{:04x}-4{:03x}-8000-{:012x}",
            high >> 32,
            (high >> 16) & 0xffff,
            high & 0xfff,
            self.ids_issued & 0xffff_ffff_ffff,
        )
    }
}

/// Returns the checks on which a session depends, except the health of its node, which is always
/// good here.
fn required_checks(row: &SessionRow) -> impl Iterator<Item = &CheckId> {
    row.node_checks
        .iter()
        .chain(&row.service_checks)
        .filter(|check| check.as_str() != SERF_HEALTH)
}

/// Returns the default node.
fn default_node() -> NodeName {
    NodeName::parse(NODE).unwrap_or_default()
}
