//! Kills the processes of the application if the sidecar dies, even by SIGKILL.
//!
//! A watchdog process reads a pipe from the sidecar, and kills the group when the pipe ends.

use std::io;
use std::os::unix::process::CommandExt as _;
use std::path::Path;
use std::process::{Child, Command, ExitCode, Stdio};

use rustix::process::{Pid, Signal, kill_process_group};

/// The name under which this binary is the watchdog.
const WATCHDOG: &str = "callboard-watchdog";
/// The running binary on Linux, by a name that `pkill callboard-sidecar` does not match.
const THIS_BINARY: &str = "/proc/self/exe";

/// A running watchdog. Dropping it ends it, and leaves its group alone.
pub(crate) struct Watchdog(Child);

impl Watchdog {
    /// Starts the watchdog for a process group.
    pub(crate) fn start(id: Pid) -> io::Result<Watchdog> {
        let binary = if Path::new(THIS_BINARY).exists() {
            THIS_BINARY.into()
        } else {
            std::env::current_exe()?
        };

        // The watchdog has a group of its own, so that a signal to the sidecar's group spares it.
        let mut command = Command::new(binary);
        command
            .arg0(WATCHDOG)
            .arg(id.as_raw_nonzero().to_string())
            .process_group(0);
        let watchdog = command
            .stdin(Stdio::piped())
            .stdout(Stdio::null())
            .stderr(Stdio::null())
            .spawn()?;
        Ok(Watchdog(watchdog))
    }
}

impl Drop for Watchdog {
    fn drop(&mut self) {
        if let Err(error) = self.0.kill().and_then(|()| self.0.wait()) {
            tracing::warn!(%error, "could not end the watchdog of the application");
        }
    }
}

/// Runs the watchdog, if this process was started as one.
pub(crate) fn run() -> Option<ExitCode> {
    let mut arguments = std::env::args_os();
    if arguments.next()? != WATCHDOG {
        return None;
    }
    let group = Pid::from_raw(arguments.next()?.to_str()?.parse().ok()?)?;

    // Standard input is the pipe, which ends when the sidecar does.
    let killed = io::copy(&mut io::stdin(), &mut io::sink())
        .and_then(|_| Ok(kill_process_group(group, Signal::KILL)?));
    Some(if killed.is_ok() {
        ExitCode::SUCCESS
    } else {
        ExitCode::FAILURE
    })
}
