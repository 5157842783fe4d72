//! A disk in memory that can be slow, full or damaged, and that loses what was not synced when its
//! power fails.

use std::collections::BTreeMap;
use std::io;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use callboard_consensus::folder::{File, Folder};
use parking_lot::{Mutex, MutexGuard};
use tokio_util::sync::CancellationToken;

use crate::system::millis;

/// The unit that is written or lost as a whole. Smaller than on real disks, because the records are
/// short.
const SECTOR: usize = 64;

/// File names, with the number of their content.
type Names = BTreeMap<String, usize>;

#[derive(Debug, Default)]
pub(crate) struct Disk {
    names: Names,
    /// The names before each change since the last sync.
    earlier_names: Vec<Names>,
    contents: Vec<Content>,
    /// The maximum extra latency of an operation, in milliseconds.
    pub(crate) slowness: u64,
    /// The maximum total length of the files.
    pub(crate) capacity: Option<usize>,
    /// The number of changes after which the process dies.
    pub(crate) dies_after: Option<u32>,
}

#[derive(Debug, Default)]
struct Content {
    now: Vec<u8>,
    synced: Vec<u8>,
}

impl Disk {
    /// Loses unsynced data: a random prefix of the name changes and random sectors survive.
    pub(crate) fn lose_power(&mut self) {
        let kept = fastrand::usize(..=self.earlier_names.len());
        if let Some(names) = self.earlier_names.drain(..).nth(kept) {
            self.names = names;
        }
        let share = [0.0, 0.5, 0.9][fastrand::usize(..3)];
        for Content { now, synced } in self
            .contents
            .iter_mut()
            .filter(|content| content.now != content.synced)
        {
            if fastrand::f64() < share {
                synced.resize(now.len(), 0);
            }
            for (old, new) in synced
                .chunks_mut(SECTOR)
                .zip(now.chunks(SECTOR))
                .filter(|_| fastrand::f64() < share)
            {
                old.iter_mut().zip(new).for_each(|(old, new)| *old = *new);
            }
            now.clone_from(synced);
        }
    }

    /// Cuts a segment of the log, or changes one of its bytes.
    pub(crate) fn damage(&mut self) {
        let segments: Vec<_> = self
            .names
            .iter()
            .filter(|(name, _)| name.ends_with(".wal"))
            .collect();
        let Some((_, number)) = fastrand::choice(segments) else {
            return;
        };
        let now = &mut self.contents[*number].now;
        let Some(last) = now.iter().rposition(|byte| *byte != 0) else {
            return;
        };
        match fastrand::usize(..=last) {
            place if fastrand::bool() => now.truncate(place),
            place => now[place] ^= fastrand::u8(1..),
        }
        // Damage happens at rest, when the system has written everything.
        self.contents
            .iter_mut()
            .for_each(|content| content.synced.clone_from(&content.now));
    }

    /// Deletes all files.
    pub(crate) fn wipe(&mut self) {
        self.names.clear();
        self.earlier_names.clear();
    }

    /// The total length of the files.
    pub(crate) fn used(&self) -> usize {
        self.names
            .values()
            .map(|number| self.contents[*number].now.len())
            .sum()
    }

    fn free(&self) -> Option<usize> {
        self.capacity
            .map(|capacity| capacity.saturating_sub(self.used()))
    }

    /// Adds a durable file, as an operator does.
    pub(crate) fn put(&mut self, name: &str, bytes: &[u8]) {
        self.earlier_names.clear();
        self.names.insert(name.to_owned(), self.contents.len());
        self.contents.push(Content {
            now: bytes.to_vec(),
            synced: bytes.to_vec(),
        });
    }

    fn change_names(&mut self) -> &mut Names {
        self.earlier_names.push(self.names.clone());
        &mut self.names
    }
}

/// The disk as one process sees it.
#[derive(Debug, Clone)]
pub(crate) struct Mount {
    pub(crate) disk: Arc<Mutex<Disk>>,
    pub(crate) dead: CancellationToken,
}

impl Mount {
    fn change(&self) -> io::Result<MutexGuard<'_, Disk>> {
        let mut disk = self.disk.lock();
        if disk.dies_after == Some(0) {
            self.dead.cancel();
        }
        if self.dead.is_cancelled() {
            return Err(io::Error::other("the process is dead"));
        }
        disk.dies_after = disk.dies_after.map(|left| left - 1);
        Ok(disk)
    }
}

impl Folder for Mount {
    fn path(&self) -> &Path {
        Path::new("data")
    }

    fn list(&self) -> io::Result<Vec<String>> {
        Ok(self.disk.lock().names.keys().cloned().collect())
    }

    fn open(&self, name: &str) -> io::Result<Arc<dyn File>> {
        let number = *self
            .disk
            .lock()
            .names
            .get(name)
            .ok_or(io::ErrorKind::NotFound)?;
        Ok(Arc::new(OpenFile {
            mount: self.clone(),
            number,
        }))
    }

    fn create(&self, name: &str) -> io::Result<Arc<dyn File>> {
        if let Ok(file) = self.open(name) {
            return file.truncate(0).map(|()| file);
        }
        let mut disk = self.change()?;
        let number = disk.contents.len();
        disk.contents.push(Content::default());
        disk.change_names().insert(name.to_owned(), number);
        Ok(Arc::new(OpenFile {
            mount: self.clone(),
            number,
        }))
    }

    fn rename(&self, from: &str, to: &str) -> io::Result<()> {
        let mut disk = self.change()?;
        let number = disk
            .change_names()
            .remove(from)
            .ok_or(io::ErrorKind::NotFound)?;
        disk.names.insert(to.to_owned(), number);
        Ok(())
    }

    fn remove(&self, name: &str) -> io::Result<()> {
        self.change()?
            .change_names()
            .remove(name)
            .map(drop)
            .ok_or(io::ErrorKind::NotFound.into())
    }

    fn sync(&self) -> io::Result<()> {
        self.change()?.earlier_names.clear();
        Ok(())
    }

    fn free_bytes(&self) -> Option<u64> {
        self.disk.lock().free().map(|free| free as u64)
    }

    fn latency(&self) -> Option<Duration> {
        Some(millis(1..4 + self.disk.lock().slowness))
    }
}

#[derive(Debug)]
struct OpenFile {
    mount: Mount,
    number: usize,
}

impl File for OpenFile {
    fn size(&self) -> io::Result<u64> {
        Ok(self.mount.disk.lock().contents[self.number].now.len() as u64)
    }

    fn read_at(&self, offset: u64, into: &mut [u8]) -> io::Result<usize> {
        let disk = self.mount.disk.lock();
        io::Read::read(
            &mut disk.contents[self.number]
                .now
                .get(offset as usize..)
                .unwrap_or_default(),
            into,
        )
    }

    fn write_at(&self, offset: u64, bytes: &[u8]) -> io::Result<()> {
        let mut disk = self.mount.change()?;
        let free = disk.free().unwrap_or(usize::MAX);
        let now = &mut disk.contents[self.number].now;
        let offset = offset as usize;
        now.resize(
            (offset + bytes.len()).clamp(now.len(), now.len().saturating_add(free)),
            0,
        );
        let written = io::Write::write_all(&mut now.get_mut(offset..).unwrap_or_default(), bytes);
        written.map_err(|_too_short| io::ErrorKind::StorageFull.into())
    }

    fn truncate(&self, size: u64) -> io::Result<()> {
        self.mount.change()?.contents[self.number]
            .now
            .resize(size as usize, 0);
        Ok(())
    }

    fn sync(&self) -> io::Result<()> {
        let Content { now, synced } = &mut self.mount.change()?.contents[self.number];
        synced.clone_from(now);
        Ok(())
    }
}
