//! Notes: what the history needs to know besides a command, the end of lock delays, and the known
//! edges.
//!
//! A note changes only those three tables: never an outcome, an index or another table. A release
//! that ignores notes therefore reaches the same state otherwise.

use std::sync::Arc;
use std::time::Duration;

use callboard_proto::Index;
use callboard_proto::api::known_process::KnownProcess;
use callboard_proto::config_entry::EntryKind;
use callboard_proto::text::Text;
use serde::{Deserialize, Serialize};

/// An instruction for the history, for lock delays, or for the known processes.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Note {
    /// Records the versions that the command creates.
    Record(Arc<Author>),
    /// Sets the limits, and removes what exceeds them.
    Trim {
        /// The leader's time, since 1970.
        now: Duration,
        /// The leader's settings.
        limits: HistoryLimits,
    },
    /// Removes all versions but the current one, without a trace.
    Purge {
        /// The key or config entry.
        subject: Subject,
        /// Whether every subject that begins with the name is meant.
        is_prefix: bool,
    },
    /// Removes old versions, and records who did so.
    PurgeBy {
        /// The key or config entry.
        subject: Subject,
        /// Whether every subject that begins with the name is meant.
        is_prefix: bool,
        /// The versions; none stands for all but the current one.
        versions: Vec<Index>,
        /// The caller.
        author: Arc<Author>,
    },
    /// From now on, [`Note::Trim`] forgets short-lived keys early. Keys that are deleted already
    /// are exempt: their versions were promised for the whole age. Repeating this changes nothing.
    ForgetShortLived,
    /// Ends lock delays, each by its key and the index at which it began.
    EndLockDelays(Vec<(Text, Index)>),
    /// Sets or removes known processes, each by its key.
    KnowProcesses(Vec<(Text, Option<KnownProcess>)>),
}

/// The token that made a write, and the time.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Author {
    /// The time at the node that accepted the write, since 1970.
    pub time: Duration,
    /// The accessor of the token; empty without access control.
    pub accessor: Text,
    /// The description that the token had then.
    pub description: Text,
}

/// The bounds of the history.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct HistoryLimits {
    /// The number of versions of one subject, with the current one; 0 turns the history off.
    pub versions: usize,
    /// How long a version is kept after it was replaced.
    pub age: Duration,
    /// The size of all versions, in bytes.
    pub bytes: u64,
}

impl Default for HistoryLimits {
    fn default() -> HistoryLimits {
        HistoryLimits {
            versions: 20,
            age: Duration::from_secs(30 * 24 * 3600),
            bytes: 32 << 20,
        }
    }
}

impl HistoryLimits {
    /// Whether versions are kept.
    #[must_use]
    pub fn is_enabled(&self) -> bool {
        self.versions > 0
    }
}

/// A row that has versions.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Subject {
    /// A key.
    Key(Text),
    /// A config entry, as `kind/name` in lower case.
    Config(Text),
}

impl Subject {
    /// The subject of a config entry.
    #[must_use]
    pub fn config(kind: EntryKind, name: &str) -> Subject {
        Subject::Config(format!("{kind}/{}", name.to_ascii_lowercase()).into())
    }

    /// The key, or `kind/name`.
    #[must_use]
    pub fn name(&self) -> &Text {
        let (Subject::Key(name) | Subject::Config(name)) = self;
        name
    }

    /// The kind and the name, if this is a config entry.
    #[must_use]
    pub fn entry(&self) -> Option<(EntryKind, &str)> {
        let Subject::Config(path) = self else {
            return None;
        };
        let (kind, name) = path.split_once('/')?;
        Some((kind.parse().ok()?, name))
    }

    /// The subject under which the purges of this one are kept. No config entry has its kind.
    pub(crate) fn of_purges(&self) -> Subject {
        let kind = if matches!(self, Subject::Key(_)) {
            "purged-key"
        } else {
            "purged-entry"
        };
        Subject::Config(format!("{kind}/{}", self.name()).into())
    }

    pub(crate) fn starts_with(&self, prefix: &Subject) -> bool {
        std::mem::discriminant(self) == std::mem::discriminant(prefix)
            && self.name().starts_with(&**prefix.name())
    }
}
