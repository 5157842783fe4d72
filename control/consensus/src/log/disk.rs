//! The thread that writes the log.
//!
//! It takes the queued appends, up to a limit, writes them as one record with one sync, and then
//! reports them durable, in order. The first write error is final: every later write gets the same
//! error, because a disk that failed once may have dropped earlier writes. Used by `store` only.

use std::io;
use std::ops::{ControlFlow, Range};
use std::sync::Arc;
use std::thread;
use std::time::Duration;

use openraft::storage::IOFlushed;
use parking_lot::Mutex;
use tokio::sync::{mpsc, oneshot};
use tokio::time::Instant;
use tracing::error;

use super::cache::{LogCache, weight};
use super::files::Files;
use super::index::{Index, View};
use crate::file_names::segment_number;
use crate::folder::{Folder, unblock};
use crate::types::{Entry, LogId, Types, Vote};

/// The maximum number of queued commands; further writers wait.
const QUEUE_MAX: usize = 1024;
/// The approximate number of bytes in one record, so that no sync takes long.
const GROUP_BYTES_MAX: usize = 1 << 20;

/// Receives the result when a command is durable.
pub(super) type Done = oneshot::Sender<io::Result<()>>;

/// A command for the thread.
pub(super) enum Write {
    /// Entries, and the committed position. The position never causes a sync of its own: if it is
    /// too old after a crash, a leader confirms the rest.
    Append(Vec<Entry>, Option<LogId>, IOFlushed<Types>),
    Vote(Vote, Done),
    /// Removes the entries after this one.
    TruncateAfter(Option<LogId>, Done),
    /// Removes entries up to and including this one.
    Purge(LogId),
    /// Deletes all purged segments.
    FreeSpace(Done),
    /// Removes all entries.
    Clear(Done),
    /// Ends a repair.
    Repaired {
        has_peers: bool,
        done: Done,
    },
    /// Writes the committed position and ends the thread.
    Close(Option<LogId>, Done),
}

/// The handle to the files and their thread.
pub(super) struct Disk {
    folder: Arc<dyn Folder>,
    salt: u64,
    index: Arc<Mutex<Index>>,
    queue: mpsc::Sender<Write>,
    writing: WritingSince,
}

/// When the current write began; `None` between writes.
type WritingSince = Arc<Mutex<Option<Instant>>>;

impl Disk {
    /// Starts the thread that writes the log files, and returns the handle that queues work for it.
    /// The thread reports durable entries to `cache`.
    pub(super) fn run(files: Files, cache: Arc<Mutex<LogCache>>) -> io::Result<Self> {
        let (queue, commands) = mpsc::channel(QUEUE_MAX);
        let folder = Arc::clone(&files.folder);
        let index = Arc::clone(&files.index);
        let salt = files.manifest.salt;
        let writing = WritingSince::default();
        let writer = Writer {
            files,
            cache,
            commands,
            next: None,
            failure: None,
            writing: Arc::clone(&writing),
        };

        // Only a simulated directory has a latency. It passes on the runtime's clock, so the writer
        // of a simulation is a task instead of a thread.
        match folder.latency() {
            Some(_) => drop(tokio::spawn(writer.run_as_task())),
            None => drop(
                thread::Builder::new()
                    .name("callboard-log".into())
                    .spawn(|| writer.run_as_thread())?,
            ),
        }

        Ok(Self {
            folder,
            salt,
            index,
            queue,
            writing,
        })
    }

    /// How long the current write has been running; zero between writes.
    pub(super) fn write_time(&self) -> Duration {
        self.writing
            .lock()
            .map_or(Duration::ZERO, |since| since.elapsed())
    }

    /// Queues a write, waiting while the queue is full.
    pub(super) async fn write(&self, write: Write) -> io::Result<()> {
        self.queue.send(write).await.map_err(|_closed| closed())
    }

    /// Queues a write and waits until it is durable.
    pub(super) async fn complete(&self, write: impl FnOnce(Done) -> Write) -> io::Result<()> {
        let (done, durable) = oneshot::channel();
        self.write(write(done)).await?;
        durable.await.map_err(|_closed| closed())?
    }

    /// Returns a view of durable entries, limited to about `bytes_max`, to be read later.
    pub(super) fn view(&self, entries: Range<u64>, bytes_max: u64) -> View {
        self.index.lock().view(entries, bytes_max)
    }

    /// The length of the segments that have only entries before an index. Blocks.
    pub(super) fn bytes_before(&self, index: u64) -> io::Result<u64> {
        let needed = self.index.lock().first_needed(index);
        let is_before = |name: &String| segment_number(name).is_some_and(|number| number < needed);
        self.folder
            .list()?
            .into_iter()
            .filter(is_before)
            .map(|name| self.folder.open(&name)?.size())
            .sum()
    }

    pub(super) async fn read(&self, view: View) -> io::Result<Vec<Entry>> {
        let folder = Arc::clone(&self.folder);
        let salt = self.salt;
        unblock(Some(Arc::clone(&folder)), move || view.read(&*folder, salt)).await?
    }
}

/// The state of the thread.
struct Writer {
    files: Files,
    cache: Arc<Mutex<LogCache>>,
    commands: mpsc::Receiver<Write>,
    /// The command that ended the last group.
    next: Option<Write>,
    failure: Option<io::Error>,
    writing: WritingSince,
}

impl Writer {
    /// A thread of its own, so that a disk that hangs keeps neither the runtime nor the process
    /// from ending.
    fn run_as_thread(mut self) {
        while let Some(write) = self.next.take().or_else(|| self.commands.blocking_recv()) {
            *self.writing.lock() = Some(Instant::now());
            if self.execute(write).is_break() {
                return;
            }
        }
    }

    /// The same loop for a simulated directory, whose calls do not block.
    async fn run_as_task(mut self) {
        loop {
            let next = if self.next.is_some() {
                self.next.take()
            } else {
                self.commands.recv().await
            };
            let Some(write) = next else { return };
            *self.writing.lock() = Some(Instant::now());
            tokio::time::sleep(self.files.folder.latency().unwrap_or_default()).await;
            if self.execute(write).is_break() {
                return;
            }
        }
    }

    /// Executes a command. A closed result channel only means that the caller stopped waiting.
    fn execute(&mut self, write: Write) -> ControlFlow<()> {
        match write {
            Write::Append(entries, committed, done) => self.append(entries, committed, done),
            Write::Vote(vote, done) => drop(done.send(self.attempt(|files| files.vote(vote)))),
            Write::TruncateAfter(keep, done) => {
                drop(done.send(self.attempt(|files| files.truncate_after(keep))));
            }
            Write::Repaired { has_peers, done } => {
                drop(done.send(self.attempt(|files| files.repaired(has_peers))));
            }
            // The next write reports a failure.
            Write::Purge(upto) => drop(self.attempt(|files| files.purge(upto))),
            Write::FreeSpace(done) => drop(done.send(self.attempt(|files| {
                while files.delete_garbage() {}
                files.folder.sync()
            }))),
            Write::Clear(done) => drop(done.send(self.attempt(Files::clear))),
            Write::Close(committed, done) => {
                let closed = self.attempt(|files| files.close(committed));
                *self.writing.lock() = None;
                drop(done.send(closed));
                return ControlFlow::Break(());
            }
        }

        // Purged segments are deleted one at a time; after the first, only while no command waits.
        while self.files.delete_garbage() && self.next.is_none() && self.commands.is_empty() {}
        *self.writing.lock() = None;
        ControlFlow::Continue(())
    }

    /// Writes entries together with those that are queued right behind them.
    fn append(
        &mut self,
        mut entries: Vec<Entry>,
        mut committed: Option<LogId>,
        done: IOFlushed<Types>,
    ) {
        let mut callbacks = vec![done];
        let mut bytes: usize = entries.iter().map(weight).sum();
        while bytes < GROUP_BYTES_MAX {
            match self.commands.try_recv() {
                Ok(Write::Append(more, newer, done)) => {
                    bytes += more.iter().map(weight).sum::<usize>();
                    entries.extend(more);
                    committed = newer;
                    callbacks.push(done);
                }
                // Any other command ends the group, and keeps its place in the order.
                other => {
                    self.next = other.ok();
                    break;
                }
            }
        }

        let end = entries.last().map(|entry| entry.log_id.index + 1);
        let result = self.attempt(|files| files.append(entries, committed));
        if let (Ok(()), Some(end)) = (&result, end) {
            self.cache.lock().durable(end);
        }

        // The engine counts these entries towards a quorum, so it hears of them only after the
        // sync.
        for done in callbacks {
            done.io_completed(result.as_ref().copied().map_err(copy));
        }
    }

    /// Makes a change, unless an earlier one has failed.
    fn attempt(&mut self, change: impl FnOnce(&mut Files) -> io::Result<()>) -> io::Result<()> {
        if let Some(failure) = &self.failure {
            return Err(copy(failure));
        }
        change(&mut self.files).inspect_err(|source| {
            let error = source as &dyn std::error::Error;
            error!(
                error,
                "log write failed; this node accepts no more writes until it is restarted"
            );
            self.failure = Some(copy(source));
        })
    }
}

fn closed() -> io::Error {
    io::Error::new(io::ErrorKind::BrokenPipe, "the log is closed")
}

fn copy(error: &io::Error) -> io::Error {
    io::Error::new(error.kind(), error.to_string())
}
