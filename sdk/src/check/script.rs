//! Probe: a program. Exit code 0 passes, 1 is a warning, anything else is critical.
//!
//! The program is started without a shell, in its own process group, with stdout and stderr in one
//! pipe so that they stay in order. At the timeout, or when the future is dropped, the whole group
//! is killed. Processes that the program leaves running when it exits normally are not killed.

use std::io;
use std::os::fd::OwnedFd;
use std::process::{ExitStatus, Stdio};
use std::time::Duration;

use callboard_proto::CheckStatus;
use callboard_proto::duration::GoDuration;
use callboard_proto::text::Text;
use rustix::process::{Pid, Signal, kill_process_group};
use tokio::io::AsyncReadExt;
use tokio::net::unix::pipe::Receiver;
use tokio::process::Child;
use tokio::time::timeout;

use super::error::{ProbeError, describe_io};
use super::output::Tail;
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
    let Some((program, _)) = args.split_first() else {
        return Err(ProbeError::new("the script has no program"));
    };
    let failed =
        |error: io::Error| ProbeError::new(format!("running {program}: {}", describe_io(&error)));
    let (mut group, mut pipe) = start(args, hidden).map_err(failed)?;

    let mut tail = Tail::new(output_max);
    let Ok(status) = timeout(limit, group.end(&mut pipe, &mut tail)).await else {
        group.kill();
        // Collects the killed process, so that the next run starts after its end.
        group.child.wait().await.map_err(failed)?;
        return Err(ProbeError::timed_out(format!(
            "Timed out ({}) running check",
            GoDuration::from(limit)
        )));
    };
    let status = status.map_err(failed)?;

    // The exit may be noticed before the last output has been read.
    drain(&pipe, &mut tail);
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

/// Starts the program, and returns it with the pipe of its output. `args` must not be empty.
fn start(args: &[Text], hidden: &[&str]) -> io::Result<(Group, Receiver)> {
    let (reader, writer) = io::pipe()?;
    // Register the pipe before the program starts, because afterwards an error would leave it
    // running unobserved.
    let pipe = Receiver::from_owned_fd(OwnedFd::from(reader))?;

    let args: Vec<&str> = args.iter().map(|arg| &**arg).collect();
    let mut command = super::open_files::command(args[0]);
    command
        .args(&args[1..])
        .stdin(Stdio::null())
        .stdout(writer.try_clone()?)
        .stderr(writer)
        .process_group(0);
    for name in hidden {
        command.env_remove(name);
    }

    let child = command.spawn()?;
    // Dropping `command` closes this process's copies of the writing end, without which the pipe
    // would never end.
    Ok((Group { child }, pipe))
}

/// A running script with all processes that it started.
struct Group {
    child: Child,
}

impl Group {
    /// Reads the output until the script exits.
    async fn end(&mut self, pipe: &mut Receiver, tail: &mut Tail) -> io::Result<ExitStatus> {
        let mut buffer = [0; 4096];
        loop {
            tokio::select! {
                status = self.child.wait() => return status,
                read = pipe.read(&mut buffer) => match read? {
                    // The script closed its output but may still run.
                    0 => return self.child.wait().await,
                    read => tail.push(&buffer[..read]),
                },
            }
        }
    }

    /// Kills the script and its process group. Does nothing after the process was collected,
    /// because its PID may have been reused.
    fn kill(&self) {
        let pid = self
            .child
            .id()
            .and_then(|pid| Pid::from_raw(i32::try_from(pid).ok()?));
        if let Some(pid) = pid {
            // Fails only if the group no longer exists.
            let _ = kill_process_group(pid, Signal::KILL);
        }
    }
}

impl Drop for Group {
    fn drop(&mut self) {
        self.kill();
    }
}

/// Reads what the script had written when it exited, without waiting for other writers.
fn drain(pipe: &Receiver, tail: &mut Tail) {
    let mut buffer = [0; 4096];
    let mut taken = 0;
    // Reads the descriptor directly, which never blocks, because tokio may not know yet that there
    // is data.
    while taken < LEFT_IN_PIPE_MAX {
        match rustix::io::read(pipe, &mut buffer) {
            Ok(read) if read > 0 => {
                tail.push(&buffer[..read]);
                taken += read;
            }
            Err(rustix::io::Errno::INTR) => {}
            _ => return,
        }
    }
}

#[cfg(test)]
#[path = "script_tests.rs"]
mod tests;
