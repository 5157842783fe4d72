//! A child process with captured output, killed by its id when the value is dropped.

use std::collections::VecDeque;
use std::io::{BufRead, BufReader, Read};
use std::path::Path;
use std::process::{Child, ChildStdin, Command, ExitStatus, Stdio};
use std::sync::mpsc::{Receiver, SyncSender, sync_channel};
use std::sync::{Arc, Mutex};
use std::thread::JoinHandle;
use std::time::Duration;

use rustix::process::{
    Pid, Signal, WaitId, WaitIdOptions, kill_process, test_kill_process, waitid,
};

use crate::wait;

/// How many bytes of each output stream are kept, the newest ones.
const KEPT_BYTES: usize = 256 * 1024;

/// How long the output streams may stay open after the process has ended.
const OUTPUT_CLOSE_MAX: Duration = Duration::from_secs(2);

/// How many lines of a log a failed test prints.
const PRINTED_LOG_LINES: usize = 60;

/// How many lines of standard output may wait for [`Process::line`].
const QUEUED_LINES: usize = 1024;

/// A running child process.
#[derive(Debug)]
pub struct Process {
    child: Child,
    name: String,
    lines: Receiver<String>,
    stdout: Arc<Mutex<VecDeque<u8>>>,
    stderr: Arc<Mutex<VecDeque<u8>>>,
    readers: [JoinHandle<()>; 2],
}

impl Process {
    /// Starts a command with captured output and no input.
    ///
    /// # Panics
    /// When starting the program fails.
    pub fn start(command: &mut Command) -> Self {
        Self::spawn(command.stdin(Stdio::null()))
    }

    /// Starts a command with captured output, and returns its input.
    ///
    /// # Panics
    /// When starting the program fails.
    pub fn with_input(command: &mut Command) -> (Self, ChildStdin) {
        let mut process = Self::spawn(command.stdin(Stdio::piped()));
        let input = process.child.stdin.take().expect("standard input is piped");
        (process, input)
    }

    /// Starts the command, with a thread for each output stream that keeps its newest bytes.
    fn spawn(command: &mut Command) -> Self {
        let name = Path::new(command.get_program())
            .file_name()
            .unwrap_or_default()
            .to_string_lossy()
            .into_owned();
        let mut child = command
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            .spawn()
            .unwrap_or_else(|error| panic!("starting {command:?}: {error}"));

        // Each pipe is read all the time, because a full one would block the process.
        let stdout = Arc::new(Mutex::new(VecDeque::new()));
        let (line_sender, lines) = sync_channel(QUEUED_LINES);
        let out = child.stdout.take().expect("standard output is piped");
        let kept = Arc::clone(&stdout);
        let reads_out = std::thread::spawn(move || drain_lines(out, &kept, &line_sender));

        let stderr = Arc::new(Mutex::new(VecDeque::new()));
        let err = child.stderr.take().expect("standard error is piped");
        let kept = Arc::clone(&stderr);
        let reads_err = std::thread::spawn(move || drain(err, &kept));

        Self {
            child,
            name,
            lines,
            stdout,
            stderr,
            readers: [reads_out, reads_err],
        }
    }

    /// The process id.
    #[must_use]
    pub fn pid(&self) -> u32 {
        self.child.id()
    }

    /// Returns the next line of standard output.
    ///
    /// # Panics
    /// When none arrives within `limit`; the message contains the log.
    pub fn line(&self, limit: Duration) -> String {
        match self.lines.recv_timeout(limit) {
            Ok(line) => line,
            Err(error) => {
                panic!(
                    "{} printed no line within {limit:?} ({error}); its log:\n{}",
                    self.name,
                    self.stderr()
                )
            }
        }
    }

    /// Returns the next line of standard output, or `None` when the process ends or `limit` passes
    /// first.
    pub fn line_if_any(&self, limit: Duration) -> Option<String> {
        self.lines.recv_timeout(limit).ok()
    }

    /// The newest part of standard output.
    #[must_use]
    pub fn stdout(&self) -> String {
        text(&self.stdout)
    }

    /// The newest part of standard error.
    #[must_use]
    pub fn stderr(&self) -> String {
        text(&self.stderr)
    }

    /// Whether the process is running.
    pub fn is_alive(&mut self) -> bool {
        matches!(self.child.try_wait(), Ok(None))
    }

    /// Whether a signal has stopped all threads of the process.
    ///
    /// # Panics
    /// When the process has ended.
    #[must_use]
    pub fn is_stopped(&self) -> bool {
        let options = WaitIdOptions::STOPPED | WaitIdOptions::NOHANG | WaitIdOptions::NOWAIT;
        waitid(WaitId::Pid(Pid::from_child(&self.child)), options)
            .expect("the process exists")
            .is_some()
    }

    /// Sends SIGTERM.
    pub fn terminate(&self) {
        self.signal(Signal::TERM);
    }

    /// Sends SIGKILL and waits for the end.
    pub fn kill(&mut self) {
        // Fails if the process has already ended.
        let _ = self.child.kill();
        let _ = self.child.wait();
    }

    /// Sends a signal.
    pub fn signal(&self, signal: Signal) {
        let Some(pid) = Pid::from_raw(self.child.id().cast_signed()) else {
            return;
        };
        // Fails if the process has already ended.
        let _ = kill_process(pid, signal);
    }

    /// Waits until the process has ended and its output has been read.
    ///
    /// # Panics
    /// When it still runs after `limit`.
    pub fn wait(&mut self, limit: Duration) -> ExitStatus {
        let name = self.name.clone();
        let status = wait::until(&format!("{name} to end"), limit, || {
            self.child.try_wait().ok().flatten()
        });
        // A grandchild may keep the pipes open; the output read so far must do then.
        let _ = wait::within(OUTPUT_CLOSE_MAX, || {
            self.readers
                .iter()
                .all(JoinHandle::is_finished)
                .then_some(())
        });
        status
    }
}

/// In a test that failed, the end of the process's log is printed: it names the cause more often
/// than the assertion does.
impl Drop for Process {
    #[allow(clippy::print_stderr, reason = "the output of a failed test")]
    fn drop(&mut self) {
        self.kill();
        if std::thread::panicking() {
            let log = self.stderr();
            let lines: Vec<&str> = log.lines().collect();
            let last = &lines[lines.len().saturating_sub(PRINTED_LOG_LINES)..];
            eprintln!(
                "the last lines of the log of {} (process {}):\n{}",
                self.name,
                self.pid(),
                last.join("\n")
            );
        }
    }
}

/// Whether this user has a process with this id.
#[must_use]
pub fn exists(pid: u32) -> bool {
    Pid::from_raw(pid.cast_signed()).is_some_and(|pid| test_kill_process(pid).is_ok())
}

/// Runs a command that must succeed, and returns both of its outputs.
#[track_caller]
pub fn succeed(command: &mut Command) -> String {
    let output = command.output().expect("starting the program succeeds");
    let text = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
    assert!(output.status.success(), "{command:?}: {text}");
    text
}

fn drain_lines(from: impl Read, kept: &Mutex<VecDeque<u8>>, lines: &SyncSender<String>) {
    for line in BufReader::new(from).lines().map_while(Result::ok) {
        keep(kept, line.as_bytes());
        keep(kept, b"\n");
        // The reader of lines may be slow or gone; the kept bytes contain the line, too.
        let _ = lines.try_send(line);
    }
}

fn drain(mut from: impl Read, kept: &Mutex<VecDeque<u8>>) {
    let mut part = [0; 4096];
    while let Ok(count @ 1..) = from.read(&mut part) {
        keep(kept, &part[..count]);
    }
}

fn keep(kept: &Mutex<VecDeque<u8>>, bytes: &[u8]) {
    let mut kept = kept
        .lock()
        .expect("no thread panics while holding the lock");
    kept.extend(bytes);
    let surplus = kept.len().saturating_sub(KEPT_BYTES);
    kept.drain(..surplus);
}

fn text(kept: &Mutex<VecDeque<u8>>) -> String {
    let kept = kept
        .lock()
        .expect("no thread panics while holding the lock");
    String::from_utf8_lossy(&kept.iter().copied().collect::<Vec<_>>()).into_owned()
}
