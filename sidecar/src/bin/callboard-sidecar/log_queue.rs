//! Writes the lines of the log on a thread of its own. A log that is closed, full or blocked so
//! costs lines, and nothing else.
//!
//! `tracing-appender` does not give that. At the exit, it reports a full queue on standard output,
//! which is often the same blocked pipe, and it does not count the lines whose write has failed.

use std::io::{self, Write};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering::SeqCst};
use std::sync::mpsc::{Receiver, SyncSender, sync_channel};
use std::thread;
use std::time::{Duration, Instant};

/// The maximum number of queued lines.
const WAITING_MAX: usize = 4_096;
/// How long the end of the process waits for them.
const FLUSH_MAX: Duration = Duration::from_secs(2);

/// Accepts lines without waiting.
#[derive(Clone)]
pub(crate) struct LogQueue {
    sender: SyncSender<String>,
    counts: Arc<Counts>,
}

#[derive(Default)]
struct Counts {
    unwritten: AtomicUsize,
    /// Since the log last said so.
    lost: AtomicU64,
}

impl LogQueue {
    pub(crate) fn start(output: impl Write + Send + 'static) -> io::Result<LogQueue> {
        let (sender, lines) = sync_channel(WAITING_MAX);
        let counts = Arc::<Counts>::default();
        let shared = Arc::clone(&counts);
        thread::Builder::new()
            .name("log".to_owned())
            .spawn(move || write_lines(&lines, output, &shared))?;
        Ok(LogQueue { sender, counts })
    }

    pub(crate) fn push(&self, line: String) {
        self.counts.unwritten.fetch_add(1, SeqCst);
        if self.sender.try_send(line).is_err() {
            self.counts.unwritten.fetch_sub(1, SeqCst);
            self.counts.lost.fetch_add(1, SeqCst);
        }
    }

    /// Waits for the queued lines, unless the output is blocked.
    pub(crate) fn flush(&self) {
        let begun = Instant::now();
        while self.counts.unwritten.load(SeqCst) > 0 && begun.elapsed() < FLUSH_MAX {
            thread::sleep(Duration::from_millis(1));
        }
    }
}

fn write_lines(lines: &Receiver<String>, mut output: impl Write, counts: &Counts) {
    for mut line in lines {
        let lost = counts.lost.swap(0, SeqCst);
        if lost > 0 {
            line.insert_str(0, &format!("warning: {lost} lines of the log were lost\n"));
        }

        if output.write_all(line.as_bytes()).is_err() {
            counts.lost.fetch_add(lost + 1, SeqCst);
        }
        counts.unwritten.fetch_sub(1, SeqCst);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_blocked_output_costs_lines_and_later_says_how_many() {
        let (reader, writer) = io::pipe().unwrap();
        let queue = LogQueue::start(writer).unwrap();
        let pushed = WAITING_MAX * 3;
        for _ in 0..pushed {
            queue.push("x".repeat(500) + "\n");
        }
        drop(queue);

        let log = io::read_to_string(reader).unwrap();
        let written = log.lines().filter(|line| line.starts_with('x')).count();
        let lost = log.split(' ').filter_map(|word| word.parse::<usize>().ok());
        assert!(written < pushed);
        assert_eq!(written + lost.sum::<usize>(), pushed);
    }
}
