//! Runs a program in a process group of its own, so that it can be stopped together with everything
//! that it starts. Script checks, the sidecar's application and the node's programs all use it.

use std::io;
use std::os::fd::OwnedFd;
use std::os::unix::process::ExitStatusExt as _;
use std::process::ExitStatus;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::Duration;

use parking_lot::Mutex;
use rustix::io::Errno;
use rustix::process::{
    Pid, Signal, WaitOptions, kill_process_group, test_kill_process_group, waitpgid,
};
use tokio::io::AsyncReadExt as _;
use tokio::net::unix::pipe::Receiver;
use tokio::process::{Child, Command};

use crate::family::{Family, Members};
use crate::watchdog::{Order, Watchdog};

/// The pause between two looks at a group. The system does not report the exit of processes that
/// are not children.
const POLL_INTERVAL: Duration = Duration::from_millis(20);
/// A shell reports a process that a signal has ended with this number plus that of the signal.
const SIGNAL_EXIT_BASE: i32 = 128;

/// Returns the code of a process, or 128 and the signal that ended it, as a shell does.
#[must_use]
pub fn exit_code(status: ExitStatus) -> u8 {
    let by_signal = status.signal().map(|signal| SIGNAL_EXIT_BASE + signal);
    let code = status.code().or(by_signal).unwrap_or(1);
    u8::try_from(code).unwrap_or(1)
}

/// A program with all processes that it has started. Dropping it kills them, unless it is released.
#[derive(Debug)]
pub struct ProcessGroup {
    id: Pid,
    is_released: AtomicBool,
    watched: Option<Watched>,
}

/// What keeps the processes of a program from outliving this process.
#[derive(Debug)]
struct Watched {
    family: Mutex<Family>,
    watchdog: Watchdog,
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
            watched: None,
        };
        Ok((leader, group))
    }

    /// As [`Self::spawn`], for a program that must not outlive this process: a watchdog kills it if
    /// this process dies. On Linux, processes that leave the group count as its members too. The
    /// binary's `main` must begin with [`crate::run_helper`].
    ///
    /// # Errors
    /// If the system cannot start the program or its watchdog.
    pub fn spawn_watched(command: &mut Command) -> io::Result<(Child, ProcessGroup)> {
        let mut family = Family::new();
        let watchdog = Watchdog::start(&family)?;
        let (leader, mut group) = ProcessGroup::spawn(command.env(family.mark(), "1"))?;

        family.set_group(Some(group.id));
        watchdog.send(Order::Group(Some(group.id)))?;
        group.watched = Some(Watched {
            family: Mutex::new(family),
            watchdog,
        });
        Ok((leader, group))
    }

    /// Makes the watchdog kill all processes unless this is called again within `time`. That covers
    /// an owner which is suspended. Does nothing without a watchdog.
    ///
    /// # Errors
    /// If the watchdog has ended, as it does after it has killed them.
    pub fn keep_alive_for(&self, time: Duration) -> io::Result<()> {
        match &self.watched {
            Some(watched) => watched.watchdog.send(Order::NextWithin(time)),
            None => Ok(()),
        }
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

    /// Sends a signal to every process, unless the group is released. Those that have left the group
    /// get only SIGKILL, because their parents may want to stop them in their own way.
    pub fn signal(&self, signal: Signal) {
        if self.is_released.load(Relaxed) {
            return;
        }

        if let Some(watched) = &self.watched {
            let mut family = watched.family.lock();
            if signal == Signal::KILL {
                return family.kill();
            }
            // Some members can only be found while their parents live.
            family.search();
            if family.group().is_none() {
                return family.signal(signal);
            }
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

    /// Waits until every process has ended, or the group is released. Those that have left the group
    /// get SIGTERM when it is empty. Call it only after the status of the first process was
    /// collected.
    pub async fn until_empty(&self) {
        let was_empty = self.is_known_empty();
        self.until(|| self.is_empty()).await;

        if let Some(Watched { family, .. }) = &self.watched {
            if !was_empty {
                self.signal(Signal::TERM);
            }
            self.until(|| !family.lock().has(Members::All)).await;
        }
        self.release();
    }

    /// Returns whether a process runs that has not made itself a daemon. Call it only after the
    /// status of the first process was collected.
    #[must_use]
    pub fn is_at_work(&self) -> bool {
        let is_empty = self.is_empty();
        match &self.watched {
            Some(Watched { family, .. }) if Family::is_visible() => {
                family.lock().has(Members::ExceptDaemons)
            }
            _ => !is_empty,
        }
    }

    async fn until(&self, is_done: impl Fn() -> bool) {
        while !self.is_released.load(Relaxed) && !is_done() {
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    /// Looks whether the process group itself is empty.
    ///
    /// The kernel does not reuse the id of a group that has a member. So each look sees the same
    /// group, unless all ids are used up in between.
    fn is_empty(&self) -> bool {
        if self.is_known_empty() {
            return true;
        }

        // Orphans that this process has inherited count until they are reaped.
        while matches!(waitpgid(self.id, WaitOptions::NOHANG), Ok(Some(_))) {}
        if test_kill_process_group(self.id) != Err(Errno::SRCH) && !self.has_only_zombies() {
            return false;
        }

        if let Some(watched) = &self.watched {
            watched.family.lock().set_group(None);
            // A watchdog that has ended kills no group.
            let _ = watched.watchdog.send(Order::Group(None));
        }
        true
    }

    /// The first process of a container may never reap the orphans that it inherits.
    fn has_only_zombies(&self) -> bool {
        let watched = self.watched.as_ref().filter(|_| Family::is_visible());
        watched.is_some_and(|watched| !watched.family.lock().has(Members::InGroup))
    }

    fn is_known_empty(&self) -> bool {
        let watched = self.watched.as_ref();
        watched.is_some_and(|watched| watched.family.lock().group().is_none())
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
