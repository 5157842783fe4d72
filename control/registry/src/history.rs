//! Records and reads the versions of keys and config entries.
//!
//! A write without a note is not recorded. Its result counts
//! as a version without an author, so that the value before the first recorded write can be
//! restored.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use callboard_proto::Index;
use callboard_proto::config_entry::ConfigEntry;
use callboard_proto::kv::{LOCK_FLAGS, SEMAPHORE_FLAGS};
use callboard_proto::text::Text;

use crate::command::{
    Author, Command, GlobalKey, GlobalRow, HistoryLimits, KvVerb, MeshWrite, Note, Subject, TxnOp,
};
use crate::state::Registry;
use crate::table::{Content, HistoryRow, ROW_OVERHEAD, Version};
use crate::topic::{ChangedTopics, Topic};

/// How long the deletion of a short-lived key can be undone.
const SHORT_LIVED_KEPT: Duration = Duration::from_secs(3600);

/// The present row of a subject.
pub(crate) struct LiveRow {
    content: Content,
    modified: Index,
    /// Whether a session holds the key, or its flags mark it as a lock.
    is_lock: bool,
    was_ever_locked: bool,
}

/// The subjects that a command may change, as they were before it.
pub(crate) type RowsBefore = Vec<(Subject, Option<LiveRow>)>;

impl Registry {
    /// The versions of a subject, oldest first. The last one is its present state.
    #[must_use]
    pub fn versions(&self, subject: &Subject) -> Vec<Arc<Version>> {
        self.history_up_to(subject, self.live(subject).as_ref())
            .versions
    }

    /// The purges of a subject, oldest first. The value of each lists the purged versions.
    pub fn purges(&self, subject: &Subject) -> impl Iterator<Item = Arc<Version>> + use<> {
        self.history
            .row(&subject.of_purges())
            .versions
            .into_iter()
            .filter(|purge| purge.content.is_some())
    }

    /// The subjects with recorded versions whose names begin with that of `prefix`.
    pub fn history_under<'a>(&'a self, prefix: &'a Subject) -> impl Iterator<Item = &'a Subject> {
        let from = self
            .history
            .rows()
            .range(prefix.clone()..)
            .map(|(subject, _)| subject);
        from.take_while(move |subject| subject.starts_with(prefix))
            .filter(|subject| matches!(subject, Subject::Key(_)) || subject.entry().is_some())
    }

    /// The number of subjects that still have their value from before a deletion.
    #[must_use]
    pub fn kept_of_deletion(&self, index: Index) -> usize {
        let is_deletion =
            |version: &Arc<Version>| version.index == index && version.content.is_none();
        self.history
            .rows()
            .values()
            .filter(|row| row.versions.iter().skip(1).any(is_deletion))
            .count()
    }

    /// The limits that the leader has set.
    #[must_use]
    pub fn history_limits(&self) -> HistoryLimits {
        self.history.limits
    }

    /// Whether [`Note::ForgetShortLived`] has been applied.
    #[must_use]
    pub fn forgets_short_lived_keys(&self) -> bool {
        self.history.forgets_after.is_some()
    }

    /// The size that counts towards the limit of the history, in bytes.
    #[must_use]
    pub fn history_bytes(&self) -> u64 {
        self.history.bytes()
    }

    /// Captures the keys and config entries that a command may change, with their present content.
    /// After the command, `record` adds a version to the history of each one that has changed.
    pub(crate) fn before_write(&self, command: &Command) -> RowsBefore {
        let tree = |prefix: &Text| {
            self.kv_under(prefix)
                .map(|entry| Subject::Key(entry.key.clone()))
        };
        let with_row = |subject: Subject| {
            let live = self.live(&subject);
            (subject, live)
        };

        match command {
            Command::KvSet { key, .. } | Command::KvDelete { key, .. } => {
                vec![with_row(Subject::Key(key.clone()))]
            }
            Command::KvDeletePrefix { prefix } => tree(prefix).map(with_row).collect(),
            Command::ConfigDelete { kind, name, .. } => {
                vec![with_row(Subject::config(*kind, name))]
            }
            Command::ConfigSet { body, .. } => subject_of(body).into_iter().map(with_row).collect(),
            // A secondary keeps the history of the config entries that it replicates.
            Command::Replicate(write) => {
                let removed = write.removed.iter().filter_map(|key| {
                    if let GlobalKey::Config(kind, name) = key {
                        Some(Subject::config(*kind, name))
                    } else {
                        None
                    }
                });
                let changed = write.changed.iter().filter_map(|row| {
                    if let GlobalRow::Config(body) = row {
                        subject_of(body)
                    } else {
                        None
                    }
                });
                removed.chain(changed).map(with_row).collect()
            }
            Command::Txn(ops) | Command::KeepAddresses(MeshWrite::Txn(ops)) => {
                // A set, because a transaction may name a key several times, and makes one version
                // of it.
                let mut subjects = BTreeSet::new();
                for op in ops {
                    match op {
                        TxnOp::Kv(prefix, KvVerb::DeleteTree) => subjects.extend(tree(prefix)),
                        TxnOp::Kv(key, _) => subjects.extend([Subject::Key(key.clone())]),
                        _ => {}
                    }
                }
                subjects.into_iter().map(with_row).collect()
            }

            // These record no version. A key that one of them changes, such as that of an ended
            // session, shows as a write without an author.
            Command::Register(..)
            | Command::DeregisterNode { .. }
            | Command::DeregisterInstance { .. }
            | Command::DeregisterCheck { .. }
            | Command::UpdateCheck { .. }
            | Command::Connect(..)
            | Command::SessionCreate(..)
            | Command::SessionDestroy { .. }
            | Command::Acl(..)
            | Command::Query(..)
            | Command::Restore(..)
            | Command::Autopilot(..)
            | Command::SetCoordinates(..)
            | Command::Decide(..)
            | Command::KeepAddresses(..)
            | Command::Federate(..)
            | Command::Release(..)
            | Command::Bridge(..)
            | Command::Acme(..)
            | Command::Site(_)
            | Command::If(_)
            | Command::Noted(..) => Vec::new(),
        }
    }

    /// Applies a note, after its command.
    pub(crate) fn apply_note(
        &mut self,
        note: Note,
        before: RowsBefore,
        touched: &mut ChangedTopics,
    ) {
        match note {
            Note::Record(author) => return self.record(before, &author),
            Note::EndLockDelays(ended) => return self.end_lock_delays(&ended, touched),
            Note::KnowProcesses(rows) => return self.know_processes(rows, touched),
            Note::Trim { now, limits } => self.trim(now, limits),
            Note::ForgetShortLived => {
                self.history.forgets_after.get_or_insert(self.index);
            }
            Note::Purge { subject, is_prefix } => self.purge(subject, is_prefix, &[], None),
            Note::PurgeBy {
                subject,
                is_prefix,
                versions,
                author,
            } => {
                self.purge(subject, is_prefix, &versions, Some(&author));
            }
        }
        self.history.fit();
        touched.add(Topic::History);
    }

    /// Removes earlier versions from the history of a key or config entry, or of all under a
    /// prefix: those with an index in `only`, or all if it is empty. The current version always
    /// stays.
    fn purge(
        &mut self,
        subject: Subject,
        is_prefix: bool,
        only: &[Index],
        author: Option<&Arc<Author>>,
    ) {
        let subjects = if is_prefix {
            self.history_under(&subject).cloned().collect()
        } else {
            vec![subject]
        };

        for subject in subjects {
            let mut row = self.history_up_to(&subject, self.live(&subject).as_ref());
            let old = ..row.versions.len().saturating_sub(1);
            let purged = row.versions.extract_if(old, |version| {
                only.is_empty() || only.contains(&version.index)
            });
            let purged: Vec<String> = purged.map(|version| version.index.to_string()).collect();
            self.keep(&subject, row);

            // The purge is itself recorded, as a version that lists what it removed.
            if author.is_some() && !purged.is_empty() {
                let mut purges = self.history.row(&subject.of_purges());
                let content = Some(Content {
                    value: purged.join(", ").as_bytes().into(),
                    flags: 0,
                });
                purges.push(Version {
                    index: self.index,
                    author: author.cloned(),
                    content,
                    deleted: 0,
                });
                purges.keep_newest(self.history.limits.versions);
                self.history.put(&subject.of_purges(), purges);
            }
        }
    }

    /// Adds a version for each subject that a command has changed.
    fn record(&mut self, before: RowsBefore, author: &Arc<Author>) {
        let changes = before.into_iter().filter_map(|(subject, before)| {
            let after = self.live(&subject);
            self.is_new_version(&subject, before.as_ref(), after.as_ref())
                .then_some((subject, before, after))
        });
        let changes: Vec<_> = changes.collect();
        let deleted = changes.iter().filter(|(.., after)| after.is_none()).count();

        let mut added_bytes = 0;
        for (subject, before, after) in changes {
            let mut row = self.history_up_to(&subject, before.as_ref());
            let content = after.map(|live| live.content);
            row.push(Version {
                index: self.index,
                author: Some(author.clone()),
                content,
                deleted,
            });
            row.keep_newest(self.history.limits.versions);
            row.keep_share_of(&subject, self.history.limits.bytes);
            self.history.put(&subject, row);

            // Further keys of a huge tree would only evict these.
            added_bytes += ROW_OVERHEAD;
            if added_bytes > self.history.limits.bytes {
                break;
            }
        }
        self.history.fit();
    }

    /// Whether a change is recorded. That of a lock is not, unless its key has a history already.
    fn is_new_version(
        &self,
        subject: &Subject,
        before: Option<&LiveRow>,
        after: Option<&LiveRow>,
    ) -> bool {
        let is_only_lock = match (before, after) {
            (None, None) => return false,
            (Some(before), Some(after)) if before.content == after.content => return false,
            (None, Some(after)) => after.is_lock,
            (Some(before), after) => {
                before.is_lock || before.was_ever_locked && after.is_none_or(|after| after.is_lock)
            }
        };
        !is_only_lock || self.history.rows().contains_key(subject)
    }

    /// Sets the limits of the history of keys and config entries, and removes the versions that are
    /// too old or too many.
    fn trim(&mut self, now: Duration, limits: HistoryLimits) {
        self.history.limits = limits;
        let is_old = |version: &Arc<Version>| {
            version
                .time()
                .is_some_and(|time| now.saturating_sub(time) > limits.age)
        };

        // The loop changes the table, so it runs over a clone, which is cheap.
        for subject in self.history.rows().clone().keys() {
            let mut row = self.history_up_to(subject, self.live(subject).as_ref());
            // A key that was deleted soon after its creation loses its whole history early.
            let is_forgotten = self.is_forgotten_early(subject, &row, now);
            let versions = &row.versions;

            // The newest version beyond the age limit stays, since it was still current after that;
            // those before it expire. Versions without an author have no time. If only such
            // versions follow it, they count as equally old, and just the last one stays.
            let expired = match versions.iter().rposition(is_old) {
                _ if is_forgotten => versions.len(),
                Some(at)
                    if versions[at + 1..]
                        .iter()
                        .all(|later| later.author.is_none()) =>
                {
                    versions.len() - 1
                }
                at => at.unwrap_or(0),
            };

            let kept = (versions.len() - expired).min(limits.versions);
            if kept < versions.len() {
                row.keep_newest(kept);
                self.keep(subject, row);
            }
        }
    }

    fn is_forgotten_early(&self, subject: &Subject, row: &HistoryRow, now: Duration) -> bool {
        let Some((after, last)) = self.history.forgets_after.zip(row.versions.last()) else {
            return false;
        };
        last.index > after
            && row
                .early_end(subject)
                .is_some_and(|end| now.saturating_sub(end) > SHORT_LIVED_KEPT)
    }

    fn keep(&mut self, subject: &Subject, mut row: HistoryRow) {
        // Without a time, they would never expire.
        if row.versions.iter().all(|version| version.author.is_none()) {
            row.versions.clear();
        }
        self.history.put(subject, row);
    }

    /// The recorded versions, followed by a state if an unrecorded write has led to it.
    fn history_up_to(&self, subject: &Subject, live: Option<&LiveRow>) -> HistoryRow {
        let mut row = self.history.row(subject);
        let last = row.versions.last();
        let content = live.map(|live| &live.content);
        if last.and_then(|last| last.content.as_ref()) != content {
            // The index of a deletion is not known, but the next one lies between the versions
            // around it.
            let index = live
                .map(|live| live.modified)
                .or(last.map(|last| last.index.next()))
                .unwrap_or_default();
            row.push(Version {
                index,
                author: None,
                content: content.cloned(),
                deleted: 0,
            });
        }
        row
    }

    fn live(&self, subject: &Subject) -> Option<LiveRow> {
        if let Subject::Key(key) = subject {
            let entry = self.kv_get(key)?;
            return Some(LiveRow {
                content: Content {
                    value: entry.value.clone(),
                    flags: entry.flags,
                },
                modified: entry.modified,
                is_lock: !entry.session.is_empty()
                    || matches!(entry.flags, LOCK_FLAGS | SEMAPHORE_FLAGS),
                was_ever_locked: entry.lock_index > 0,
            });
        }
        let (kind, name) = subject.entry()?;
        let row = self.config(kind, name)?;
        let content = Content {
            value: row.body.clone().into(),
            flags: 0,
        };
        Some(LiveRow {
            content,
            modified: row.modified,
            is_lock: false,
            was_ever_locked: false,
        })
    }

    /// Adds a row of a checkpoint. Its current value shares the memory of the live one.
    pub(crate) fn restore_versions(&mut self, subject: &Subject, mut row: HistoryRow) {
        let live = self.live(subject).map(|live| live.content);
        if let Some(last) = row.versions.last_mut().filter(|last| last.content == live) {
            Arc::make_mut(last).content = live;
        }
        self.history.put(subject, row);
    }
}

fn subject_of(body: &Text) -> Option<Subject> {
    let (kind, name) = ConfigEntry::kind_and_name_of(body)?;
    Some(Subject::config(kind, &name))
}
