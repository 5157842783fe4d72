//! The processes of the application: its command and everything that this starts.
//!
//! They must not outlive the sidecar, even after SIGKILL. A watchdog process therefore reads a pipe
//! from the sidecar, and kills the group when the pipe ends.

use std::io;
use std::os::unix::process::CommandExt as _;
use std::path::Path;
use std::process::{Child, Command, ExitCode, Stdio};

use rustix::io::Errno;
use rustix::process::{
    Pid, Signal, WaitOptions, kill_process_group, test_kill_process_group, waitpgid,
};

/// The name under which this binary is the watchdog.
const WATCHDOG: &str = "callboard-watchdog";
/// The running binary on Linux, by a name that `pkill callboard-sidecar` does not match.
const THIS_BINARY: &str = "/proc/self/exe";

/// A process group. It is killed when this is dropped.
pub(crate) struct ProcessGroup {
    id: Pid,
    watchdog: Child,
}

impl ProcessGroup {
    /// Starts the watchdog for the group that a child process leads.
    pub(crate) fn watch(id: Pid) -> io::Result<ProcessGroup> {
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
        Ok(ProcessGroup { id, watchdog })
    }

    /// Prepares for [`Self::is_empty`]. An ended process counts until it is reaped, which the first
    /// process of a container may never do.
    pub(crate) fn adopt_orphans() {
        #[cfg(target_os = "linux")]
        if let Err(error) = rustix::process::set_child_subreaper(Some(rustix::process::getpid())) {
            tracing::debug!(%error, "could not adopt the children of the application");
        }
    }

    /// Returns whether every process has ended. Call it only after the leader's status was
    /// collected.
    pub(crate) fn is_empty(&self) -> bool {
        // Adopted processes that have ended count until they are reaped.
        while matches!(waitpgid(self.id, WaitOptions::NOHANG), Ok(Some(_))) {}
        test_kill_process_group(self.id) == Err(Errno::SRCH)
    }

    /// Sends a signal to every process.
    pub(crate) fn signal(&self, signal: Signal) {
        match kill_process_group(self.id, signal) {
            Ok(()) | Err(Errno::SRCH) => {}
            Err(error) => {
                let signal = signal.as_raw();
                tracing::warn!(%error, signal, "could not signal the application");
            }
        }
    }
}

impl Drop for ProcessGroup {
    fn drop(&mut self) {
        self.signal(Signal::KILL);
        if let Err(error) = self.watchdog.kill().and_then(|()| self.watchdog.wait()) {
            tracing::warn!(%error, "could not end the watchdog of the application");
        }
    }
}

/// Runs the watchdog, if this process was started as one.
pub(crate) fn run_watchdog() -> Option<ExitCode> {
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
