//! The versions of keys and config entries, within their limits.
//!
//! When the bytes run out, the largest top directory gives way, and in it the key with the most
//! versions loses its oldest. Keys that were only created, or were short-lived, count as one
//! directory.

use std::cmp::Reverse;
use std::sync::Arc;
use std::time::Duration;

use callboard_proto::Index;
use callboard_proto::text::Text;
use imbl::{OrdMap, OrdSet};
use serde::{Deserialize, Serialize};

use crate::command::{Author, HistoryLimits, Subject};

/// What a row and a version count in addition to their contents, in bytes: roughly their memory.
pub(crate) const ROW_OVERHEAD: u64 = 320;
const VERSION_OVERHEAD: u64 = 160;
/// A key that is deleted within this time of its first version is short-lived.
const SHORT_LIFE: Duration = Duration::from_secs(600);

/// What a key or a config entry holds.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Content {
    /// The value of the key, or the entry as JSON.
    #[serde(with = "crate::command::value_bytes")]
    pub value: Arc<[u8]>,
    /// The flags of the key.
    pub flags: u64,
}

/// A key or a config entry after one write.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Version {
    /// The index of the write.
    pub index: Index,
    /// `None` if the write was not recorded.
    pub author: Option<Arc<Author>>,
    /// `None` for a deletion.
    pub content: Option<Content>,
    /// The number of subjects that the write deleted.
    pub deleted: usize,
}

impl Version {
    pub(crate) fn time(&self) -> Option<Duration> {
        self.author.as_ref().map(|author| author.time)
    }

    fn size(&self) -> u64 {
        let author = self
            .author
            .as_ref()
            .map_or(0, |author| author.accessor.len() + author.description.len());
        VERSION_OVERHEAD
            + (author
                + self
                    .content
                    .as_ref()
                    .map_or(0, |content| content.value.len())) as u64
    }
}

/// The versions of one subject.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct HistoryRow {
    /// Oldest first.
    pub(crate) versions: Vec<Arc<Version>>,
    /// Unused; a part of the stored format.
    streak: u32,
}

impl HistoryRow {
    pub(crate) fn push(&mut self, version: Version) {
        self.versions.reserve_exact(1);
        self.versions.push(Arc::new(version));
    }

    pub(crate) fn keep_newest(&mut self, count: usize) {
        self.versions
            .drain(..self.versions.len().saturating_sub(count));
    }

    /// Keeps one large key from taking much of every checkpoint. Its last change can still be
    /// undone.
    pub(crate) fn keep_share_of(&mut self, subject: &Subject, bytes: u64) {
        while self.versions.len() > 2 && self.size(subject) > bytes / 16 {
            self.versions.remove(0);
        }
    }

    fn size(&self, subject: &Subject) -> u64 {
        ROW_OVERHEAD
            + subject.name().len() as u64
            + self
                .versions
                .iter()
                .map(|version| version.size())
                .sum::<u64>()
    }

    /// When the key was deleted, if it was short-lived.
    pub(crate) fn early_end(&self, subject: &Subject) -> Option<Duration> {
        let end = self
            .versions
            .last()
            .filter(|last| last.content.is_none())?
            .time()?;
        let life = end.saturating_sub(self.versions.first()?.time()?);
        (life < SHORT_LIFE && matches!(subject, Subject::Key(_))).then_some(end)
    }

    fn directory<'a>(&self, subject: &'a Subject) -> &'a str {
        let is_only_created = self.versions.len() == 1 && matches!(subject, Subject::Key(_));
        if is_only_created || self.early_end(subject).is_some() {
            return "/";
        }
        subject
            .name()
            .split_once('/')
            .map_or("", |(directory, _)| directory)
    }
}

/// A row's place in the order of eviction: its directory, the number of its versions and its last
/// change.
type Place = (Text, Reverse<usize>, Index, Subject);

/// The sizes of the directories, and the order of eviction.
#[derive(Debug, Clone, Default)]
struct Usage {
    bytes: u64,
    directories: OrdMap<Text, u64>,
    by_size: OrdSet<(u64, Text)>,
    queue: OrdSet<Place>,
}

impl Usage {
    fn place(&self, subject: &Subject, row: &HistoryRow) -> Place {
        let name = row.directory(subject);
        let directory = self
            .directories
            .get_key_value(name)
            .map_or_else(|| name.into(), |(known, _)| known.clone());
        let changed = row.versions.last().map_or(Index::ZERO, |last| last.index);
        (
            directory,
            Reverse(row.versions.len()),
            changed,
            subject.clone(),
        )
    }

    /// Accounts for a row that is removed, added, or both.
    fn exchange(&mut self, subject: &Subject, old: Option<&HistoryRow>, new: Option<&HistoryRow>) {
        let weight = |row: &HistoryRow| (row.directory(subject), row.size(subject));
        let is_resized = old.map(weight) != new.map(weight);
        if let Some(old) = old {
            let place = self.place(subject, old);
            if is_resized {
                self.resize(&place.0, 0, old.size(subject));
            }
            self.queue.remove(&place);
        }
        if let Some(new) = new {
            let place = self.place(subject, new);
            if is_resized {
                self.resize(&place.0, new.size(subject), 0);
            }
            self.queue.insert(place);
        }
    }

    fn resize(&mut self, directory: &Text, added: u64, removed: u64) {
        self.bytes = self.bytes + added - removed;
        let before = self.directories.get(directory).copied().unwrap_or(0);
        let after = before + added - removed;
        self.by_size.remove(&(before, directory.clone()));
        if after == 0 {
            self.directories.remove(directory);
        } else {
            self.directories.insert(directory.clone(), after);
            self.by_size.insert((after, directory.clone()));
        }
    }

    fn next_to_evict(&self) -> Option<Subject> {
        let (_, directory) = self.by_size.get_max()?;
        let first = (
            directory.clone(),
            Reverse(usize::MAX),
            Index::ZERO,
            Subject::Key(Text::default()),
        );
        self.queue
            .get_next(&first)
            .map(|(.., subject)| subject.clone())
    }
}

/// All versions.
#[derive(Debug, Clone, Default)]
pub(crate) struct HistoryTable {
    pub(crate) limits: HistoryLimits,
    /// Short-lived keys are forgotten early if they were deleted after this index.
    pub(crate) forgets_after: Option<Index>,
    rows: OrdMap<Subject, Arc<HistoryRow>>,
    usage: Arc<Usage>,
}

impl HistoryTable {
    pub(crate) fn rows(&self) -> &OrdMap<Subject, Arc<HistoryRow>> {
        &self.rows
    }

    pub(crate) fn bytes(&self) -> u64 {
        self.usage.bytes
    }

    /// A copy of a row; empty if there is none.
    pub(crate) fn row(&self, subject: &Subject) -> HistoryRow {
        self.rows
            .get(subject)
            .map(|row| HistoryRow::clone(row))
            .unwrap_or_default()
    }

    /// Replaces a row, or removes it if it has no value left.
    pub(crate) fn put(&mut self, subject: &Subject, row: HistoryRow) {
        let row = row
            .versions
            .iter()
            .any(|version| version.content.is_some())
            .then(|| Arc::new(row));
        let replaced = match &row {
            Some(row) => self.rows.insert(subject.clone(), row.clone()),
            None => self.rows.remove(subject),
        };
        Arc::make_mut(&mut self.usage).exchange(subject, replaced.as_deref(), row.as_deref());
    }

    /// Evicts versions until the rest fits.
    pub(crate) fn fit(&mut self) {
        while self.bytes() > self.limits.bytes {
            let subject = self
                .usage
                .next_to_evict()
                .expect("a directory with bytes has a row");
            let mut row = self.row(&subject);
            row.versions.remove(0);
            self.put(&subject, row);
        }
    }
}
