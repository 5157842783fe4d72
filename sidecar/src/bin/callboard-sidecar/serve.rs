//! Runs the server, alone or with an application, and turns signals into its events.

use std::collections::BTreeMap;
use std::future::pending;
use std::io::IsTerminal as _;
use std::process::ExitCode;
use std::sync::Arc;
use std::time::Duration;

use anyhow::Context as _;
use callboard_sidecar::{Config, Error, Flags, Inherited, Lifecycle, Server};
use rustix::process::Signal;
use sd_notify::NotifyState;
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::mpsc;
use tokio_util::sync::CancellationToken;

use crate::application::Application;
use crate::log::Log;
use crate::process::{print, single_thread_runtime};
use crate::run_flags::RunFlags;
use crate::signals::SignalFlags;
use crate::{consul_env, panics, placeholders, reload, systemd};

/// How long the start waits for a reader of standard output.
const PRINT_MAX: Duration = Duration::from_secs(5);

/// Runs the sidecar, and the application if there is a command for it.
pub(crate) fn start(
    flags: Flags,
    command: &[String],
    run: &RunFlags,
    log: &Log,
    commit: &str,
) -> anyhow::Result<ExitCode> {
    let config = Config::load(flags.clone())?;
    if config.chooses_port() && command.is_empty() {
        return Err(Error::Usage {
            message: "the port auto needs `run`, which passes it to the application".to_owned(),
            hint: Some("callboard-sidecar run --service NAME --port auto -- COMMAND".to_owned()),
        }
        .into());
    }

    if let Some(name) = config.given_name() {
        log.set_name(name);
    }
    tracing::info!(version = env!("CARGO_PKG_VERSION"), commit, "starting");
    if !command.is_empty() && seems_a_client(&config) {
        tracing::info!(
            "`run` prints its ports first, and keeps the terminal from the command; for a client \
             such as psql or pg_dump, use `callboard-sidecar exec`"
        );
    }
    callboard_process::open_files::raise();

    // This runtime carries watches, the registration and the admin port; requests have threads of
    // their own.
    single_thread_runtime()?.block_on(serve(config, flags, command, run, log))
}

/// Returns whether the application seems to be a program that a user runs by hand.
fn seems_a_client(config: &Config) -> bool {
    config.service.is_none() && (!config.only_calls() || std::io::stdin().is_terminal())
}

/// Runs the sidecar until it has drained after SIGTERM, SIGINT or the exit of the application.
/// Returns the application's exit code, or success without an application.
///
/// `command` starts the application as a child process, and is empty if the sidecar runs alone.
/// `flags` are kept to reload the settings.
async fn serve(
    config: Config,
    flags: Flags,
    command: &[String],
    run: &RunFlags,
    log: &Log,
) -> anyhow::Result<ExitCode> {
    let signals = &run.signals;
    let waits_for_checks =
        config.chooses_port() || (run.notify_passing && config.service.is_some());
    let mut variables = BTreeMap::new();
    if run.consul_env {
        variables = consul_env::variables(&config.control, |name| std::env::var(name).ok())?;
    }

    // Install the signal handlers first, because these signals would otherwise kill the process.
    // SIGHUP reloads the settings, and SIGUSR2 requests a hot restart: a replacement by a new
    // process.
    let mut terminate = signal(SignalKind::terminate()).context("listening for SIGTERM")?;
    let mut interrupt = signal(SignalKind::interrupt()).context("listening for SIGINT")?;
    let mut own_stop = listen_for_own_stop(signals)?;
    let panicked = panics::watch();
    let reloads = reload::follow(flags)?;
    let runs_alone = command.is_empty();
    let replacements = replacement_requests(runs_alone)?;
    ignore_unused_signal(runs_alone, signals)?;

    // Bind the ports before the application starts, so that it can call them at once. Sockets can
    // be inherited from systemd, or from the old process in a hot restart.
    let inherited = Inherited::from_environment().map_err(Error::Replace)?;
    let server = Server::bind(config, None, inherited).await?;
    if let Err(error) = print_addresses(&server) {
        // Standard output often leads to the log.
        tracing::warn!(
            error = format!("{error:#}"),
            "could not print the addresses"
        );
    }
    let application = if runs_alone {
        None
    } else {
        let port = server.addresses().application_port;
        let filled = placeholders::fill_in(command, port, server.environment())?;
        variables.extend(filled.variables);
        let started = Application::start(&filled.command, &variables, signals)?;
        Some(Arc::new(started))
    };

    // If the sidecar has chosen the ports, a script knows none at which to wait for the application.
    // So `systemctl restart` itself waits.
    let in_service = CancellationToken::new();
    let draining = CancellationToken::new();
    if waits_for_checks {
        let start = systemd::start_when(in_service.clone());
        tokio::spawn(draining.clone().run_until_cancelled_owned(start));
    } else {
        systemd::notify(&[NotifyState::Ready]);
    }

    let mut lifecycle = Lifecycle {
        reloads,
        replacements,
        in_service,
        ..Lifecycle::until(draining.clone().cancelled_owned())
    };
    let application_exit = Arc::clone(&lifecycle.application_exit);
    // The drain stops the application after its inbound requests, and before the outbound ports
    // close.
    if let Some(application) = application.clone() {
        lifecycle.before_close = Some(Box::pin(async move { application.terminate().await }));
    }

    let stop_and_second_interrupt = async {
        tokio::select! {
            _ = terminate.recv() => {}
            _ = interrupt.recv() => {}
            _ = own_stop.recv() => {}
            () = ended(application.as_deref()) => {
                if let Some(status) = application.as_deref().and_then(Application::status) {
                    application_exit.get_or_init(|| status);
                }
            }
            () = panicked.cancelled() => {}
        }
        announce_drain(log);
        draining.cancel();
        interrupt.recv().await;
    };
    tokio::select! {
        stopped = server.run(lifecycle) => stopped?,
        () = stop_and_second_interrupt => {
            anyhow::bail!("stopped by a second SIGINT; requests in flight were aborted");
        }
    }

    anyhow::ensure!(!panicked.is_cancelled(), "stopped because a task panicked");
    Ok(application.map_or(ExitCode::SUCCESS, |application| application.exit_code()))
}

/// Listens for the stop signal of the application, which a container engine sends to the sidecar.
fn listen_for_own_stop(signals: &SignalFlags) -> anyhow::Result<tokio::signal::unix::Signal> {
    // A second listener for SIGINT would make one signal count as two, which ends the drain.
    let own = signals.stop().filter(|signal| *signal != Signal::INT);
    let kind = SignalKind::from_raw(own.unwrap_or(Signal::TERM).as_raw());
    signal(kind).context("listening for the stop signal")
}

/// Prints the line of JSON with the addresses and the process id.
fn print_addresses(server: &Server) -> anyhow::Result<()> {
    let mut line = serde_json::to_value(server.addresses()).context("writing the addresses")?;
    line["pid"] = std::process::id().into();

    let (sender, printed) = std::sync::mpsc::channel();
    std::thread::Builder::new().spawn(move || sender.send(print(&format!("{line}\n"))))?;
    printed
        .recv_timeout(PRINT_MAX)
        .context("standard output is blocked")?
}

fn announce_drain(log: &Log) {
    log.begin_drain();
    tracing::info!(
        "draining; a further SIGINT stops immediately, a further SIGTERM changes nothing"
    );
    systemd::notify(&[NotifyState::Stopping]);
}

/// Ignores SIGUSR1 or SIGUSR2, where neither the sidecar nor an application takes it.
fn ignore_unused_signal(runs_alone: bool, signals: &SignalFlags) -> anyhow::Result<()> {
    if runs_alone {
        let hint = "SIGHUP opens the access log again";
        ignore(SignalKind::user_defined1(), "SIGUSR1", hint)?;
    } else if !signals.forwarded().any(|signal| signal == Signal::USR2) {
        let hint = "a sidecar with an application cannot be replaced; --forward-signal USR2 passes \
                    the signal on";
        ignore(SignalKind::user_defined2(), "SIGUSR2", hint)?;
    }
    Ok(())
}

/// The requests for a replacement by a new process: SIGUSR2. With an application there are none,
/// because it could not change its parent.
fn replacement_requests(runs_alone: bool) -> anyhow::Result<mpsc::Receiver<()>> {
    let (sender, receiver) = mpsc::channel(1);
    if runs_alone {
        let mut requests = signal(SignalKind::user_defined2()).context("listening for SIGUSR2")?;
        tokio::spawn(async move {
            while requests.recv().await.is_some() && sender.send(()).await.is_ok() {}
        });
    }
    Ok(receiver)
}

/// Logs a signal that would otherwise end the process.
fn ignore(kind: SignalKind, name: &'static str, hint: &'static str) -> anyhow::Result<()> {
    let mut signals = signal(kind).with_context(|| format!("listening for {name}"))?;
    tokio::spawn(async move {
        while signals.recv().await.is_some() {
            tracing::warn!(signal = name, hint, "signal ignored");
        }
    });
    Ok(())
}

/// Resolves when the application has ended; never without one.
async fn ended(application: Option<&Application>) {
    match application {
        None => pending().await,
        Some(application) => application.ended().await,
    }
}
