//! One run of a script check. Exit code 0 passes, 1 is a warning, anything else is critical.
//!
//! The program is started without a shell, in its own process group, with stdout and stderr in one
//! pipe so that they stay in order. At the timeout, or when the future is dropped, the whole group
//! is killed. Processes that the program leaves running when it exits normally are not killed.

use std::io;
use std::process::{ExitStatus, Stdio};
use std::time::Duration;

use callboard::internal::check::{self, Report, clip, describe_io};
use callboard_process::group::{ProcessGroup, ProcessOutput};
use callboard_process::open_files;
use callboard_proto::condition::Cause;
use callboard_proto::definition::Probe;
use callboard_proto::duration::GoDuration;
use callboard_proto::text::Text;
use callboard_proto::{CheckDefinition, CheckStatus};
use tokio::process::{Child, Command};
use tokio::time::{Instant, timeout};

use super::output_tail::Tail;

/// Maximum number of bytes read after the exit, because a remaining child may write forever.
const LEFT_IN_PIPE_MAX: usize = 1 << 20;

/// The program of a script check, with its limits.
#[derive(Debug, Clone)]
pub(super) struct Script {
    args: Vec<Text>,
    /// The environment variables that it does not get.
    hidden: &'static [&'static str],
    output_max: usize,
    timeout: Duration,
}

impl Script {
    /// Returns none for a check of another type.
    pub(super) fn of(
        definition: &CheckDefinition,
        hidden: &'static [&'static str],
    ) -> Option<Self> {
        let Probe::Script { args } = &definition.probe else {
            return None;
        };
        Some(Self {
            args: args.to_vec(),
            hidden,
            output_max: definition.output_max,
            timeout: check::timeout(definition),
        })
    }

    /// Runs the program once.
    pub(super) async fn run(self) -> Report {
        let Some((program, arguments)) = self.args.split_first() else {
            return self.failure(Cause::Other, "the script has no program".to_owned());
        };
        let result = self.execute(command(program, arguments, self.hidden)).await;
        result.unwrap_or_else(|error| {
            let text = format!("running {program}: {}", describe_io(&error));
            self.failure(Cause::Other, text)
        })
    }

    async fn execute(&self, command: Command) -> io::Result<Report> {
        let started = Instant::now();
        let (mut child, group, mut output) = ProcessGroup::spawn_piped(command)?;

        let mut tail = Tail::new(self.output_max);
        let exit = read_until_exit(&mut child, &mut output, &mut tail);
        let Ok(status) = timeout(self.timeout, exit).await else {
            drop(group);
            // Collects the killed process, so that the next run starts after its end.
            child.wait().await?;
            let text = format!(
                "Timed out ({}) running check",
                GoDuration::from(self.timeout)
            );
            return Ok(self.failure(Cause::TimedOut, text));
        };
        let status = status?;
        group.release();

        // The exit may be noticed before the last output has been read.
        drain(&output, &mut tail);
        Ok(Report {
            status: grade(status),
            output: tail.into_text(),
            cause: Cause::Other,
            latency: Some(started.elapsed()),
        })
    }

    fn failure(&self, cause: Cause, text: String) -> Report {
        Report {
            status: CheckStatus::Critical,
            output: clip(text, self.output_max),
            cause,
            latency: None,
        }
    }
}

fn grade(status: ExitStatus) -> CheckStatus {
    match status.code() {
        Some(0) => CheckStatus::Passing,
        Some(1) => CheckStatus::Warning,
        // Other exit codes, and termination by a signal, which has none.
        _ => CheckStatus::Critical,
    }
}

fn command(program: &str, arguments: &[Text], hidden: &[&str]) -> Command {
    let mut command = open_files::command(program);
    command.args(arguments.iter().map(|argument| &**argument));
    command.stdin(Stdio::null());
    for name in hidden {
        command.env_remove(name);
    }
    command
}

async fn read_until_exit(
    script: &mut Child,
    output: &mut ProcessOutput,
    tail: &mut Tail,
) -> io::Result<ExitStatus> {
    let mut buffer = [0; 4096];
    loop {
        tokio::select! {
            status = script.wait() => return status,
            read = output.next(&mut buffer) => tail.push(&buffer[..read?]),
        }
    }
}

/// Reads what the script had written when it exited, without waiting for other writers.
fn drain(output: &ProcessOutput, tail: &mut Tail) {
    let mut buffer = [0; 4096];
    let mut taken = 0;
    while taken < LEFT_IN_PIPE_MAX {
        let read = output.read_available(&mut buffer);
        if read == 0 {
            return;
        }
        tail.push(&buffer[..read]);
        taken += read;
    }
}

#[cfg(test)]
#[path = "script_run_tests.rs"]
mod tests;
