//! The files of the log under damage, and conversions and repairs that are interrupted at every
//! step.

use std::ops::Range;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};
use std::{fs, io};

use openraft::LogIdOptionExt as _;
use openraft::testing::{blank_ent, log_id};
use tempfile::TempDir;

use super::files::Files;
use super::manifest::Repair;
use super::{Loss, ScannedLog};
use crate::file_names::{MANIFESTS, segment_name, segment_number};
use crate::folder::{File, Folder, SystemFolder};
use crate::machine::Nothing;
use crate::types::{Entry, Meta, Types, Vote};
use crate::{Error, Options, Raft, Role};

/// A directory or a file whose changes fail after a number of steps; the write that fails first
/// writes half of its bytes. Its syncs only count as steps, as for a process that is killed.
#[derive(Debug)]
struct Failing<T>(T, Arc<AtomicI64>);

impl<T> Failing<T> {
    fn step(&self) -> io::Result<&T> {
        if self.1.fetch_sub(1, Ordering::SeqCst) > 0 {
            Ok(&self.0)
        } else {
            Err(io::ErrorKind::StorageFull.into())
        }
    }
}

impl Folder for Failing<SystemFolder> {
    fn path(&self) -> &Path {
        self.0.path()
    }
    fn list(&self) -> io::Result<Vec<String>> {
        self.0.list()
    }
    fn open(&self, name: &str) -> io::Result<Arc<dyn File>> {
        Ok(Arc::new(Failing(self.0.open(name)?, self.1.clone())))
    }
    fn create(&self, name: &str) -> io::Result<Arc<dyn File>> {
        Ok(Arc::new(Failing(
            self.step()?.create(name)?,
            self.1.clone(),
        )))
    }
    fn rename(&self, from: &str, to: &str) -> io::Result<()> {
        self.step()?.rename(from, to)
    }
    fn remove(&self, name: &str) -> io::Result<()> {
        self.step()?.remove(name)
    }
    fn sync(&self) -> io::Result<()> {
        self.step().map(drop)
    }
}

impl File for Failing<Arc<dyn File>> {
    fn size(&self) -> io::Result<u64> {
        self.0.size()
    }
    fn read_at(&self, offset: u64, into: &mut [u8]) -> io::Result<usize> {
        self.0.read_at(offset, into)
    }
    fn write_at(&self, offset: u64, bytes: &[u8]) -> io::Result<()> {
        if self.1.load(Ordering::SeqCst) == 0 {
            self.0.write_at(offset, &bytes[..bytes.len() / 2])?;
        }
        self.step()?.write_at(offset, bytes)
    }
    fn truncate(&self, size: u64) -> io::Result<()> {
        self.step()?.truncate(size)
    }
    fn sync(&self) -> io::Result<()> {
        self.step().map(drop)
    }
}

fn failing(dir: &TempDir, steps: i64) -> Arc<Failing<SystemFolder>> {
    Arc::new(Failing(
        SystemFolder(dir.path().to_owned()),
        Arc::new(steps.into()),
    ))
}

/// Opens a log with three short records per segment.
fn open_with(folder: Arc<dyn Folder>, checkpoint: Option<u64>) -> Result<Files, Error> {
    let log = ScannedLog::read(folder, 1, 64).map_err(|source| Error::ReadLog {
        path: "".into(),
        source,
    })?;
    let last_log_id = checkpoint.map(|index| log_id::<Types>(1, 1, index));
    log.open(
        &Meta {
            last_log_id,
            ..Meta::default()
        },
        Loss::Refused,
    )
}

fn open(dir: &TempDir) -> Result<Files, Error> {
    open_with(failing(dir, i64::MAX), None)
}

/// Appends an entry and marks the previous one as committed.
fn append(files: &mut Files, index: u64) -> io::Result<()> {
    files.append(
        vec![blank_ent::<Types>(1, 1, index)],
        index
            .checked_sub(1)
            .map(|index| log_id::<Types>(1, 1, index)),
    )
}

/// The directory of node 1 with eight entries in three segments, after a kill.
fn filled(leader: u64) -> TempDir {
    let dir = tempfile::tempdir().unwrap();
    let mut files = open(&dir).unwrap();
    files.vote(Vote::new(1, leader)).unwrap();
    (0..8).for_each(|index| append(&mut files, index).unwrap());
    dir
}

fn entries(files: &Files) -> Vec<Entry> {
    let all = files.manifest.purged.next_index()..files.last_at_open.next_index();
    files
        .index
        .lock()
        .view(all, u64::MAX)
        .read(&*files.folder, files.manifest.salt)
        .unwrap()
}

/// The entries that can be read.
fn held(files: &Files) -> Range<u64> {
    let first = files.manifest.purged.next_index();
    first..first + entries(files).len() as u64
}

fn flip(dir: &TempDir, name: &str, place: usize) {
    let mut bytes = fs::read(dir.path().join(name)).unwrap();
    bytes[place] ^= 0x10;
    fs::write(dir.path().join(name), bytes).unwrap();
}

#[test]
fn every_changed_byte_and_every_cut_is_named() {
    let dir = filled(1);
    // This also removes the zeros after the last record.
    assert_eq!(held(&open(&dir).unwrap()), 0..8);
    for file in (1..=3).map(|segment| dir.path().join(segment_name(segment))) {
        let whole = fs::read(&file).unwrap();
        let is_named = |place: usize| {
            let is_near = |offset| (offset..offset + 32).contains(&(place as u64));
            matches!(open(&dir), Err(Error::LogDamaged { path, offset, .. }) if path == file && is_near(offset))
        };
        let handle = fs::File::options().write(true).open(&file).unwrap();
        for place in (0..whole.len()).rev() {
            handle.write_at(place as u64, &[whole[place] ^ 1]).unwrap();
            assert!(is_named(place), "a change at {place} of {file:?}");
            handle.truncate(place as u64).unwrap();
            assert!(is_named(place), "a cut at {place} of {file:?}");
            handle.write_at(0, &whole).unwrap();
        }
        fs::remove_file(&file).unwrap();
        assert!(is_named(0), "without {file:?}");
        fs::write(&file, whole).unwrap();
    }
    assert_eq!(
        held(&open(&dir).unwrap()),
        0..8,
        "a refusal removes nothing"
    );
}

#[test]
fn a_later_record_proves_damage_without_the_end_mark() {
    let dir = filled(1);
    fs::remove_file(dir.path().join("log-end.meta")).unwrap();
    flip(&dir, &segment_name(3), 0);
    assert!(matches!(
        open(&dir),
        Err(Error::LogDamaged {
            offset: 0,
            intact: 5,
            ..
        })
    ));
}

#[test]
fn damage_after_the_start_is_not_served() {
    let dir = filled(1);
    let files = open(&dir).unwrap();
    flip(&dir, &segment_name(2), 20);
    let error = files
        .index
        .lock()
        .view(0..8, u64::MAX)
        .read(&*files.folder, files.manifest.salt)
        .unwrap_err();
    assert!(
        error
            .to_string()
            .ends_with("log-0000000002.wal is damaged at byte 0"),
        "{error}"
    );
}

#[test]
fn damage_that_a_checkpoint_covers_costs_nothing() {
    let dir = filled(1);
    // Entries 0 and 3.
    flip(&dir, &segment_name(1), 3);
    flip(&dir, &segment_name(2), 3);
    assert!(matches!(
        open_with(failing(&dir, i64::MAX), Some(2)),
        Err(Error::LogDamaged { intact: 2, .. })
    ));
    assert_eq!(
        held(&open_with(failing(&dir, i64::MAX), Some(3)).unwrap()),
        4..8
    );
    assert_eq!(held(&open(&dir).unwrap()), 4..8);
}

#[test]
fn the_vote_survives_the_loss_of_either_copy_and_is_never_made_up() {
    let dir = filled(2);
    for name in MANIFESTS {
        flip(&dir, name, 20);
        assert_eq!(open(&dir).unwrap().manifest.vote, Some(Vote::new(1, 2)));
    }
    for name in &MANIFESTS {
        flip(&dir, name, 20);
    }
    assert!(matches!(open(&dir), Err(Error::ReadLog { .. })));
    fs::remove_file(dir.path().join("log.redb")).unwrap();
    assert!(matches!(open(&dir), Err(Error::ReadLog { .. })));
}

#[test]
fn purged_segments_are_deleted_after_their_last_reader() {
    let dir = filled(1);
    let mut files = open(&dir).unwrap();
    let view = files.index.lock().view(0..8, u64::MAX);
    files.purge(log_id::<Types>(1, 1, 6)).unwrap();
    while files.delete_garbage() {}
    assert_eq!(
        view.read(&*files.folder, files.manifest.salt)
            .unwrap()
            .len(),
        8
    );
    drop(view);
    while files.delete_garbage() {}
    assert!(
        files
            .folder
            .list()
            .unwrap()
            .iter()
            .filter_map(|name| segment_number(name))
            .eq([3])
    );
    assert_eq!(held(&open(&dir).unwrap()), 7..8);
}

/// Calls `attempt` with more and more steps until it returns true.
fn at_every_step(attempt: impl FnMut(&i64) -> bool) {
    let steps = (0..1000).find(attempt).expect("it ends");
    assert!(steps > 10, "only {steps} steps");
}

#[test]
fn writes_can_be_interrupted_at_every_step() {
    at_every_step(|steps| {
        let dir = tempfile::tempdir().unwrap();
        let written = open_with(failing(&dir, *steps), None).map_or(0, |mut files| {
            (0..5)
                .take_while(|index| append(&mut files, *index).is_ok())
                .count() as u64
        });
        let mut files = open(&dir).unwrap();
        let end = held(&files).end;
        assert!(
            end == written || end == written + 1,
            "{end} of {written} entries after {steps} steps"
        );
        append(&mut files, end).unwrap();
        assert_eq!(held(&open(&dir).unwrap()), 0..end + 1);
        written == 5
    });
}

#[test]
fn a_repair_can_be_interrupted_at_every_step() {
    at_every_step(|steps| {
        let dir = filled(2);
        flip(&dir, &segment_name(2), 30);
        let done = open_with(failing(&dir, *steps), None).is_ok();
        let files = open(&dir).unwrap();
        assert_eq!(
            (held(&files), files.manifest.repair),
            (0..3, Repair::Fetching),
            "after {steps} steps"
        );
        assert_eq!(files.manifest.vote, Some(Vote::new(1, 2)));
        done
    });
}

/// A directory of format 1, as a kill leaves it: see `tests/stored/README.md`.
fn released() -> TempDir {
    let dir = tempfile::tempdir().unwrap();
    let archive = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/stored/folder-1.tar.gz");
    tar::Archive::new(flate2::read::GzDecoder::new(
        fs::File::open(archive).unwrap(),
    ))
    .unpack(dir.path())
    .unwrap();
    dir
}

/// All that a conversion must keep.
fn content(files: &Files) -> Vec<u8> {
    let manifest = &files.manifest;
    postcard::to_stdvec(&(
        manifest.node_id,
        manifest.vote,
        manifest.purged,
        (files.last_at_open, files.committed_at_open),
        entries(files),
    ))
    .unwrap()
}

#[test]
fn a_migration_can_be_interrupted_at_every_step() {
    let whole = released();
    let files = open(&whole).unwrap();
    assert!(
        files.manifest.purged.is_some()
            && files.manifest.vote.is_some()
            && files.committed_at_open.is_some()
    );
    assert!(
        redb::Database::create(whole.path().join("log.redb")).is_err(),
        "a node that reads only format 1 must not start"
    );
    at_every_step(|steps| {
        let dir = released();
        let done = open_with(failing(&dir, *steps), None).is_ok();
        assert_eq!(
            content(&open(&dir).unwrap()),
            content(&files),
            "after {steps} steps"
        );
        done
    });
}

#[test]
fn a_database_of_another_node_does_not_replace_the_log() {
    let dir = filled(1);
    fs::copy(
        released().path().join("log.redb"),
        dir.path().join("log.redb"),
    )
    .unwrap();
    assert!(matches!(open(&dir), Err(Error::ReadLog { .. })));
    fs::remove_file(dir.path().join("log.redb")).unwrap();
    assert_eq!(held(&open(&dir).unwrap()), 0..8);
}

#[tokio::test]
async fn a_failed_sync_stops_the_node_and_is_never_acknowledged() {
    let dir = tempfile::tempdir().unwrap();
    let folder = failing(&dir, i64::MAX);
    let raft = Raft::start(
        Options {
            folder: Some(folder.clone()),
            ..Options::default()
        },
        Nothing,
        None,
    )
    .await
    .unwrap();
    raft.propose(b"a".to_vec()).await.unwrap();

    // The write succeeds, its sync does not.
    folder.1.store(1, Ordering::SeqCst);
    let refused = raft.propose(b"b".to_vec()).await;
    assert!(matches!(refused, Err(Error::Fatal { .. })), "{refused:?}");
    let mut status = raft.subscribe();
    let stopped = status
        .wait_for(|status| status.fatal.is_some())
        .await
        .unwrap()
        .clone();
    assert_eq!((stopped.role, stopped.ready), (Role::Stopped, false));

    // A disk that recovers is not trusted: which writes it dropped is unknown.
    folder.1.store(i64::MAX, Ordering::SeqCst);
    for _ in 0..3 {
        assert!(matches!(
            raft.propose(b"c".to_vec()).await,
            Err(Error::Fatal { .. })
        ));
    }
    raft.shutdown().await;
}
