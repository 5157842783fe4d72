//! The application that `callboard-sidecar run -- COMMAND` starts.
//!
//! The sidecar exits when the application does. In a shutdown its process group gets SIGTERM after
//! the last inbound request, while its upstreams can still be called. SIGQUIT and SIGUSR1 are
//! passed on to its first process at once, SIGHUP and SIGUSR2 only on request.

use std::io::IsTerminal as _;
use std::os::unix::process::ExitStatusExt;
use std::process::{ExitCode, ExitStatus, Stdio};
use std::time::Duration;

use anyhow::Context;
use callboard::check::open_files;
use rustix::process::{Pid, Signal, kill_process};
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::watch;

use crate::process_group::ProcessGroup;

/// How often a shutdown looks for remaining processes.
const POLL: Duration = Duration::from_millis(20);

/// A signal that operators send to the sidecar itself. It would end an application that does not
/// expect it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
#[value(rename_all = "UPPER")]
pub(crate) enum OwnSignal {
    #[value(alias = "SIGHUP")]
    Hup,
    #[value(alias = "SIGUSR2")]
    Usr2,
}

/// A running application. It is killed when this is dropped.
pub(crate) struct Application {
    group: ProcessGroup,
    status: watch::Receiver<Option<ExitStatus>>,
}

impl Application {
    /// Starts the application.
    pub(crate) fn start(
        command: &[String],
        forwarded: &[OwnSignal],
    ) -> anyhow::Result<Application> {
        let (program, arguments) = command
            .split_first()
            .context("no command for the application")?;
        let mut child = open_files::command(program)
            .args(arguments)
            .process_group(0)
            // A terminal stops any other group than its foreground one that reads from it.
            .stdin(if std::io::stdin().is_terminal() {
                Stdio::null()
            } else {
                Stdio::inherit()
            })
            .kill_on_drop(true)
            .spawn()
            .with_context(|| format!("starting {program}"))?;
        let pid = child
            .id()
            .and_then(|id| Pid::from_raw(i32::try_from(id).ok()?))
            .context("no process id")?;
        let group = ProcessGroup::watch(pid).context("starting the watchdog of the application")?;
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
        let application = Application { group, status };
        let forwarded = forwarded.iter().map(|own| match own {
            OwnSignal::Hup => Signal::HUP,
            OwnSignal::Usr2 => Signal::USR2,
        });
        for passed in forwarded.chain([Signal::QUIT, Signal::USR1]) {
            let kind = SignalKind::from_raw(passed.as_raw());
            let mut signals = signal(kind).context("listening for signals to pass on")?;
            let status = application.status.clone();
            tokio::spawn(async move {
                while signals.recv().await.is_some() && status.borrow().is_none() {
                    if let Err(error) = kill_process(pid, passed) {
                        tracing::warn!(
                            %error,
                            signal = passed.as_raw(),
                            "could not pass a signal on to the application"
                        );
                    }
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

    /// Asks the application to end, and waits for the exit of all its processes.
    pub(crate) async fn terminate(&self) {
        self.group.terminate();
        self.ended().await;
        while !self.group.is_empty() {
            tokio::time::sleep(POLL).await;
        }
    }

    /// The exit code of the sidecar: that of the application, or 128 and the signal that ended it,
    /// as in a shell.
    pub(crate) fn exit_code(&self) -> ExitCode {
        let killed = 128 + 9;
        let code = self.status.borrow().map_or(killed, |status| {
            status
                .code()
                .or_else(|| status.signal().map(|signal| 128 + signal))
                .unwrap_or(1)
        });
        ExitCode::from(u8::try_from(code).unwrap_or(1))
    }
}
