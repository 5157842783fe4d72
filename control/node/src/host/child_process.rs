//! A child process in its own process group, which can be stopped together with everything that it
//! started.
//!
//! Used by `lock`, `exec` and the watches of the agent. Processes that the child leaves in the
//! background when it exits by itself keep running, as with Consul. The command `watch` uses
//! only [`command`]: its handler stays in the process group of the command line, so that terminal
//! signals reach both. Health checks run through the SDK.

use std::io;
use std::os::fd::OwnedFd;
use std::process::{ExitStatus, Stdio};
use std::time::Duration;

use callboard::check::open_files;
use rustix::io::Errno;
use rustix::process::{
    Pid, Signal, WaitId, WaitIdOptions, kill_process_group, test_kill_process_group, waitid,
};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::unix::pipe::Receiver;
use tokio::process::{Child, Command};
use tokio::time::{Instant, sleep, timeout_at};

/// How long the process group may take to exit after SIGTERM.
const GRACE: Duration = Duration::from_secs(5);
/// How long a killed group may take to disappear. Only processes that are blocked in the kernel
/// need any time.
const KILLED_MAX: Duration = Duration::from_secs(1);
/// The pause between two checks of a process group. The system does not report the exit of
/// processes that are not children.
const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// Environment variables with tokens of this process. Programs that other users registered or sent
/// do not get them.
pub(crate) const TOKEN_VARIABLES: &[&str] = &[
    "CALLBOARD_HTTP_AUTH",
    "CALLBOARD_HTTP_TOKEN",
    "CALLBOARD_HTTP_TOKEN_FILE",
    "CONSUL_HTTP_AUTH",
    "CONSUL_HTTP_TOKEN",
    "CONSUL_HTTP_TOKEN_FILE",
    "CONSUL_LOCAL_CONFIG",
];

/// Why a program was not run.
#[derive(Debug, thiserror::Error)]
pub enum ProgramError {
    /// The command is empty. Nothing was started.
    #[error("no command given")]
    Nothing,
    /// The system could not start the program.
    #[error("starting the program")]
    Start(#[source] io::Error),
    /// The output cannot be read.
    #[error("reading the program's output")]
    Read(#[source] io::Error),
    /// The exit status cannot be read.
    #[error("waiting for the program to exit")]
    Wait(#[source] io::Error),
}

/// The shell of the environment.
pub(crate) fn shell() -> String {
    std::env::var("SHELL")
        .ok()
        .filter(|shell| !shell.is_empty())
        .unwrap_or_else(|| "/bin/sh".to_owned())
}

/// Builds a command: the words as one line for the shell, or as a program with its arguments.
///
/// # Errors
/// If there are no words.
pub fn command(words: &[String], by_shell: bool) -> Result<Command, ProgramError> {
    let Some((program, arguments)) = words.split_first() else {
        return Err(ProgramError::Nothing);
    };
    let mut command;
    if by_shell {
        command = open_files::command(shell());
        command.arg("-c").arg(words.join(" "));
    } else {
        command = open_files::command(program);
        command.args(arguments);
    }
    Ok(command)
}

/// A running program with all processes that it started. Dropping it kills them.
#[derive(Debug)]
pub struct ChildProcess {
    child: Child,
    /// The process group; `None` once it must not be stopped any more.
    group: Option<Pid>,
}

impl ChildProcess {
    /// Starts a command that shares this process's output, and its input if `input` is set.
    ///
    /// # Errors
    /// If the system cannot start it.
    pub fn start(mut command: Command, input: bool) -> Result<ChildProcess, ProgramError> {
        command.stdin(if input {
            Stdio::inherit()
        } else {
            Stdio::null()
        });
        ChildProcess::spawn(command).map_err(ProgramError::Start)
    }

    /// Starts a command without input. Standard output and error share one pipe, which keeps their
    /// order.
    ///
    /// # Errors
    /// If the system cannot start it.
    pub(crate) fn piped(command: Command) -> Result<(ChildProcess, ProcessOutput), ProgramError> {
        ChildProcess::spawn_piped(command, Stdio::null()).map_err(ProgramError::Start)
    }

    /// As [`ChildProcess::piped`], with bytes on standard input.
    ///
    /// # Errors
    /// If the system cannot start the command.
    pub(crate) fn with_input(
        command: Command,
        input: Vec<u8>,
    ) -> Result<(ChildProcess, ProcessOutput), ProgramError> {
        let (mut program, output) =
            ChildProcess::spawn_piped(command, Stdio::piped()).map_err(ProgramError::Start)?;
        if let Some(mut pipe) = program.child.stdin.take() {
            // The write fails if the program does not read all of its input, which it is free to
            // do.
            tokio::spawn(async move { pipe.write_all(&input).await });
        }
        Ok((program, output))
    }

    fn spawn_piped(
        mut command: Command,
        input: Stdio,
    ) -> io::Result<(ChildProcess, ProcessOutput)> {
        let (reader, writer) = io::pipe()?;
        // Before the start: a failure afterwards would leave a process running unobserved.
        let pipe = Receiver::from_owned_fd(OwnedFd::from(reader))?;
        command
            .stdout(writer.try_clone()?)
            .stderr(writer)
            .stdin(input);

        // Dropping the command closes our copies of the writing end, so that the pipe ends with
        // the processes.
        Ok((
            ChildProcess::spawn(command)?,
            ProcessOutput {
                pipe,
                is_open: true,
            },
        ))
    }

    fn spawn(mut command: Command) -> io::Result<ChildProcess> {
        let child = command.process_group(0).spawn()?;
        let group = child.id().and_then(|pid| Pid::from_raw(pid.cast_signed()));
        Ok(ChildProcess { child, group })
    }

    /// Waits for the program to exit; background processes that it left keep running. Cancel safe.
    ///
    /// # Errors
    /// If the system does not report the exit status.
    pub async fn wait(&mut self) -> Result<ExitStatus, ProgramError> {
        let status = self.child.wait().await.map_err(ProgramError::Wait)?;
        self.group = None;
        Ok(status)
    }

    /// Stops the program and everything that it started: SIGTERM, then SIGKILL after `GRACE`.
    /// Returns when all processes are gone, at the latest `KILLED_MAX` after the kill. Does
    /// nothing if the program has exited by itself.
    ///
    /// # Errors
    /// If the system does not report the exit status. The whole group was killed.
    pub async fn end(&mut self) -> Result<ExitStatus, ProgramError> {
        self.end_within(GRACE).await
    }

    async fn end_within(&mut self, grace: Duration) -> Result<ExitStatus, ProgramError> {
        let grace = Instant::now() + grace;
        self.signal(Signal::TERM);
        let exited = timeout_at(grace, self.child.wait()).await;
        // Processes that the program started may take longer than the program itself.
        if !(exited.is_ok() && self.is_empty_by(grace).await) {
            self.signal(Signal::KILL);
        }
        let status = match exited {
            Ok(status) => status,
            Err(_) => self.child.wait().await,
        };
        self.is_empty_by(Instant::now() + KILLED_MAX).await;
        self.group = None;
        status.map_err(ProgramError::Wait)
    }

    /// Waits until the process group is empty; false if the deadline passed.
    ///
    /// The kernel does not reuse a group id while the group has a member, running or not yet waited
    /// for. The checks start right after the leader was waited for, so they see the same group
    /// unless all ids are used up between two checks.
    async fn is_empty_by(&mut self, deadline: Instant) -> bool {
        while let Some(group) = self.group {
            // As the first process of a container, this process inherits orphans and must wait for
            // them.
            // An error means that there is none.
            let _ = waitid(
                WaitId::Pgid(Some(group)),
                WaitIdOptions::EXITED | WaitIdOptions::NOHANG,
            );
            if test_kill_process_group(group) == Err(Errno::SRCH) {
                self.group = None;
            } else if Instant::now() >= deadline {
                return false;
            } else {
                sleep(POLL_INTERVAL).await;
            }
        }
        true
    }

    fn signal(&self, signal: Signal) {
        if let Some(group) = self.group {
            // An error means that the process is already gone.
            let _ = kill_process_group(group, signal);
        }
    }
}

impl Drop for ChildProcess {
    fn drop(&mut self) {
        self.signal(Signal::KILL);
    }
}

/// The output of a program.
#[derive(Debug)]
pub(crate) struct ProcessOutput {
    pipe: Receiver,
    is_open: bool,
}

impl ProcessOutput {
    /// Reads the next output; waits for ever at the end of the output. Cancel safe.
    ///
    /// # Errors
    /// If the pipe cannot be read.
    pub(crate) async fn next(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        while self.is_open {
            let read = self.pipe.read(buffer).await?;
            if read > 0 {
                return Ok(read);
            }
            self.is_open = false;
        }
        std::future::pending().await
    }

    /// Reads the output that is already there, without waiting for background processes.
    pub(crate) fn read_available(&self, buffer: &mut [u8]) -> usize {
        loop {
            // Read from the descriptor, which never blocks: tokio may not know yet that there is
            // data.
            match rustix::io::read(&self.pipe, &mut *buffer) {
                Ok(read) => return read,
                Err(rustix::io::Errno::INTR) => {}
                // Nothing now, or the end of the output.
                Err(_) => return 0,
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::process::ExitStatusExt as _;

    use super::*;

    fn words(words: &[&str]) -> Vec<String> {
        words.iter().map(ToString::to_string).collect()
    }

    #[test]
    fn words_become_a_shell_line_or_a_program_with_arguments() {
        let arguments = |by_shell| {
            let command = command(&words(&["echo", "a b", "$HOME"]), by_shell).unwrap();
            command
                .as_std()
                .get_args()
                .map(|word| word.to_string_lossy().into_owned())
                .collect::<Vec<_>>()
        };
        assert_eq!(arguments(true), ["-c", "echo a b $HOME"]);
        assert_eq!(arguments(false), ["a b", "$HOME"]);
        assert!(matches!(command(&[], true), Err(ProgramError::Nothing)));
    }

    #[tokio::test]
    async fn output_and_errors_come_in_order_and_the_end_tells_how() {
        let line = words(&[
            "/bin/sh",
            "-c",
            "echo one; echo two >&2; echo three; exit 3",
        ]);
        let (mut program, output) = ChildProcess::piped(command(&line, false).unwrap()).unwrap();
        assert_eq!(program.wait().await.unwrap().code(), Some(3));
        let mut buffer = [0; 64];
        let read = output.read_available(&mut buffer);
        assert_eq!(&buffer[..read], b"one\ntwo\nthree\n");
        assert_eq!(output.read_available(&mut buffer), 0);
    }

    /// Starts a shell line and waits until it has written this many lines.
    async fn started(line: &str, lines: usize) -> (ChildProcess, ProcessOutput, String) {
        let line = words(&["/bin/sh", "-c", line]);
        let (program, mut output) = ChildProcess::piped(command(&line, false).unwrap()).unwrap();
        let mut output_text = String::new();
        let mut buffer = [0; 64];
        while output_text.lines().count() < lines || !output_text.ends_with('\n') {
            let read = output.next(&mut buffer).await.unwrap();
            output_text.push_str(std::str::from_utf8(&buffer[..read]).unwrap());
        }
        (program, output, output_text)
    }

    /// Reads until every process has closed the writing end, which means that all are gone.
    async fn last_words(mut output: ProcessOutput) -> String {
        let mut output_text = String::new();
        output.pipe.read_to_string(&mut output_text).await.unwrap();
        output_text
    }

    #[tokio::test]
    async fn processes_started_by_a_program_are_stopped_with_it() {
        let (mut program, output, _) = started("sleep 300 & echo in; wait", 1).await;
        program.end().await.unwrap();
        assert_eq!(last_words(output).await, "");
    }

    #[tokio::test]
    async fn processes_that_outlive_the_program_are_waited_for() {
        let drains =
            "trap 'sleep 0.5; echo drained; exit' TERM; echo in; while :; do sleep 0.05; done";
        let (mut program, output, _) = started(&format!("({drains}) & wait"), 1).await;
        assert_eq!(
            program.end().await.unwrap().signal(),
            Some(Signal::TERM.as_raw()),
            "the shell itself ends at once"
        );
        let mut buffer = [0; 64];
        let read = output.read_available(&mut buffer);
        // Some shells first report what happened to the `sleep`.
        assert!(
            buffer[..read].ends_with(b"drained\n"),
            "before the program counts as ended"
        );
        assert_eq!(last_words(output).await, "");
    }

    #[tokio::test]
    async fn a_process_that_ignores_sigterm_is_killed() {
        for line in [
            "(trap '' TERM; echo in; sleep 300) & wait",
            "trap '' TERM; echo in; while :; do sleep 300; done",
        ] {
            let (mut program, output, _) = started(line, 1).await;
            program
                .end_within(Duration::from_millis(300))
                .await
                .unwrap();
            assert_eq!(last_words(output).await, "", "{line}");
            let (program, output, _) = started(line, 1).await;
            drop(program);
            assert_eq!(last_words(output).await, "", "{line}");
        }
    }

    #[tokio::test]
    async fn background_processes_survive_when_the_program_exits_by_itself() {
        let (mut program, output, output_text) = started("sleep 300 & echo $!", 1).await;
        assert!(program.wait().await.unwrap().success());
        assert!(program.end().await.unwrap().success());
        drop(program);
        let left = Pid::from_raw(output_text.trim().parse().unwrap()).unwrap();
        rustix::process::kill_process(left, Signal::KILL).expect("it runs");
        assert_eq!(last_words(output).await, "");
    }
}
