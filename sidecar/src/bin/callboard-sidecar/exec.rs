//! `callboard-sidecar exec`: serves the upstreams of a client program for as long as that runs.
//!
//! The command stays in the sidecar's process group, so it owns the terminal, and gets Ctrl-C and
//! Ctrl-Z from there.

use std::pin::pin;
use std::process::{ExitCode, ExitStatus};
use std::time::Duration;

use anyhow::Context as _;
use callboard_process::group::exit_code;
use callboard_sidecar::{Config, Error, Flags, Inherited, Lifecycle, Server};
use rustix::process::{Pid, Signal, kill_process};
use tokio::process::Child;
use tokio::signal::unix::{self, SignalKind, signal};
use tokio_util::sync::CancellationToken;

use crate::application::spawn;
use crate::{panics, placeholders};

/// Runs the command, and returns its exit code.
pub(crate) async fn run(flags: Flags, command: &[String]) -> anyhow::Result<ExitCode> {
    let mut config = Config::load(flags)?;
    if config.service.is_some() || config.is_edge() {
        return Err(usage(
            "`exec` is for a program without a port",
            "start a server with `run`",
        )
        .into());
    }
    // No other client has to notice the stop.
    config.timeouts.settle = Duration::ZERO;
    config.is_beside_browser = true;

    // A panic is logged. The command decides for itself what a failed call means.
    panics::watch();
    let signals = Signals::listen().context("listening for signals")?;
    callboard_process::open_files::raise();
    let server = Server::bind(config, None, Inherited::default()).await?;
    let port = upstream_port(command, &server)?;
    let filled = placeholders::fill_in(command, port, server.environment())?;
    server.warn_of_unknown_upstreams().await;
    let (child, pid) = spawn(&filled.command, &filled.variables)?;

    let ended = CancellationToken::new();
    let mut waiting = pin!(async {
        let _stops_the_server = ended.drop_guard_ref();
        signals.forward_until_exit(child, pid).await
    });
    let mut serving = pin!(server.run(Lifecycle::until(ended.clone().cancelled_owned())));

    let (served, status) = tokio::select! {
        status = &mut waiting => (serving.await, status),
        served = &mut serving => {
            // SIGKILL could leave the terminal in the command's mode.
            kill_process(pid, Signal::TERM).context("ending the command")?;
            (served, waiting.await)
        }
    };
    served?;
    Ok(exit_code(status.context("waiting for the command")?).into())
}

/// The port of the only upstream, for `{port}` in the command.
fn upstream_port(command: &[String], server: &Server) -> Result<Option<u16>, Error> {
    let upstreams = &server.addresses().upstreams;
    let only = upstreams.values().next().filter(|_| upstreams.len() == 1);
    let port = only.and_then(|address| Some(address.tcp()?.port()));

    if port.is_none() && command.iter().any(|word| word.contains("{port}")) {
        return Err(usage(
            "{port} needs exactly one upstream with a port",
            "use variables such as DB_PORT in sh -c '…', or fix the ports: --upstream db=5432",
        ));
    }
    Ok(port)
}

fn usage(message: &str, hint: &str) -> Error {
    Error::Usage {
        message: message.to_owned(),
        hint: Some(hint.to_owned()),
    }
}

/// The signals that would end the sidecar before the command.
struct Signals {
    terminate: unix::Signal,
    hangup: unix::Signal,
    /// The terminal sends these to the command too, which may only cancel a query.
    _from_keys: [unix::Signal; 2],
}

impl Signals {
    fn listen() -> std::io::Result<Signals> {
        Ok(Signals {
            terminate: signal(SignalKind::terminate())?,
            hangup: signal(SignalKind::hangup())?,
            _from_keys: [
                signal(SignalKind::interrupt())?,
                signal(SignalKind::quit())?,
            ],
        })
    }

    async fn forward_until_exit(
        mut self,
        mut child: Child,
        pid: Pid,
    ) -> std::io::Result<ExitStatus> {
        loop {
            tokio::select! {
                status = child.wait() => return status,
                _ = self.terminate.recv() => kill_process(pid, Signal::TERM)?,
                _ = self.hangup.recv() => kill_process(pid, Signal::HUP)?,
            }
        }
    }
}
