//! Proposals that run inline: they are durable like others, and a disk that hangs does not stop the runtime.

#![allow(clippy::unwrap_used, reason = "a test may stop at what should not happen")]

mod common;

use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, mpsc};
use std::time::Duration;
use std::{fs, io, thread};

use callboard_consensus::folder::{File, Folder};
use callboard_consensus::machine::CheckpointWriter;
use callboard_consensus::{Committed, Machine, Options, Raft, run_inline};
use common::{Journal, numbers, options, start};
use futures_util::FutureExt as _;

/// Holds up the first sync on a worker of the runtime until its sender is dropped.
type Gate = Arc<Mutex<Option<mpsc::Receiver<()>>>>;

#[derive(Debug)]
struct Gated<T>(T, Gate);

impl Folder for Gated<PathBuf> {
    fn path(&self) -> &Path {
        &self.0
    }

    fn list(&self) -> io::Result<Vec<String>> {
        fs::read_dir(&self.0)?.map(|entry| Ok(entry?.file_name().into_string().unwrap())).collect()
    }

    fn open(&self, name: &str) -> io::Result<Arc<dyn File>> {
        Ok(Arc::new(Gated(fs::File::options().read(true).write(true).open(self.0.join(name))?, self.1.clone())))
    }

    fn create(&self, name: &str) -> io::Result<Arc<dyn File>> {
        fs::File::create(self.0.join(name))?;
        self.open(name)
    }

    fn rename(&self, from: &str, to: &str) -> io::Result<()> {
        fs::rename(self.0.join(from), self.0.join(to))
    }

    fn remove(&self, name: &str) -> io::Result<()> {
        fs::remove_file(self.0.join(name))
    }

    fn sync(&self) -> io::Result<()> {
        Ok(())
    }
}

impl File for Gated<fs::File> {
    fn size(&self) -> io::Result<u64> {
        self.0.size()
    }

    fn read_at(&self, offset: u64, into: &mut [u8]) -> io::Result<usize> {
        self.0.read_at(offset, into)
    }

    fn write_at(&self, offset: u64, bytes: &[u8]) -> io::Result<()> {
        self.0.write_at(offset, bytes)
    }

    fn truncate(&self, size: u64) -> io::Result<()> {
        self.0.truncate(size)
    }

    fn sync(&self) -> io::Result<()> {
        let gate = self.1.lock().unwrap().take_if(|_| thread::current().name() != Some("callboard-log"));
        assert!(gate.is_none_or(|gate| gate.recv().is_err()));
        Ok(())
    }
}

async fn propose_inline(raft: &Raft, line: u32) {
    let (mut proposal, mut done) = (std::pin::pin!(raft.propose(line.to_string().into_bytes())), None);
    run_inline(|| {
        done = proposal.as_mut().now_or_never();
        done.is_some()
    });
    match done {
        Some(done) => done.unwrap(),
        None => proposal.await.unwrap(),
    };
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn timers_go_on_while_an_inline_write_hangs_and_no_write_is_lost() {
    let (dir, gate) = (tempfile::tempdir().unwrap(), Gate::default());
    let folder = Arc::new(Gated(dir.path().to_owned(), gate.clone()));
    let options = Options { folder: Some(folder), ..options(dir.path()) };
    let raft = Raft::start(options, Journal::default(), None).await.unwrap();
    let (open, closed) = mpsc::channel();
    *gate.lock().unwrap() = Some(closed);
    let writer = tokio::spawn({
        let (raft, gate) = (raft.clone(), gate.clone());
        async move {
            let mut count = 0;
            while gate.lock().unwrap().is_some() {
                // A timer wakes the worker that serves the timers, and leaves the other asleep.
                tokio::time::sleep(Duration::from_millis(1)).await;
                propose_inline(&raft, count).await;
                count += 1;
            }
            count
        }
    });
    let mut ticks = tokio::time::interval(Duration::from_millis(50));
    while gate.lock().unwrap().is_some() || raft.write_time() < Duration::from_millis(200) {
        ticks.tick().await;
    }
    assert!(!writer.is_finished(), "a write is acknowledged only after its sync");
    drop(open);
    let count = writer.await.unwrap();
    raft.shutdown().await;
    assert_eq!(start(dir.path()).await.1.lines(), numbers(0..count));
}

/// Answers with the name of the thread that applies an entry.
struct ThreadNames;

impl Machine for ThreadNames {
    fn apply(&mut self, entries: &[Committed<'_>]) -> io::Result<Vec<Vec<u8>>> {
        Ok(vec![thread::current().name().unwrap().into(); entries.len()])
    }

    fn checkpoint(&self) -> CheckpointWriter {
        Box::new(|_| Ok(()))
    }

    fn restore(&mut self, _: &mut dyn io::Read) -> io::Result<()> {
        Ok(())
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn the_only_voter_applies_entries_on_the_thread_that_wrote_them() {
    let dir = tempfile::tempdir().unwrap();
    let raft = Raft::start(options(dir.path()), ThreadNames, None).await.unwrap();
    // A worker that is still running the engine when a write ends goes on with it.
    let applied = async { while raft.propose(Vec::new()).await.unwrap().answer != b"callboard-log" {} };
    tokio::time::timeout(Duration::from_secs(30), applied).await.unwrap();
    raft.shutdown().await;
}
