//! The versions of keys and config entries, within their limits.
//!
//! When the bytes run out, the heaviest user pays: the largest [`Class`], in it the largest top directory, and in that the
//! key with the most versions loses its oldest one.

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
/// A change within this time of the last one is a quick one.
const QUICK: Duration = Duration::from_secs(600);
/// The number of quick changes in a row that make a key busy.
const BUSY_STREAK: u32 = 32;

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
        let author = self.author.as_ref().map_or(0, |author| author.accessor.len() + author.description.len());
        VERSION_OVERHEAD + (author + self.content.as_ref().map_or(0, |content| content.value.len())) as u64
    }
}

/// The versions of one subject.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct HistoryRow {
    /// Oldest first.
    pub(crate) versions: Vec<Arc<Version>>,
    /// The number of quick changes in a row.
    streak: u32,
}

/// Rows that compete for space with each other first.
#[derive(Clone, Copy)]
enum Class {
    Config,
    Changed,
    Deleted,
    /// Keys without an old version.
    Created,
    /// Keys that change all the time, or were deleted soon after a write.
    Busy,
}

impl HistoryRow {
    pub(crate) fn push(&mut self, version: Version) {
        let times = self.versions.last().and_then(|last| last.time()).zip(version.time());
        let is_quick = times.is_some_and(|(last, now)| now.saturating_sub(last) < QUICK);
        self.streak = if is_quick { self.streak.saturating_add(1) } else { 0 };
        self.versions.reserve_exact(1);
        self.versions.push(Arc::new(version));
    }

    pub(crate) fn keep_newest(&mut self, count: usize) {
        self.versions.drain(..self.versions.len().saturating_sub(count));
    }

    /// Keeps one large key from taking much of every checkpoint. Its last change can still be undone.
    pub(crate) fn keep_share_of(&mut self, subject: &Subject, bytes: u64) {
        while self.versions.len() > 2 && self.size(subject) > bytes / 16 {
            self.versions.remove(0);
        }
    }

    fn size(&self, subject: &Subject) -> u64 {
        ROW_OVERHEAD + subject.name().len() as u64 + self.versions.iter().map(|version| version.size()).sum::<u64>()
    }

    fn class(&self, subject: &Subject) -> Class {
        let is_deleted = self.versions.last().is_some_and(|last| last.content.is_none());
        match subject {
            Subject::Config(_) => Class::Config,
            _ if self.streak >= BUSY_STREAK || is_deleted && self.streak > 0 => Class::Busy,
            _ if is_deleted => Class::Deleted,
            _ if self.versions.len() == 1 => Class::Created,
            _ => Class::Changed,
        }
    }
}

/// A row's place in the order of eviction: its directory, the number of its versions and its last change.
type Place = (Text, Reverse<usize>, Index, Subject);

/// The rows of one class.
#[derive(Debug, Clone, Default)]
struct Share {
    bytes: u64,
    directories: OrdMap<Text, u64>,
    by_size: OrdSet<(u64, Text)>,
    queue: OrdSet<Place>,
}

impl Share {
    /// Accounts for a row that is removed, added, or both.
    fn exchange(&mut self, subject: &Subject, old: Option<&HistoryRow>, new: Option<&HistoryRow>) {
        let name = subject.name().split_once('/').map_or("", |(directory, _)| directory);
        let directory = self.directories.get_key_value(name).map_or_else(|| name.into(), |(known, _)| known.clone());
        let place = |row: &HistoryRow| -> Place {
            let changed = row.versions.last().map_or(Index::ZERO, |last| last.index);
            (directory.clone(), Reverse(row.versions.len()), changed, subject.clone())
        };
        if let Some(old) = old {
            self.queue.remove(&place(old));
        }
        self.queue.extend(new.map(place));
        let [added, removed] = [new, old].map(|row| row.map_or(0, |row| row.size(subject)));
        if added != removed {
            self.resize(&directory, added, removed);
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
        let first = (directory.clone(), Reverse(usize::MAX), Index::ZERO, Subject::Key(Text::default()));
        self.queue.get_next(&first).map(|(.., subject)| subject.clone())
    }
}

/// All versions.
#[derive(Debug, Clone, Default)]
pub(crate) struct HistoryTable {
    pub(crate) limits: HistoryLimits,
    rows: OrdMap<Subject, Arc<HistoryRow>>,
    /// By class.
    shares: Arc<[Share; 5]>,
}

impl HistoryTable {
    pub(crate) fn rows(&self) -> &OrdMap<Subject, Arc<HistoryRow>> {
        &self.rows
    }

    pub(crate) fn bytes(&self) -> u64 {
        self.shares.iter().map(|share| share.bytes).sum()
    }

    /// A copy of a row; empty if there is none.
    pub(crate) fn row(&self, subject: &Subject) -> HistoryRow {
        self.rows.get(subject).map(|row| HistoryRow::clone(row)).unwrap_or_default()
    }

    /// Replaces a row, or removes it if it has no value left.
    pub(crate) fn put(&mut self, subject: &Subject, row: HistoryRow) {
        let row = row.versions.iter().any(|version| version.content.is_some()).then(|| Arc::new(row));
        let replaced = match &row {
            Some(row) => self.rows.insert(subject.clone(), row.clone()),
            None => self.rows.remove(subject),
        };
        let classed = [&replaced, &row].map(|row| row.as_deref().map(|row| (row.class(subject) as usize, row)));
        for (class, share) in Arc::make_mut(&mut self.shares).iter_mut().enumerate() {
            let [old, new] = classed.map(|row| row.filter(|(own, _)| *own == class).map(|(_, row)| row));
            if old.is_some() || new.is_some() {
                share.exchange(subject, old, new);
            }
        }
    }

    /// Evicts versions until the rest fits.
    pub(crate) fn fit(&mut self) {
        while self.bytes() > self.limits.bytes {
            let largest = self.shares.iter().max_by_key(|share| share.bytes);
            let subject = largest.and_then(Share::next_to_evict).expect("a class with bytes has a row");
            let mut row = self.row(&subject);
            row.versions.remove(0);
            self.put(&subject, row);
        }
    }
}
