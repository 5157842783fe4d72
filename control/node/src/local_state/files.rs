//! The directory of the local state: its journal, and the marks that tell how the last run ended.

use std::collections::BTreeMap;
use std::fs::{self, DirBuilder, File};
use std::io;
use std::os::unix::fs::DirBuilderExt as _;
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use callboard_common::private_files;
use serde::Deserialize;
use tracing::error;

use super::attempt::{Attempt, AttemptId};
use super::entry::{Entry, Key};
use super::journal::Journal;
use super::record::Contents;

/// The name contains the version of the format. Version 1 has a file for each entry and each
/// attempt.
const JOURNAL: &str = "journal-2";
/// Exists once the journal is complete.
const COMPLETE: &str = "complete-2";
/// The completion mark of version 1. Without it, a binary of that version takes its entries from
/// the registry.
const COMPLETE_1: &str = "complete";
/// Contains the time at which the agent stopped, in seconds since 1970.
const STOPPED: &str = "stopped";

/// The directory.
pub(super) struct Files {
    folder: PathBuf,
    pub(super) journal: Journal,
}

/// The contents of the directory.
pub(super) struct StoredState {
    pub(super) entries: BTreeMap<Key, Entry>,
    /// Whether entries may be missing: the directory is new or damaged.
    pub(super) incomplete: bool,
    /// Whether the directory had entries before.
    pub(super) used: bool,
    /// Whether the registry may have a write that is not stored here, as after a kill.
    pub(super) killed: bool,
    /// Writes that were under way.
    pub(super) interrupted: BTreeMap<AttemptId, Attempt>,
}

impl Files {
    /// Opens or creates the directory in which the agent stores its registrations, and reads them
    /// from its journal. The returned state also tells whether entries may be missing, and whether
    /// the last run was killed.
    ///
    /// A damaged journal is set aside, and rewritten from its readable lines.
    pub(super) fn open(folder: PathBuf) -> io::Result<(Files, StoredState)> {
        DirBuilder::new()
            .recursive(true)
            .mode(0o700)
            .create(&folder)?;
        let path = folder.join(JOURNAL);
        convert_version_1(&folder)?;

        let lines = fs::read(&path)?;
        let mut contents = Contents::read(&lines[..])?;
        let is_damaged = contents.damaged > 0;
        // The file `COMPLETE` says that no entry is missing. It is removed before the journal loses
        // its damaged lines, so that the next start knows of the loss even after a crash in
        // between.
        let length = if is_damaged {
            set_aside(&path, &lines)?;
            remove(&folder, COMPLETE)?;
            private_files::replace_with(&path, |to| contents.write(to))?
        } else {
            // New lines are appended after the last whole one. What follows it is zeros that
            // reserve disk space, or a write that was never acknowledged.
            lines
                .iter()
                .rposition(|byte| *byte == b'\n')
                .map_or(0, |last| last as u64 + 1)
        };

        // A stored check status may have expired while the agent was down. `stopped` is how long
        // that was. Only a graceful stop records its time, so none means a kill.
        let stopped = take_stopped(&folder);
        for entry in contents.entries.values_mut() {
            entry.restart(stopped);
        }

        let stored = StoredState {
            incomplete: !folder.join(COMPLETE).exists(),
            used: is_damaged || !contents.entries.is_empty(),
            killed: is_damaged || stopped.is_none(),
            entries: contents.entries,
            interrupted: contents.attempts,
        };
        let journal = Journal::open(path, length)?;
        Ok((Files { folder, journal }, stored))
    }

    /// Records that entries may be missing.
    pub(super) fn set_incomplete(&self) -> io::Result<()> {
        remove(&self.folder, COMPLETE)
    }

    /// Records that every entry is stored.
    pub(super) fn set_complete(&self) -> io::Result<()> {
        private_files::replace(&self.folder.join(COMPLETE), b"")
    }

    /// Records that the agent stops now.
    pub(super) fn set_stopped(&self) -> io::Result<()> {
        let now = SystemTime::now()
            .duration_since(UNIX_EPOCH)
            .unwrap_or_default();
        private_files::replace(
            &self.folder.join(STOPPED),
            now.as_secs().to_string().as_bytes(),
        )
    }
}

/// Converts the local state from version 1 of its format, which has a file for each entry, to a
/// journal. The old files stay valid until their mark is removed, so the next start repeats an
/// interrupted conversion.
///
/// A *mark* is a file whose presence says that no entry is missing. Each version has its own.
fn convert_version_1(folder: &Path) -> io::Result<()> {
    #[derive(Deserialize)]
    struct EntryFile {
        key: Key,
        entry: Entry,
    }

    let mut paths = fs::read_dir(folder)?
        .map(|file| Ok(file?.path()))
        .collect::<io::Result<Vec<_>>>()?;
    paths.retain(|path| is_of_version_1(path));

    // A mark of version 1 beside a journal means that a binary of that version ran last, or that a
    // conversion was interrupted. In both cases its files replace the journal.
    let mut is_complete = folder.join(COMPLETE_1).exists();
    if is_complete || !folder.join(JOURNAL).exists() {
        let mut contents = Contents::default();
        for path in &paths {
            let bytes = fs::read(path)?;
            if path.extension().is_some_and(|found| found == "attempt") {
                // A file that was not written whole belongs to a write that had not begun.
                contents.attempts.extend(
                    serde_json::from_slice(&bytes)
                        .ok()
                        .map(|read| (AttemptId::random(), read)),
                );
            } else if let Ok(EntryFile { key, entry }) = serde_json::from_slice(&bytes) {
                contents.entries.insert(key, entry);
            } else {
                set_aside(path, &bytes)?;
                is_complete = false;
            }
        }

        // The journal is written before the marks change, and the files go last.
        remove(folder, COMPLETE)?;
        private_files::replace_with(&folder.join(JOURNAL), |to| contents.write(to))?;
        if is_complete {
            private_files::rename(&folder.join(COMPLETE_1), &folder.join(COMPLETE))?;
        } else {
            remove(folder, COMPLETE_1)?;
        }
    }
    paths.iter().try_for_each(fs::remove_file)
}

/// Whether a file has the name of an entry or an attempt of version 1.
fn is_of_version_1(path: &Path) -> bool {
    let name = path.file_name().unwrap_or_default().to_string_lossy();
    [("service-", ".json"), ("check-", ".json"), ("", ".attempt")]
        .into_iter()
        .filter_map(|(prefix, suffix)| name.strip_prefix(prefix)?.strip_suffix(suffix))
        .any(|id| id.len() == 16 && id.bytes().all(|byte| byte.is_ascii_hexdigit()))
}

/// Keeps a copy of a damaged file.
fn set_aside(path: &Path, bytes: &[u8]) -> io::Result<()> {
    let aside = path.with_extension("damaged");
    error!(
        path = %path.display(), aside = %aside.display(),
        "could not read a registration of this agent; using the registry's copy"
    );
    private_files::replace(&aside, bytes)
}

/// Removes a file, if it exists.
fn remove(folder: &Path, name: &str) -> io::Result<()> {
    match fs::remove_file(folder.join(name)) {
        Ok(()) => File::open(folder)?.sync_all(),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        Err(error) => Err(error),
    }
}

/// The time since the agent stopped, unless it was killed. Removes the mark, so that the next start
/// recognizes a kill.
fn take_stopped(folder: &Path) -> Option<Duration> {
    let path = folder.join(STOPPED);
    let seconds = fs::read_to_string(&path).ok()?.parse().ok()?;
    fs::remove_file(&path).ok()?;
    SystemTime::now()
        .duration_since(UNIX_EPOCH + Duration::from_secs(seconds))
        .ok()
}

#[cfg(test)]
mod tests {
    use callboard_proto::InstanceId;

    use super::super::entry::Writer;
    use super::super::journal::{Space, Survives};
    use super::super::record::Record;
    use super::*;

    fn key(id: u32) -> Key {
        Key::Service(InstanceId::parse(&format!("i{id}")).unwrap())
    }

    fn put(id: u32) -> Record {
        Record::Entry(key(id), Some(Entry::Deregistered(Writer::Client)))
    }

    /// One run of an agent.
    async fn write(folder: &Path, groups: impl IntoIterator<Item = Vec<Record>>) {
        let (files, _) = Files::open(folder.to_owned()).unwrap();
        files.set_complete().unwrap();
        for records in groups {
            files
                .journal
                .append(records, Survives::PowerFailure, Space::Spare)
                .await
                .unwrap();
        }
    }

    /// The keys, the number of interrupted writes, and whether entries may be missing.
    fn read(folder: &Path) -> (Vec<Key>, usize, bool) {
        let (_, stored) = Files::open(folder.to_owned()).unwrap();
        (
            stored.entries.into_keys().collect(),
            stored.interrupted.len(),
            stored.incomplete,
        )
    }

    #[tokio::test]
    async fn compaction_keeps_entries_and_attempts_that_have_not_ended() {
        let dir = tempfile::tempdir().unwrap();
        assert_eq!(read(dir.path()), (vec![], 0, true));
        let id = AttemptId::random();
        let attempt = Attempt {
            keys: vec![key(1)],
            removes: false,
            writer: Writer::Node,
            after: None,
        };
        let many: Vec<Record> = (0..20_000).map(|_| put(2)).collect();
        write(
            dir.path(),
            [vec![Record::Begin(id, attempt), put(1)], many, vec![put(3)]],
        )
        .await;
        assert_eq!(
            fs::read_to_string(dir.path().join(JOURNAL))
                .unwrap()
                .matches('\n')
                .count(),
            4
        );
        assert_eq!(read(dir.path()), (vec![key(1), key(2), key(3)], 1, false));
        write(
            dir.path(),
            [vec![Record::End(id), Record::Entry(key(2), None)]],
        )
        .await;
        assert_eq!(read(dir.path()), (vec![key(1), key(3)], 0, false));
    }

    #[tokio::test]
    async fn a_journal_is_not_rewritten_while_most_of_it_is_current() {
        let dir = tempfile::tempdir().unwrap();
        let many: Vec<Record> = (0..20_000).map(put).collect();
        write(dir.path(), [many, vec![put(0)], vec![put(0)]]).await;
        let lines = || {
            fs::read_to_string(dir.path().join(JOURNAL))
                .unwrap()
                .matches('\n')
                .count()
        };
        assert_eq!(lines(), 20_002);
        let removals: Vec<Record> = (1..20_000)
            .map(|number| Record::Entry(key(number), None))
            .collect();
        write(dir.path(), [removals, vec![put(1)]]).await;
        assert_eq!(
            (lines(), read(dir.path())),
            (2, (vec![key(0), key(1)], 0, false))
        );
    }

    #[tokio::test]
    async fn a_cut_line_is_replaced_and_a_damaged_one_costs_one_entry() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join(JOURNAL);
        write(dir.path(), [vec![put(1), put(2)]]).await;
        let mut lines = fs::read(&path).unwrap();
        let end = lines.iter().rposition(|byte| *byte == b'\n').unwrap();
        lines[end - 4..].fill(0);
        fs::write(&path, &lines).unwrap();
        write(dir.path(), [vec![put(3)]]).await;
        assert_eq!(read(dir.path()), (vec![key(1), key(3)], 0, false));
        fs::write(
            &path,
            fs::read_to_string(&path).unwrap().replace("i1", "i9"),
        )
        .unwrap();
        for _ in 0..2 {
            assert_eq!(
                read(dir.path()),
                (vec![key(3)], 0, true),
                "until the registry has replaced the entry"
            );
        }
        assert!(path.with_extension("damaged").exists());
    }

    #[tokio::test]
    async fn files_of_version_1_replace_the_journal() {
        let dir = tempfile::tempdir().unwrap();
        write(dir.path(), [vec![put(7)]]).await;
        for (name, text) in [
            (
                "service-00000000000000a1.json",
                r#"{"version":1,"key":{"Service":"i1"},"entry":{"Deregistered":"Client"}}"#,
            ),
            (
                "00000000000000a1.attempt",
                r#"{"keys":[{"Service":"i2"}],"removes":false,"writer":"Node"}"#,
            ),
            ("00000000000000a2.attempt", "{"),
            ("service-web.json", "a file of an operator"),
            ("complete", ""),
        ] {
            fs::write(dir.path().join(name), text).unwrap();
        }
        for _ in 0..2 {
            assert_eq!(read(dir.path()), (vec![key(1)], 1, false));
            assert_eq!(fs::read_dir(dir.path()).unwrap().count(), 3);
            assert!(dir.path().join("service-web.json").exists());
        }
    }
}
