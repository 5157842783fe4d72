//! The application that `callboard-sidecar run -- COMMAND` starts.
//!
//! The sidecar exits when the application does. In a shutdown its process group gets SIGTERM after
//! the last inbound request, while its upstreams can still be called. `signals` says what its first
//! process gets before that.

use std::collections::BTreeMap;
use std::io::IsTerminal as _;
use std::os::unix::process::ExitStatusExt;
use std::process::{ExitCode, ExitStatus, Stdio};

use anyhow::Context;
use callboard_process::group::{ProcessGroup, exit_code};
use callboard_process::open_files;
use rustix::process::{Pid, Signal, kill_process};
use tokio::process::{Child, Command};
use tokio::signal::unix::{self, SignalKind};
use tokio::sync::watch;

use crate::signals::SignalFlags;

/// A running application. It is killed when this is dropped.
pub(crate) struct Application {
    group: ProcessGroup,
    stop_signal: Option<Signal>,
    status: watch::Receiver<Option<ExitStatus>>,
}

impl Application {
    /// Starts the application of `callboard-sidecar run -- COMMAND` as a child process. It gets its
    /// own process group, so that a shutdown can signal all of its processes.
    ///
    /// `variables` are added to its environment.
    pub(crate) fn start(
        command: &[String],
        variables: &BTreeMap<String, String>,
        signals: &SignalFlags,
    ) -> anyhow::Result<Application> {
        // Before the application starts, or it would inherit a signal that our parent has ignored.
        let listeners = listen(signals)?;

        // The new group is in the background, so reading from the terminal would suspend it
        // (SIGTTIN). Give it no input in that case.
        let stdin = if std::io::stdin().is_terminal() {
            Stdio::null()
        } else {
            Stdio::inherit()
        };
        let started = ProcessGroup::spawn_watched(prepare(command, variables)?.stdin(stdin));
        let (child, group) = started.with_context(|| format!("starting {}", command[0]))?;
        let pid = group.id();

        let status = watch_exit(child);
        let application = Application {
            group,
            stop_signal: signals.stop(),
            status,
        };

        for (signal, received) in listeners {
            application.forward_signal(pid, signal, received);
        }
        Ok(application)
    }

    /// Passes a signal of this process on to the first process of the application, until that ends.
    fn forward_signal(&self, pid: Pid, forwarded: Signal, mut signals: unix::Signal) {
        let status = self.status.clone();

        tokio::spawn(async move {
            while signals.recv().await.is_some() && status.borrow().is_none() {
                if let Err(error) = kill_process(pid, forwarded) {
                    tracing::warn!(
                        %error,
                        signal = forwarded.as_raw(),
                        "could not pass a signal on to the application"
                    );
                }
            }
        });
    }

    /// Resolves when the application has ended.
    pub(crate) async fn ended(&self) {
        // A closed channel means that waiting for the process failed.
        let _ = self.status.clone().wait_for(Option::is_some).await;
    }

    /// Asks the application to end, and waits for the exit of all its processes.
    pub(crate) async fn terminate(&self) {
        adopt_orphans();

        // A server with a signal of its own stops its workers itself, which may read it differently.
        if let Some(signal) = self.stop_signal.filter(|_| self.status().is_none()) {
            match kill_process(self.group.id(), signal) {
                Ok(()) => self.ended().await,
                Err(error) => {
                    tracing::warn!(%error, "could not send the stop signal; sending SIGTERM");
                }
            }
        }

        self.group.signal(Signal::TERM);
        self.ended().await;
        self.group.until_empty().await;
    }

    /// None while it runs.
    pub(crate) fn status(&self) -> Option<ExitStatus> {
        *self.status.borrow()
    }

    /// The exit code of the sidecar: that of the application.
    pub(crate) fn exit_code(&self) -> ExitCode {
        // If it is still running, it is killed when this is dropped.
        let killed = ExitStatus::from_raw(Signal::KILL.as_raw());
        exit_code(self.status().unwrap_or(killed)).into()
    }
}

/// Builds a command with further variables. Its process is killed when it is dropped.
fn prepare(words: &[String], variables: &BTreeMap<String, String>) -> anyhow::Result<Command> {
    let (program, arguments) = words.split_first().context("no command")?;

    // The sidecar has raised its own limit on open files; this command gets the original limit.
    let mut command = open_files::command(program);
    command
        .args(arguments)
        .envs(variables)
        // Only the sidecar speaks for the systemd unit.
        .env_remove("NOTIFY_SOCKET")
        .kill_on_drop(true);
    Ok(command)
}

/// Starts a command in the process group of the sidecar, so that it can use the terminal.
pub(crate) fn spawn(
    command: &[String],
    variables: &BTreeMap<String, String>,
) -> anyhow::Result<(Child, Pid)> {
    let child = prepare(command, variables)?.spawn();
    let child = child.with_context(|| format!("starting {}", command[0]))?;

    let pid = child
        .id()
        .and_then(|id| Pid::from_raw(i32::try_from(id).ok()?))
        .context("no process id")?;
    Ok((child, pid))
}

/// An ended process counts as a member of its group until it is reaped, which the first process of
/// a container may never do.
fn adopt_orphans() {
    #[cfg(target_os = "linux")]
    if let Err(error) = rustix::process::set_child_subreaper(Some(rustix::process::getpid())) {
        tracing::debug!(%error, "could not adopt the children of the application");
    }
}

/// Installs a handler for each signal that is passed on to the application.
fn listen(signals: &SignalFlags) -> anyhow::Result<Vec<(Signal, unix::Signal)>> {
    let mut listeners = Vec::new();
    for signal in signals.forwarded() {
        let kind = SignalKind::from_raw(signal.as_raw());
        let received = unix::signal(kind).context("listening for signals to pass on")?;
        listeners.push((signal, received));
    }
    Ok(listeners)
}

/// Waits for a process in the background. The receiver gets its status when it has ended.
fn watch_exit(mut child: Child) -> watch::Receiver<Option<ExitStatus>> {
    let (sender, receiver) = watch::channel(None);
    tokio::spawn(async move {
        match child.wait().await {
            Ok(status) => {
                tracing::info!(%status, "application ended");
                sender.send_replace(Some(status));
            }
            Err(error) => tracing::error!(%error, "could not wait for the application"),
        }
    });
    receiver
}
