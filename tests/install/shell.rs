//! Runs commands of documentation pages as they stand, in a shell.

use std::os::unix::process::CommandExt;
use std::process::Command;

use callboard_tests::process::Process;
use rustix::process::{Pid, Signal, kill_process_group};

/// A shell and everything that it starts.
pub(crate) struct Session(pub(crate) Process);

impl Session {
    /// Runs a script that ends at the first error. `bash` is a command that runs a shell.
    pub(crate) fn start(mut bash: Command, script: &str) -> Session {
        Session(Process::start(
            bash.args(["-e", "-c", script]).process_group(0),
        ))
    }
}

impl Drop for Session {
    fn drop(&mut self) {
        if let Some(group) = Pid::from_raw(self.0.pid().cast_signed()) {
            // Fails if all have ended.
            let _ = kill_process_group(group, Signal::KILL);
        }
    }
}

/// The commands of a page: the blocks marked as `sh`.
pub(crate) fn commands(page: &str) -> Vec<&str> {
    page.split("```sh\n")
        .skip(1)
        .filter_map(|rest| rest.split("```").next())
        .collect()
}
