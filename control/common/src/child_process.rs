//! A program that a node or a command runs, and how it is ended.
//!
//! Used by `lock`, `exec` and the watches of the agent. Processes that the child leaves in the
//! background when it exits by itself keep running, as with Consul. The command `watch` uses
//! only [`command`]: its handler stays in the process group of the command line, so that terminal
//! signals reach both. Health checks run through the SDK.

use std::io;
use std::process::{ExitStatus, Stdio};
use std::time::Duration;

use callboard_process::group::ProcessGroup;
pub use callboard_process::group::ProcessOutput;
use callboard_process::open_files;
use rustix::process::Signal;
use tokio::io::AsyncWriteExt as _;
use tokio::process::{Child, Command};
use tokio::time::timeout;

/// How long the process group may take to exit after SIGTERM.
const GRACE: Duration = Duration::from_secs(5);
/// How long a killed group may take to disappear. Only processes that are blocked in the kernel
/// need any time.
const KILLED_MAX: Duration = Duration::from_secs(1);
/// The pause between two looks at processes in the background, which may run for hours.
const BACKGROUND_POLL_INTERVAL: Duration = Duration::from_millis(100);

/// Environment variables with tokens of this process. Programs that other users registered or sent
/// do not get them.
pub const TOKEN_VARIABLES: &[&str] = &[
    "CALLBOARD_HTTP_AUTH",
    "CALLBOARD_HTTP_TOKEN",
    "CALLBOARD_HTTP_TOKEN_FILE",
    "CALLBOARD_MANAGEMENT_TOKEN",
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
pub fn shell() -> String {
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
    group: ProcessGroup,
}

impl ChildProcess {
    /// Starts a command that shares this process's output, and its input if `input` is set. A
    /// watchdog kills it if this process dies.
    ///
    /// # Errors
    /// If the system cannot start it.
    pub fn start(mut command: Command, input: bool) -> Result<ChildProcess, ProgramError> {
        command.stdin(if input {
            Stdio::inherit()
        } else {
            Stdio::null()
        });
        let started = ProcessGroup::spawn_watched(&mut command);
        let (child, group) = started.map_err(ProgramError::Start)?;
        Ok(ChildProcess { child, group })
    }

    /// Makes the watchdog of [`Self::start`] kill the program unless this is called again in time.
    ///
    /// # Errors
    /// If the watchdog has ended, as it does after it has killed the program.
    pub fn keep_alive_for(&self, time: Duration) -> io::Result<()> {
        self.group.keep_alive_for(time)
    }

    /// Starts a command without input. Standard output and error share one pipe, which keeps their
    /// order.
    ///
    /// # Errors
    /// If the system cannot start it.
    pub fn piped(command: Command) -> Result<(ChildProcess, ProcessOutput), ProgramError> {
        ChildProcess::spawn_piped(command, Stdio::null()).map_err(ProgramError::Start)
    }

    /// As [`ChildProcess::piped`], with bytes on standard input.
    ///
    /// # Errors
    /// If the system cannot start the command.
    pub fn with_input(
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
        command.stdin(input);
        let (child, group, output) = ProcessGroup::spawn_piped(command)?;
        Ok((ChildProcess { child, group }, output))
    }

    /// Waits for the program to exit; background processes that it left keep running. Cancel safe.
    ///
    /// # Errors
    /// If the system does not report the exit status.
    pub async fn wait(&mut self) -> Result<ExitStatus, ProgramError> {
        let status = self.child.wait().await.map_err(ProgramError::Wait)?;
        self.group.release();
        Ok(status)
    }

    /// Returns whether the program itself has exited.
    pub fn has_exited(&self) -> bool {
        self.child.id().is_none()
    }

    /// Waits for the program, and for the processes that it left in the background. Only those that
    /// have made themselves daemons keep running. Cancel safe.
    ///
    /// # Errors
    /// If the system does not report the exit status.
    pub async fn wait_with_background(&mut self) -> Result<ExitStatus, ProgramError> {
        let status = self.child.wait().await.map_err(ProgramError::Wait)?;
        while self.group.is_at_work() {
            tokio::time::sleep(BACKGROUND_POLL_INTERVAL).await;
        }
        self.group.release();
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
        // Without its watchdog, the program is still stopped by the steps below.
        let _ = self.group.keep_alive_for(grace + KILLED_MAX);

        self.group.signal(Signal::TERM);
        if let Ok(status) = timeout(grace, self.until_all_have_ended()).await {
            return status;
        }

        self.group.signal(Signal::KILL);
        let status = self.child.wait().await;
        // A process that is blocked in the kernel is not waited for.
        let _elapsed = timeout(KILLED_MAX, self.group.until_empty()).await;
        self.group.release();
        status.map_err(ProgramError::Wait)
    }

    /// Processes that the program has started may take longer than the program itself.
    async fn until_all_have_ended(&mut self) -> Result<ExitStatus, ProgramError> {
        let status = self.child.wait().await;
        self.group.until_empty().await;
        status.map_err(ProgramError::Wait)
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::process::ExitStatusExt as _;

    use rustix::process::Pid;
    use tokio::io::AsyncReadExt as _;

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
    async fn last_words(output: ProcessOutput) -> String {
        let mut output_text = String::new();
        output
            .into_pipe()
            .read_to_string(&mut output_text)
            .await
            .unwrap();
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
