//! A disk that hangs does not stop the runtime, and no write is acknowledged before its sync.

use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, mpsc};
use std::time::Duration;
use std::{fs, io};

use crate::common::{Journal, numbers, options, start};
use callboard_consensus::folder::{File, Folder};
use callboard_consensus::{Options, Raft};

/// Holds up the next sync until its sender is dropped.
type Gate = Arc<Mutex<Option<mpsc::Receiver<()>>>>;

#[derive(Debug)]
struct Gated<T>(T, Gate);

impl Folder for Gated<PathBuf> {
    fn path(&self) -> &Path {
        &self.0
    }

    fn list(&self) -> io::Result<Vec<String>> {
        fs::read_dir(&self.0)?
            .map(|entry| Ok(entry?.file_name().into_string().unwrap()))
            .collect()
    }

    fn open(&self, name: &str) -> io::Result<Arc<dyn File>> {
        Ok(Arc::new(Gated(
            fs::File::options()
                .read(true)
                .write(true)
                .open(self.0.join(name))?,
            self.1.clone(),
        )))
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
        let gate = self.1.lock().unwrap().take();
        assert!(gate.is_none_or(|gate| gate.recv().is_err()));
        Ok(())
    }
}

#[tokio::test]
async fn timers_go_on_while_a_write_hangs_and_no_write_is_lost() {
    let dir = tempfile::tempdir().unwrap();
    let gate = Gate::default();
    let folder = Arc::new(Gated(dir.path().to_owned(), gate.clone()));
    let options = Options {
        folder: Some(folder),
        ..options(dir.path())
    };
    let raft = Raft::start(options, Journal::default(), None)
        .await
        .unwrap();
    raft.propose(b"0".to_vec()).await.unwrap();
    let (open, closed) = mpsc::channel();
    *gate.lock().unwrap() = Some(closed);
    let writer = tokio::spawn({
        let raft = raft.clone();
        async move { raft.propose(b"1".to_vec()).await.unwrap() }
    });
    let mut ticks = tokio::time::interval(Duration::from_millis(50));
    while gate.lock().unwrap().is_some() || raft.write_time() < Duration::from_millis(200) {
        ticks.tick().await;
    }
    assert!(
        !writer.is_finished(),
        "a write is acknowledged only after its sync"
    );
    drop(open);
    writer.await.unwrap();
    raft.shutdown().await;
    assert_eq!(start(dir.path()).await.1.lines(), numbers(0..2));
}
