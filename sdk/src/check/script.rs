//! Probe: a program. Exit code 0 passes, 1 is a warning, anything else is critical.
//!
//! The program is started without a shell, in its own process group, with stdout and stderr in one
//! pipe so that they stay in order. At the timeout, or when the future is dropped, the whole group
//! is killed. Processes that the program leaves running when it exits normally are not killed.

use std::io;
use std::process::{ExitStatus, Stdio};
use std::time::Duration;

use callboard_proto::CheckStatus;
use callboard_proto::duration::GoDuration;
use callboard_proto::text::Text;
use tokio::process::{Child, Command};
use tokio::time::timeout;

use super::error::{ProbeError, describe_io};
use super::output::Tail;
use super::process_group::{ProcessGroup, ProcessOutput};
use super::response::ProbeResponse;

/// Maximum number of bytes read after the exit, because a remaining child may write forever.
const LEFT_IN_PIPE_MAX: usize = 1 << 20;

/// Runs a program without the environment variables `hidden`.
pub(crate) async fn run(
    args: &[Text],
    hidden: &[&str],
    output_max: usize,
    limit: Duration,
) -> Result<ProbeResponse, ProbeError> {
    let Some((program, arguments)) = args.split_first() else {
        return Err(ProbeError::new("the script has no program"));
    };
    let failed =
        |error: io::Error| ProbeError::new(format!("running {program}: {}", describe_io(&error)));
    let started = ProcessGroup::spawn_piped(command(program, arguments, hidden));
    let (mut script, group, mut output) = started.map_err(failed)?;

    let mut tail = Tail::new(output_max);
    let Ok(status) = timeout(limit, read_until_exit(&mut script, &mut output, &mut tail)).await
    else {
        drop(group);
        // Collects the killed process, so that the next run starts after its end.
        script.wait().await.map_err(failed)?;
        return Err(ProbeError::timed_out(format!(
            "Timed out ({}) running check",
            GoDuration::from(limit)
        )));
    };
    let status = status.map_err(failed)?;
    group.release();

    // The exit may be noticed before the last output has been read.
    drain(&output, &mut tail);
    Ok(ProbeResponse::new(grade(status), tail.into_text()))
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
    let mut command = super::open_files::command(program);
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
#[path = "script_tests.rs"]
mod tests;
