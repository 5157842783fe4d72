//! The application that `callboard-sidecar run -- COMMAND` starts.
//!
//! The sidecar exits when the application does. In a shutdown it gets SIGTERM after the settle time, while its
//! upstreams can still be called. SIGHUP, SIGQUIT, SIGUSR1 and SIGUSR2 are passed on to it at once.

use std::os::unix::process::ExitStatusExt;
use std::process::{ExitCode, ExitStatus};

use anyhow::Context;
use callboard::check::open_files;
use rustix::process::{Pid, Signal, kill_process};
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::watch;

/// A running application. It is killed with the runtime.
pub(crate) struct Application {
    pid: Option<Pid>,
    status: watch::Receiver<Option<ExitStatus>>,
}

impl Application {
    /// Starts the application.
    pub(crate) fn start(command: &[String]) -> anyhow::Result<Application> {
        let (program, arguments) = command.split_first().context("no command for the application")?;
        let mut child = open_files::command(program)
            .args(arguments)
            .kill_on_drop(true)
            .spawn()
            .with_context(|| format!("starting {program}"))?;
        let pid = child.id().and_then(|id| Pid::from_raw(i32::try_from(id).ok()?));
        let (ended, status) = watch::channel(None);
        tokio::spawn(async move {
            match child.wait().await {
                Ok(status) => {
                    tracing::info!(%status, "application ended");
                    ended.send_replace(Some(status));
                }
                Err(error) => tracing::error!(%error, "could not wait for the application"),
            }
        });
        let application = Application { pid, status };
        for (kind, passed) in [
            (SignalKind::hangup(), Signal::HUP),
            (SignalKind::quit(), Signal::QUIT),
            (SignalKind::user_defined1(), Signal::USR1),
            (SignalKind::user_defined2(), Signal::USR2),
        ] {
            let mut signals = signal(kind).context("listening for signals to pass on")?;
            let (pid, status) = (application.pid, application.status.clone());
            tokio::spawn(async move {
                while signals.recv().await.is_some() && status.borrow().is_none() {
                    send(pid, passed);
                }
            });
        }
        Ok(application)
    }

    /// Resolves when the application has ended.
    pub(crate) async fn ended(&self) {
        // A closed channel means that waiting for the process failed.
        let _ = self.status.clone().wait_for(Option::is_some).await;
    }

    /// Asks the application to end, and waits for its exit.
    pub(crate) async fn terminate(&self) {
        if self.status.borrow().is_none() {
            send(self.pid, Signal::TERM);
        }
        self.ended().await;
    }

    /// The exit code of the sidecar: that of the application, or 128 and the signal that ended it, as in a shell.
    pub(crate) fn exit_code(&self) -> ExitCode {
        let killed = 128 + 9;
        let code = self
            .status
            .borrow()
            .map_or(killed, |status| status.code().or_else(|| status.signal().map(|signal| 128 + signal)).unwrap_or(1));
        ExitCode::from(u8::try_from(code).unwrap_or(1))
    }
}

fn send(pid: Option<Pid>, signal: Signal) {
    if let Some(pid) = pid
        && let Err(error) = kill_process(pid, signal)
    {
        tracing::warn!(%error, ?signal, "could not pass a signal on to the application");
    }
}
