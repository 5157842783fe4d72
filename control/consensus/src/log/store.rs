//! The log as the consensus engine sees it.
//!
//! An appended entry is readable when `append` returns, and reported durable by `disk` after its
//! fsync. A vote is durable before it is acknowledged. `maintenance` decides when to purge, `disk`
//! writes.

use std::fmt::Debug;
use std::io;
use std::ops::{Bound, Range, RangeBounds};
use std::sync::Arc;
use std::time::Duration;

use openraft::storage::{IOFlushed, RaftLogStorage};
use openraft::{LogState, OptionalSend, RaftLogReader};
use parking_lot::Mutex;

use super::cache::{Limit, LogCache, UNLIMITED, weight};
use super::disk::{Disk, Write};
use super::files::Files;
use super::manifest::Repair;
use crate::types::{Entry, LogId, Types, Vote};

/// The maximum number of bytes read at once to feed a follower.
const READ_BYTES_MAX: usize = 1 << 20;
/// The maximum number of entries read at once to feed a follower.
const READ_ENTRIES_MAX: u64 = 4096;

/// The log, shared by all its readers.
#[derive(Clone)]
pub(crate) struct LogStore {
    cache: Arc<Mutex<LogCache>>,
    disk: Option<Arc<Disk>>,
    /// Whether the log was opened without entries that this node may have acknowledged.
    pub(crate) needs_repair: bool,
}

impl LogStore {
    pub(crate) fn in_memory() -> Self {
        let cache = LogCache::new(None, None, None, None, UNLIMITED);
        Self {
            cache: Arc::new(Mutex::new(cache)),
            disk: None,
            needs_repair: false,
        }
    }

    /// Starts to write to files. `limit` is how much of them stays in memory.
    pub(crate) fn on_disk(files: Files, limit: Limit) -> io::Result<Self> {
        let manifest = &files.manifest;
        let last = files.last_at_open;
        let committed = files.committed_at_open;
        let needs_repair = manifest.repair != Repair::None;
        let cache = Arc::new(Mutex::new(LogCache::new(
            manifest.vote,
            committed,
            manifest.purged,
            last,
            limit,
        )));
        let disk = Disk::run(files, Arc::clone(&cache))?;
        Ok(Self {
            cache,
            disk: Some(Arc::new(disk)),
            needs_repair,
        })
    }

    /// The vote as last stored.
    pub(crate) fn vote(&self) -> Option<Vote> {
        self.cache.lock().vote
    }

    /// Records, after all entries appended so far, that the repair is complete.
    pub(crate) async fn repaired(&self, has_peers: bool) -> io::Result<()> {
        let Some(disk) = &self.disk else {
            return Ok(());
        };
        disk.complete(|done| Write::Repaired { has_peers, done })
            .await
    }

    /// Removes all entries; the vote stays. No engine may use the log meanwhile.
    pub(crate) async fn clear(&self) -> io::Result<()> {
        if let Some(disk) = &self.disk {
            disk.complete(Write::Clear).await?;
        }
        self.cache.lock().clear();
        Ok(())
    }

    /// Waits until the space of purged entries is free.
    pub(crate) async fn free_space(&self) -> io::Result<()> {
        let Some(disk) = &self.disk else {
            return Ok(());
        };
        disk.complete(Write::FreeSpace).await
    }

    /// The space that a purge of the entries before an index would free. Blocks.
    pub(crate) fn bytes_before(&self, index: u64) -> io::Result<u64> {
        self.disk
            .as_ref()
            .map_or(Ok(0), |disk| disk.bytes_before(index))
    }

    /// The committed position as last stored.
    pub(crate) fn committed(&self) -> Option<LogId> {
        self.cache.lock().committed
    }

    /// The last entry of the log.
    pub(crate) fn last(&self) -> Option<LogId> {
        self.cache.lock().last
    }

    /// The last entry that was removed from the beginning.
    pub(crate) fn purged(&self) -> Option<LogId> {
        self.cache.lock().purged
    }

    /// The last entry that a restart finds, 0 without a disk.
    pub(crate) fn last_durable(&self) -> u64 {
        if self.disk.is_some() {
            self.cache.lock().last_durable()
        } else {
            0
        }
    }

    /// How long the current write to the file has been running; zero between writes and without a
    /// disk.
    pub(crate) fn write_time(&self) -> Duration {
        self.disk
            .as_ref()
            .map_or(Duration::ZERO, |disk| disk.write_time())
    }

    /// Flushes the queue. Later writes are errors.
    pub(crate) async fn close(&self) {
        if let Some(disk) = &self.disk {
            // The thread has logged an error, or has ended before.
            let _ = disk
                .complete(|done| Write::Close(self.committed(), done))
                .await;
        }
    }

    /// Reads the first entries of a range that the log holds, as many as fit in one disk read.
    pub(crate) async fn read_some(&self, range: Range<u64>) -> io::Result<Vec<Entry>> {
        self.read(range, READ_BYTES_MAX as u64).await
    }

    async fn read(&self, range: Range<u64>, disk_bytes_max: u64) -> io::Result<Vec<Entry>> {
        let (found, disk, view) = {
            let cache = self.cache.lock();
            let found = cache.find(range);
            let Some(disk) = self.disk.as_ref().filter(|_| !found.on_disk.is_empty()) else {
                return Ok(found.in_memory);
            };
            // The view is taken under the lock: an entry that is not in memory now is in a file
            // now, and stays in the view even if it is purged meanwhile.
            let view = disk.view(found.on_disk.clone(), disk_bytes_max);
            (found, disk, view)
        };

        // A view that the byte limit has shortened does not reach the entries in memory.
        let is_whole = view.entries == found.on_disk;
        let mut entries = disk.read(view).await?;
        if is_whole {
            entries.extend(found.in_memory);
        }
        Ok(entries)
    }
}

fn bounds(range: &impl RangeBounds<u64>) -> Range<u64> {
    let start = match range.start_bound() {
        Bound::Included(index) => *index,
        Bound::Excluded(index) => index.saturating_add(1),
        Bound::Unbounded => 0,
    };
    let end = match range.end_bound() {
        Bound::Included(index) => index.saturating_add(1),
        Bound::Excluded(index) => *index,
        Bound::Unbounded => u64::MAX,
    };
    start..end.max(start)
}

impl RaftLogReader<Types> for LogStore {
    async fn try_get_log_entries<RB: RangeBounds<u64> + Clone + Debug + OptionalSend>(
        &mut self,
        range: RB,
    ) -> Result<Vec<Entry>, io::Error> {
        self.read(bounds(&range), u64::MAX).await
    }

    async fn limited_get_log_entries(
        &mut self,
        start: u64,
        end: u64,
    ) -> Result<Vec<Entry>, io::Error> {
        let mut entries = self
            .read_some(start..end.min(start.saturating_add(READ_ENTRIES_MAX)))
            .await?;
        if entries
            .first()
            .is_some_and(|first| first.log_id.index != start)
        {
            // The engine would send the remaining entries as if they began at `start`. See
            // `network` for what ends its attempts.
            return Ok(Vec::new());
        }

        let mut bytes = 0;
        let fits = entries.iter().take_while(|entry| {
            bytes += weight(entry);
            bytes <= READ_BYTES_MAX
        });
        // At least one entry, however long, or the follower would make no progress.
        let keep = fits.count().max(1);
        entries.truncate(keep);
        Ok(entries)
    }

    async fn read_vote(&mut self) -> Result<Option<Vote>, io::Error> {
        Ok(self.vote())
    }
}

impl RaftLogStorage<Types> for LogStore {
    type LogReader = Self;

    async fn get_log_state(&mut self) -> Result<LogState<Types>, io::Error> {
        let cache = self.cache.lock();
        Ok(LogState {
            last_purged_log_id: cache.purged,
            last_log_id: cache.last,
        })
    }

    async fn get_log_reader(&mut self) -> Self::LogReader {
        self.clone()
    }

    async fn save_vote(&mut self, vote: &Vote) -> Result<(), io::Error> {
        if let Some(disk) = &self.disk {
            disk.complete(|done| Write::Vote(*vote, done)).await?;
        }
        self.cache.lock().vote = Some(*vote);
        Ok(())
    }

    async fn save_committed(&mut self, committed: Option<LogId>) -> Result<(), io::Error> {
        self.cache.lock().committed = committed;
        Ok(())
    }

    async fn read_committed(&mut self) -> Result<Option<LogId>, io::Error> {
        Ok(self.committed())
    }

    async fn append<I>(&mut self, entries: I, callback: IOFlushed<Types>) -> Result<(), io::Error>
    where
        I: IntoIterator<Item = Entry> + OptionalSend,
        I::IntoIter: OptionalSend,
    {
        let Some(disk) = &self.disk else {
            self.cache.lock().append(entries);
            callback.io_completed(Ok(()));
            return Ok(());
        };
        let entries: Vec<Entry> = entries.into_iter().collect();
        self.cache.lock().append(entries.iter().cloned());
        disk.write(Write::Append(entries, self.committed(), callback))
            .await
    }

    async fn truncate_after(&mut self, last_log_id: Option<LogId>) -> Result<(), io::Error> {
        self.cache.lock().truncate_after(last_log_id);
        if let Some(disk) = &self.disk {
            // After waiting for the thread, no earlier append can still report itself durable.
            disk.complete(|done| Write::TruncateAfter(last_log_id, done))
                .await?;
        }
        Ok(())
    }

    async fn purge(&mut self, log_id: LogId) -> Result<(), io::Error> {
        self.cache.lock().purge(log_id);
        match &self.disk {
            Some(disk) => disk.write(Write::Purge(log_id)).await,
            None => Ok(()),
        }
    }
}
