//! The audit log: one JSON line for each write and each refused request.
//!
//! A line is made of names only. Values, the values of parameters and the texts of errors may
//! contain secrets. A thread of its own writes the lines: a full or hanging disk must not keep
//! instances from registering.

use std::io::{self, Write};
use std::net::IpAddr;
use std::num::NonZeroU64;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, mpsc};
use std::time::Duration;

use callboard_cluster::acl::now;
use callboard_proto::NodeName;
use callboard_proto::rfc3339;
use callboard_proto::text::Text;
use serde::Serialize;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, oneshot};
use tracing::{error, warn};

/// The memory for lines that wait for the disk, in bytes.
const QUEUE_MAX: usize = 4 << 20;
/// How long a response waits for its line.
const WAIT: Duration = Duration::from_secs(1);

/// Passes lines to the thread that writes them.
pub struct AuditLog {
    queue: mpsc::Sender<QueuedLine>,
    /// The free bytes of the queue.
    space: Arc<Semaphore>,
    /// The number of lines that did not fit since the last one that did.
    dropped: AtomicU64,
    /// Set from a wait that timed out until the queue is empty. Meanwhile no response waits.
    is_behind: AtomicBool,
}

struct QueuedLine {
    line: StampedLine,
    _space: OwnedSemaphorePermit,
    /// Dropping it ends the wait.
    _done: oneshot::Sender<()>,
}

/// How a request ended.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum AuditResult {
    Ok,
    /// The condition of a write was not met.
    Conflict,
    Refused,
    Failed,
    /// The client left before the response; a write may have taken effect.
    #[default]
    Interrupted,
}

/// One request.
#[derive(Default, Serialize)]
pub(crate) struct AuditLine {
    /// `None` for a Unix socket, and for a request that another node passed on.
    pub(crate) caller: Option<IpAddr>,
    /// The node that passed the request on.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) via: Option<NodeName>,
    pub(crate) accessor: Option<Text>,
    pub(crate) method: String,
    pub(crate) route: Option<&'static str>,
    pub(crate) target: String,
    /// The writes of a transaction.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(crate) operations: Vec<String>,
    /// The names of the parameters that the route declares.
    pub(crate) parameters: Vec<&'static str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) datacenter: Option<String>,
    pub(crate) status: Option<u16>,
    pub(crate) result: AuditResult,
}

#[derive(Serialize)]
struct StampedLine {
    time: String,
    #[serde(flatten)]
    line: AuditLine,
    #[serde(skip_serializing_if = "Option::is_none")]
    lost: Option<NonZeroU64>,
}

impl AuditLog {
    /// Each line is passed to `to` in one call.
    ///
    /// # Errors
    /// When the thread cannot be started.
    pub fn start(to: impl Write + Send + 'static) -> io::Result<AuditLog> {
        let (queue, lines) = mpsc::channel();
        std::thread::Builder::new()
            .name("audit-log".to_owned())
            .spawn(move || write_lines(lines, to))?;
        let space = Arc::new(Semaphore::new(QUEUE_MAX));
        Ok(AuditLog {
            queue,
            space,
            dropped: AtomicU64::new(0),
            is_behind: AtomicBool::new(false),
        })
    }

    /// Queues a line and waits until it is written, unless the disk is too slow.
    pub(crate) async fn write(&self, line: AuditLine) {
        if let Some(done) = self.enqueue(line)
            && !self.is_behind.load(Ordering::Relaxed)
            && tokio::time::timeout(WAIT, done).await.is_err()
            && !self.is_behind.swap(true, Ordering::Relaxed)
        {
            warn!("writing the audit log is slow; responses no longer wait for it");
        }
    }

    /// Queues a line for the thread that writes the audit log. The returned receiver completes
    /// after the attempt to write it. If the queue is full, counts the line as lost and returns
    /// `None`.
    pub(crate) fn enqueue(&self, line: AuditLine) -> Option<oneshot::Receiver<()>> {
        // An empty queue means that the disk has caught up.
        if self.space.available_permits() == QUEUE_MAX {
            self.is_behind.store(false, Ordering::Relaxed);
        }

        // The queue is bounded in bytes, with one permit for each. The size is an estimate: it
        // counts only the texts that a request can make long.
        let texts = line
            .operations
            .iter()
            .chain([&line.target])
            .map(|text| size_of::<String>() + text.len());
        let size =
            u32::try_from(size_of::<QueuedLine>() + texts.sum::<usize>()).unwrap_or(u32::MAX);
        let Ok(space) = self.space.clone().try_acquire_many_owned(size) else {
            if self.dropped.fetch_add(1, Ordering::Relaxed) == 0 {
                error!(
                    "the queue of the audit log is full; lines are lost, and requests are still \
                     served"
                );
            }
            return None;
        };

        // The first line after a gap says how many are missing.
        let lost = NonZeroU64::new(self.dropped.swap(0, Ordering::Relaxed));
        let (done, waiting) = oneshot::channel();
        let queued = QueuedLine {
            line: StampedLine {
                time: rfc3339::format_nanos(now()),
                line,
                lost,
            },
            _space: space,
            _done: done,
        };
        self.queue
            .send(queued)
            .expect("the thread runs as long as the queue exists");
        Some(waiting)
    }
}

fn write_lines(lines: mpsc::Receiver<QueuedLine>, mut to: impl Write) {
    // The lost lines that the last attempt failed to report, including its own.
    let mut failed = 0;
    for mut queued in lines {
        let lost = failed + queued.line.lost.map_or(0, NonZeroU64::get);
        queued.line.lost = NonZeroU64::new(lost);
        // A failed write may have left a part of its line.
        let mut bytes = if failed > 0 { vec![b'\n'] } else { Vec::new() };
        serde_json::to_writer(&mut bytes, &queued.line).expect("a line is plain data");
        bytes.push(b'\n');
        let written = to.write_all(&bytes);

        match &written {
            Ok(()) if lost > 0 => warn!(lost, "the audit log is written again; lines were lost"),
            Err(error) if failed == 0 => {
                error!(
                    error = error as &dyn std::error::Error,
                    "writing the audit log failed; requests are still served"
                );
            }
            _ => {}
        }
        failed = if written.is_ok() { 0 } else { lost + 1 };
    }
}

#[cfg(test)]
mod tests {
    use parking_lot::Mutex;

    use super::*;

    /// Full while it has no buffer.
    #[derive(Clone, Default)]
    struct Disk(Arc<Mutex<Option<Vec<u8>>>>);

    impl Write for Disk {
        fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
            self.0
                .lock()
                .as_mut()
                .ok_or(io::ErrorKind::StorageFull)?
                .write(bytes)
        }

        fn flush(&mut self) -> io::Result<()> {
            Ok(())
        }
    }

    #[test]
    fn the_first_line_after_a_failure_counts_the_lost_ones() {
        let disk = Disk::default();
        let log = AuditLog::start(disk.clone()).unwrap();
        let write = |_| drop(log.enqueue(AuditLine::default()).unwrap().blocking_recv());
        (0..3).for_each(write);
        *disk.0.lock() = Some(Vec::new());
        (0..2).for_each(write);
        let bytes = disk.0.lock().take().unwrap();
        let lines = serde_json::Deserializer::from_slice(&bytes).into_iter::<serde_json::Value>();
        assert_eq!(
            lines
                .map(|line| line.unwrap()["lost"].as_u64())
                .collect::<Vec<_>>(),
            [Some(3), None]
        );
    }
}
