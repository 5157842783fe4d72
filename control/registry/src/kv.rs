//! Writes and reads keys.
//!
//! A deleted key leaves a tombstone with the index of its deletion, so that the index of a prefix
//! never decreases. The number of tombstones is limited. When the oldest is discarded, its index
//! becomes the minimum for every prefix: a reader may then wake without a change, but never miss
//! one.

use std::collections::BTreeSet;
use std::sync::Arc;

use callboard_proto::Index;
use callboard_proto::kv::{KvEntry, LOCK_FLAGS};
use callboard_proto::text::Text;

use crate::command::{KvCondition, Outcome, Refusal};
use crate::size::key_size;
use crate::state::{Change, Registry};
use crate::table::KvKey;
use crate::topic::Topic;

impl Registry {
    /// Writes a key, and acquires or releases its lock, if the condition is met.
    pub(crate) fn kv_set(
        &mut self,
        key: Text,
        value: Arc<[u8]>,
        flags: u64,
        condition: KvCondition,
        change: &mut Change<'_>,
    ) -> Outcome {
        let known = self.kv.get(&KvKey::from(&key));
        let mut holder = known.map_or_else(Text::default, |known| known.session.clone());
        let mut lock_index = known.map_or(0, |known| known.lock_index);

        match condition {
            KvCondition::Always => {}
            // The index zero stands for a key that does not exist.
            KvCondition::Cas(index) => {
                if known.map_or(Index::ZERO, |known| known.modified) != index {
                    return Outcome::ConditionMet(false);
                }
            }
            KvCondition::Acquire { session, .. } if !self.sessions.contains_key(&session) => {
                return Outcome::Refused(Refusal::InvalidSession(session));
            }
            // The holder may write again; that is no new acquisition.
            KvCondition::Acquire { session, .. } if holder == session => {}
            KvCondition::Acquire { .. } if !holder.is_empty() => {
                return Outcome::ConditionMet(false);
            }
            KvCondition::Acquire { session, seen } => {
                // The registry has no clock, so the proposer has checked that no lock delay
                // applies, at index `seen`. If the key has changed since, a session may have lost
                // the lock and begun a delay, and the proposer must check again.
                if self.kv_changed(&key) > seen {
                    return Outcome::Conflict;
                }
                // A leader that keeps no rows for delays has let this one pass.
                if self.lock_delays.remove(&key).is_some() {
                    change.touched.add(Topic::LockDelays);
                }
                holder = session;
                lock_index += 1;
            }
            KvCondition::Release(session) if holder.is_empty() || holder != session => {
                return Outcome::ConditionMet(false);
            }
            KvCondition::Release(_) => holder = Text::default(),
        }

        // Writing the same again moves no index, and wakes no reader.
        if known.is_some_and(|known| {
            known.value == value && known.flags == flags && known.session == holder
        }) {
            return Outcome::ConditionMet(true);
        }

        let entry = KvEntry {
            value,
            flags,
            session: holder,
            lock_index,
            created: known.map_or(change.at, |known| known.created),
            // An existing key keeps its text, so that both rows share its memory.
            key: known.map_or(&key, |known| &known.key).clone(),
            modified: change.touch(Topic::Key(key)),
        };
        if known.is_none() {
            self.tombstones.remove(&entry.key);
        }
        self.table_indexes.kv = change.at;
        self.put_entry(entry);
        Outcome::ConditionMet(true)
    }

    /// Writes a row, and keeps the total size and the table of locks in step.
    pub(crate) fn put_entry(&mut self, entry: KvEntry) {
        let lock = (!entry.session.is_empty()).then(|| (entry.session.clone(), entry.key.clone()));
        self.kv_bytes += key_size(&entry);
        self.recent_keys
            .record(entry.key.clone(), entry.modified, self.kv.len());
        if let Some(known) = self.kv.insert(KvKey::from(&entry.key), Arc::new(entry)) {
            self.forget_entry(&known);
        }
        self.locks.extend(lock);
    }

    /// Removes the size and the lock of a row that has left the table.
    fn forget_entry(&mut self, entry: &KvEntry) {
        self.kv_bytes -= key_size(entry);
        if !entry.session.is_empty() {
            self.locks
                .remove(&(entry.session.clone(), entry.key.clone()));
        }
    }

    /// Releases the lock on a key.
    pub(crate) fn unlock(&mut self, key: &Text, change: &mut Change<'_>) {
        let Some(known) = self.kv_get(key).cloned() else {
            return;
        };
        self.table_indexes.kv = change.touch(Topic::Key(key.clone()));
        self.put_entry(KvEntry {
            session: Text::default(),
            modified: change.at,
            ..(*known).clone()
        });
    }

    pub(crate) fn kv_delete(
        &mut self,
        key: &Text,
        cas: Option<Index>,
        change: &mut Change<'_>,
    ) -> Outcome {
        let Some(known) = self.kv_get(key) else {
            return Outcome::ConditionMet(true);
        };
        if cas.is_some_and(|index| index != known.modified) {
            return Outcome::ConditionMet(false);
        }
        self.delete_key(key, change);
        Outcome::ConditionMet(true)
    }

    pub(crate) fn kv_delete_prefix(&mut self, prefix: &Text, change: &mut Change<'_>) -> Outcome {
        let keys: Vec<Text> = self
            .kv_under(prefix)
            .map(|entry| entry.key.clone())
            .collect();
        for key in keys {
            self.delete_key(&key, change);
        }
        Outcome::ConditionMet(true)
    }

    /// Removes a key and its lock.
    pub(crate) fn delete_key(&mut self, key: &Text, change: &mut Change<'_>) {
        if let Some(known) = self.kv.remove(&KvKey::from(key)) {
            self.forget_entry(&known);
            // The clients that set these flags release a lock before they delete its key. So this
            // deletion takes it from a holder that is at work.
            if known.flags == LOCK_FLAGS
                && let Some(holder) = self.sessions.get(&known.session).cloned()
            {
                self.start_lock_delay(key, &holder, change);
            }
        }
        self.recent_keys
            .record(key.clone(), change.at, self.kv.len());
        self.table_indexes.kv = change.touch(Topic::Key(key.clone()));
        self.tombstones.record(key.clone(), change.at);
    }

    /// Returns a key.
    #[must_use]
    pub fn kv_get(&self, key: &str) -> Option<&Arc<KvEntry>> {
        self.kv.get(&KvKey::from(key))
    }

    /// The index of a key's last change or deletion, as far as it is remembered.
    pub(crate) fn kv_changed(&self, key: &str) -> Index {
        self.kv_get(key)
            .map_or_else(|| self.tombstones.deleted_at(key), |known| known.modified)
    }

    /// The keys with a prefix, bytewise.
    pub fn kv_under<'a>(
        &'a self,
        prefix: &str,
    ) -> impl Iterator<Item = &'a Arc<KvEntry>> + use<'a> {
        let prefix = Text::from(prefix);
        let from = self
            .kv
            .range(KvKey::from(&prefix)..)
            .map(|(_, entry)| entry);
        from.take_while(move |entry| entry.key.starts_with(&*prefix))
    }

    /// The longest beginning of a prefix that some key has, too: the whole prefix if there are keys
    /// below it.
    #[must_use]
    pub fn kv_shared_prefix<'a>(&self, prefix: &'a str) -> &'a str {
        let start = KvKey::from(prefix);
        let next = self.kv.range(start.clone()..).next();
        let last = self.kv.range(..start).next_back();
        let shared = |key: &str| {
            let same = prefix
                .bytes()
                .zip(key.bytes())
                .take_while(|(one, other)| one == other)
                .count();
            (0..=same)
                .rev()
                .find(|end| prefix.is_char_boundary(*end))
                .unwrap_or(0)
        };
        let longest = next
            .into_iter()
            .chain(last)
            .map(|(_, entry)| shared(&entry.key))
            .max();
        &prefix[..longest.unwrap_or(0)]
    }

    /// The keys below a prefix that were written or deleted after an index; `None` if that is not
    /// known, or if looking at all keys below the prefix is less work.
    #[must_use]
    pub fn kv_changed_since(&self, prefix: &str, index: Index) -> Option<BTreeSet<&Text>> {
        let mut all = self.kv_under(prefix);
        let mut changed = BTreeSet::new();
        for (_, key) in self
            .recent_keys
            .newest_first()
            .take_while(|(at, _)| *at > index)
        {
            all.next()?;
            if key.starts_with(prefix) {
                changed.insert(key);
            }
        }
        self.recent_keys.covers(index).then_some(changed)
    }

    /// The index of the last change or deletion of any key.
    #[must_use]
    pub fn kv_index(&self) -> Index {
        self.table_indexes.kv
    }

    /// The index of the last change or deletion below a prefix; the index of the whole table if the
    /// prefix never had a key.
    #[must_use]
    pub fn kv_index_under(&self, prefix: &str) -> Index {
        if prefix.is_empty() {
            return self.table_indexes.kv;
        }
        // Two searches run in step, so that the cost is that of the shorter one.
        let mut recent = self.recent_keys.newest_first();
        let mut newest = Index::ZERO;
        for index in self
            .kv_under(prefix)
            .map(|entry| entry.modified)
            .chain(self.tombstones.under(prefix))
        {
            if let Some((at, _)) = recent.next().filter(|(_, key)| key.starts_with(prefix)) {
                newest = *at;
                break;
            }
            newest = newest.max(index);
        }
        match newest {
            Index::ZERO => self.table_indexes.kv,
            index => index.max(self.tombstones.floor),
        }
    }
}
