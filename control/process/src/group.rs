//! Runs a program in a process group of its own, so that it can be stopped together with everything
//! that it starts. Script checks, the sidecar's application and the node's programs all use it.

use std::io;
use std::os::fd::OwnedFd;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::Duration;

use rustix::io::Errno;
use rustix::process::{
    Pid, Signal, WaitOptions, kill_process_group, test_kill_process_group, waitpgid,
};
use tokio::io::AsyncReadExt as _;
use tokio::net::unix::pipe::Receiver;
use tokio::process::{Child, Command};

/// The pause between two looks at a group. The system does not report the exit of processes that
/// are not children.
const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// A program with all processes that it has started. Dropping it kills them, unless it is released.
#[derive(Debug)]
pub struct ProcessGroup {
    id: Pid,
    is_released: AtomicBool,
}

impl ProcessGroup {
    /// Starts a command, and returns its process and its group.
    ///
    /// # Errors
    /// If the system cannot start it.
    pub fn spawn(command: &mut Command) -> io::Result<(Child, ProcessGroup)> {
        let leader = command.process_group(0).spawn()?;
        let id = leader.id().and_then(|id| Pid::from_raw(id.cast_signed()));
        let group = ProcessGroup {
            id: id.ok_or_else(|| io::Error::other("the process has no id"))?,
            is_released: AtomicBool::new(false),
        };
        Ok((leader, group))
    }

    /// As [`Self::spawn`]. Standard output and error share one pipe, which keeps their order.
    ///
    /// # Errors
    /// If the system cannot start it.
    pub fn spawn_piped(mut command: Command) -> io::Result<(Child, ProcessGroup, ProcessOutput)> {
        let (reader, writer) = io::pipe()?;
        let output = ProcessOutput {
            pipe: Receiver::from_owned_fd(OwnedFd::from(reader))?,
            is_open: true,
        };
        command.stdout(writer.try_clone()?).stderr(writer);

        // Dropping the command closes our copies of the writing end, so that the pipe ends with the
        // processes.
        let (leader, group) = ProcessGroup::spawn(&mut command)?;
        Ok((leader, group, output))
    }

    /// Returns its id, which is also that of its first process.
    #[must_use]
    pub fn id(&self) -> Pid {
        self.id
    }

    /// Sends a signal to every process, unless the group is released.
    pub fn signal(&self, signal: Signal) {
        if self.is_released.load(Relaxed) {
            return;
        }
        match kill_process_group(self.id, signal) {
            Ok(()) | Err(Errno::SRCH) => {}
            Err(error) => {
                let signal = signal.as_raw();
                tracing::warn!(%error, signal, "could not signal a process group");
            }
        }
    }

    /// Leaves the remaining processes alone from now on.
    pub fn release(&self) {
        self.is_released.store(true, Relaxed);
    }

    /// Waits until every process has ended, or the group is released. Call it only after the status
    /// of the first process was collected.
    ///
    /// The kernel does not reuse the id of a group that has a member. So each look sees the same
    /// group, unless all ids are used up in between.
    pub async fn until_empty(&self) {
        while !self.is_released.load(Relaxed) {
            // Orphans that this process has inherited count until they are reaped.
            while matches!(waitpgid(self.id, WaitOptions::NOHANG), Ok(Some(_))) {}

            if test_kill_process_group(self.id) == Err(Errno::SRCH) {
                self.release();
            } else {
                tokio::time::sleep(POLL_INTERVAL).await;
            }
        }
    }
}

impl Drop for ProcessGroup {
    fn drop(&mut self) {
        self.signal(Signal::KILL);
    }
}

/// The output of a program.
#[derive(Debug)]
pub struct ProcessOutput {
    pipe: Receiver,
    is_open: bool,
}

impl ProcessOutput {
    /// Reads the next output; waits for ever at the end of the output. Cancel safe.
    ///
    /// # Errors
    /// If the pipe cannot be read.
    pub async fn next(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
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
    #[must_use]
    pub fn read_available(&self, buffer: &mut [u8]) -> usize {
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

    /// Returns the pipe, which ends when every process has closed it.
    #[must_use]
    pub fn into_pipe(self) -> Receiver {
        self.pipe
    }
}
