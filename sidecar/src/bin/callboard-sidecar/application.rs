//! The application that `callboard-sidecar run -- COMMAND` starts.
//!
//! The sidecar exits when the application does. In a shutdown it gets SIGTERM after the settle time, while its
//! upstreams can still be called. SIGQUIT and SIGUSR1 are passed on to it at once, SIGHUP and SIGUSR2 only on request.

use std::os::unix::process::ExitStatusExt;
use std::process::{ExitCode, ExitStatus};

use anyhow::Context;
use callboard::check::open_files;
use rustix::process::{Pid, Signal, kill_process};
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::watch;

/// A signal that operators send to the sidecar itself. It would end an application that does not expect it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
#[value(rename_all = "UPPER")]
pub(crate) enum OwnSignal {
    #[value(alias = "SIGHUP")]
    Hup,
    #[value(alias = "SIGUSR2")]
    Usr2,
}

/// A running application. It is killed with the runtime.
pub(crate) struct Application {
    pid: Option<Pid>,
    status: watch::Receiver<Option<ExitStatus>>,
}

impl Application {
    /// Starts the application.
    pub(crate) fn start(command: &[String], forwarded: &[OwnSignal]) -> anyhow::Result<Application> {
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
        let forwarded = forwarded.iter().map(|own| match own {
            OwnSignal::Hup => Signal::HUP,
            OwnSignal::Usr2 => Signal::USR2,
        });
        for passed in forwarded.chain([Signal::QUIT, Signal::USR1]) {
            let kind = SignalKind::from_raw(passed.as_raw());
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
        tracing::warn!(%error, signal = signal.as_raw(), "could not pass a signal on to the application");
    }
}
