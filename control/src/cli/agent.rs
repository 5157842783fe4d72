//! `callboard agent`: runs a control node until it is stopped.

use std::io::{self, IsTerminal as _};
use std::net::SocketAddr;
use std::process::ExitCode;
use std::sync::Arc;
use std::time::Duration;

use callboard_cli::print_note;
use callboard_common::text::mask::mask;
use callboard_common::text::printable;
use callboard_node::telemetry::log_stream::LogStream;
use tokio::signal::unix::{Signal, SignalKind, signal};
use tokio_util::sync::CancellationToken;
use tracing::{info, warn};
use tracing_subscriber::Layer as _;
use tracing_subscriber::layer::SubscriberExt as _;
use tracing_subscriber::util::SubscriberInitExt as _;

use crate::config::{AgentFlags, Config};
use crate::error::Error;
use crate::server::listen::Listeners;
use crate::server::log_file::Writer;
use crate::server::reload::Reloader;
use crate::server::syslog::Syslog;
use crate::server::{Departure, LogLevel, Process, Server, log_filter, reachable, service_manager};

#[allow(
    clippy::print_stdout,
    reason = "the result of a command goes to standard output"
)]
fn print_line(text: &str) {
    println!("{text}");
}

#[allow(
    clippy::print_stderr,
    reason = "why a command failed goes to standard error"
)]
pub(super) fn print_error(error: &dyn std::error::Error) {
    let shown =
        |error: &dyn std::error::Error| printable::lines(&mask(&error.to_string())).into_owned();
    eprintln!("error: {}", shown(error));
    let mut source = error.source();
    while let Some(cause) = source {
        eprintln!("cause: {}", shown(cause));
        source = cause.source();
    }
}

/// How long the start waits for a leader before it prints the addresses.
const LEADER_WAIT: Duration = Duration::from_secs(5);

/// `agent`: loads the settings, sets up the log, and runs the node until it ends.
pub(super) fn run(flags: &AgentFlags) -> ExitCode {
    // The log depends on the settings, so errors up to its setup go to standard error only.
    let config = match Config::load(flags) {
        Ok(config) => config,
        Err(error) => {
            print_error(&error);
            return ExitCode::FAILURE;
        }
    };

    let monitor = LogStream::default();
    let log_level = match log(&config, &monitor) {
        Ok(log_level) => log_level,
        Err(error) => {
            print_error(&error);
            return ExitCode::FAILURE;
        }
    };
    info!(
        version = env!("CARGO_PKG_VERSION"),
        commit = callboard_common::commit::get(),
        "starting"
    );

    // The limit on open files bounds how many connections the node accepts.
    if let Some(limit) = callboard_process::open_files::raise() {
        callboard_cluster::descriptors::set_limit(limit);
    }
    let process = Process {
        flags: flags.clone(),
        monitor,
        log_level,
    };
    let runtime = match tokio::runtime::Builder::new_multi_thread()
        .enable_all()
        .build()
    {
        Ok(runtime) => runtime,
        Err(error) => {
            print_error(&error);
            return ExitCode::FAILURE;
        }
    };

    // A failure is printed to standard error below. It is also logged if there is a log file or
    // syslog, which would otherwise miss it.
    let logs_elsewhere = config.log.syslog.is_some() || config.log.file.is_some();
    match runtime.block_on(agent(config, process)) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            if logs_elsewhere {
                tracing::error!(
                    error = &error as &dyn std::error::Error,
                    "the node has failed"
                );
            }
            print_error(&error);
            if let Some(hint) = hint(&error) {
                print_note(format!("hint: {hint}"));
            }
            ExitCode::FAILURE
        }
    }
}

fn hint(error: &Error) -> Option<&'static str> {
    if matches!(
        error,
        Error::Open(_) | Error::ConsulAgentData(_) | Error::Keyring(_)
    ) && crate::config::is_in_image()
        && is_denied(error)
    {
        return Some(
            "the image runs as the user 65532; use a named volume at /consul/data, `chown -R 65532` \
             the mounted directory, or set the user of the container",
        );
    }

    let Error::Bind { source, .. } = error else {
        return None;
    };
    match source.kind() {
        io::ErrorKind::AddrInUse => {
            Some("`ss -lntup` shows the program that has the port; stop it, or set another port")
        }
        io::ErrorKind::AddrNotAvailable => {
            Some("-bind and -client take addresses of this host; `ip address` lists them")
        }
        _ => None,
    }
}

fn is_denied(error: &Error) -> bool {
    let first: &dyn std::error::Error = error;
    std::iter::successors(Some(first), |error| error.source())
        .filter_map(|error| error.downcast_ref::<io::Error>())
        .any(|error| error.kind() == io::ErrorKind::PermissionDenied)
}

/// The welcome text for a user who starts a node for experiments.
fn welcome(http: SocketAddr, dns: Option<SocketAddr>, domain: &str, has_console: bool) -> String {
    let mut lines = vec![
        "\nCallboard runs in development mode: nothing is stored. Ctrl-C stops it.\n".to_owned(),
    ];
    lines.extend(has_console.then(|| format!("  Console  http://{http}/ui/")));
    lines.push(format!("  API      http://{http}/v1/"));
    lines.extend(dns.map(|dns| format!("  DNS      {dns}")));
    lines.push("\nTry in another terminal:\n".to_owned());
    let is_default = http == SocketAddr::from(([127, 0, 0, 1], 8500));
    lines.extend((!is_default).then(|| format!("  export CALLBOARD_HTTP_ADDR={http}")));
    lines.push(
        "  callboard services register -name web -port 8080\n  callboard services list".to_owned(),
    );
    lines.extend(dns.map(|dns| {
        format!(
            "  dig @{} -p {} web.service.{domain} SRV",
            dns.ip(),
            dns.port()
        )
    }));
    lines.join("\n") + "\n"
}

/// Sets up logging to standard error, the log file and the log stream. Returns the control for the
/// log level.
fn log(config: &Config, monitor: &LogStream) -> Result<LogLevel, Error> {
    let fixed = log_filter::from_environment()?;
    let is_fixed = fixed.is_some();
    let filter = fixed.unwrap_or_else(|| log_filter::of_level(config.log.level));
    let (filter, handle) = tracing_subscriber::reload::Layer::new(filter);

    let writer = match &config.log.file {
        None => Writer::default(),
        Some(file) => Writer::also_to(file).map_err(|source| Error::LogFile {
            path: file.path.clone(),
            source,
        })?,
    };
    let writer = match &config.log.syslog {
        None => writer,
        Some(syslog) => {
            writer.with_syslog(Syslog::open(syslog).map_err(|source| Error::Socket {
                what: "syslog",
                source,
            })?)
        }
    };

    // All destinations get the same line, and only a terminal can show colours.
    let colour = io::stderr().is_terminal()
        && config.log.syslog.is_none()
        && config.log.file.is_none()
        && std::env::var_os("NO_COLOR").is_none_or(|value| value.is_empty());
    let lines = tracing_subscriber::fmt::layer()
        .with_writer(writer.json(config.log.json).detect_journal())
        .with_ansi(colour);
    let lines = if config.log.json {
        lines.json().boxed()
    } else {
        lines.boxed()
    };

    // The filter applies to the lines only, not to the stream of `/v1/agent/monitor`.
    tracing_subscriber::registry()
        .with(lines.with_filter(filter))
        .with(monitor.layer())
        .init();

    // `CALLBOARD_LOG` wins over the setting, also after a reload.
    Ok(Arc::new(move |level: &str| {
        if is_fixed {
            return Ok(());
        }
        handle
            .reload(log_filter::of_level(level))
            .map_err(|error| error.to_string())
    }))
}

/// Starts the node, tells the service manager and the user, and runs it until it stops.
async fn agent(config: Config, process: Process) -> Result<(), Error> {
    for note in &config.notes {
        info!(setting = note, "setting has no effect; ignored");
    }
    for warning in &config.warnings {
        warn!(setting = warning, "setting should be changed");
    }

    // A reader of a JSON log expects nothing else on standard error.
    let prints_welcome = config.dev && !config.log.json;
    let domain = config.domain.clone();
    let has_console = config.console;
    let pid_file = config.pid_file.clone();
    let first_http_address = config.net.http.first().map(ToString::to_string);
    // How the node stops at SIGTERM and at SIGINT: whether it leaves the cluster.
    let departures = [on_terminate(&config), on_interrupt(&config)];

    let stop = CancellationToken::new();
    let listeners = Listeners::bind(&config).await?;
    let server = Box::pin(Server::start(config, listeners, process, stop.clone())).await?;
    if let Some(path) = &pid_file {
        // Only after the start, so that a node that fails there leaves another one's file alone.
        write_pid(path)?;
    }

    // The service manager may send signals once it is notified, so the handlers are installed
    // first.
    let hangup = signal(SignalKind::hangup());
    let stops = (
        signal(SignalKind::terminate()),
        signal(SignalKind::interrupt()),
    );
    service_manager::ready();
    server.tasks().job(
        "reload at SIGHUP",
        reload_on_signal(hangup, server.reloader.clone(), stop),
    );
    server.tasks().job(
        "stop at a signal",
        stop_on_signal(stops, departures.map(|how| (how, server.stopper(how)))),
    );

    // Scripts take the line with the addresses as the sign that the node can be used, so it waits
    // a little for a leader.
    if server.expects_leader() && server.registered(LEADER_WAIT).await.is_err() {
        tracing::warn!(
            within = ?LEADER_WAIT,
            "no leader yet; requests that need one fail until it is elected"
        );
    }
    print_line(&addresses_line(&server, first_http_address));
    if let Some(http) = server.http.filter(|_| prints_welcome) {
        print_note(welcome(
            reachable(http),
            server.dns.map(reachable),
            &domain,
            has_console,
        ));
    }

    let result = server.run().await;
    if let Some(path) = &pid_file
        && let Err(error) = std::fs::remove_file(path)
    {
        tracing::warn!(
            error = &error as &dyn std::error::Error,
            "could not delete the pid file"
        );
    }
    result
}

/// What SIGTERM does to the membership of the node.
fn on_terminate(config: &Config) -> Departure {
    match (
        config.cluster.leave_on_terminate,
        config.cluster.expects_restart,
    ) {
        (false, _) => Departure::Stay,
        (true, true) => Departure::LeaveUnlessRestarted,
        (true, false) => Departure::Leave,
    }
}

/// What SIGINT does to the membership of the node.
fn on_interrupt(config: &Config) -> Departure {
    if config.cluster.skip_leave_on_interrupt {
        Departure::Stay
    } else {
        Departure::Leave
    }
}

/// The bound addresses as JSON. `on_sockets` is shown for HTTP if that has no TCP address.
fn addresses_line(server: &Server, on_sockets: Option<String>) -> String {
    let shown = |address: Option<SocketAddr>| address.map(|address| reachable(address).to_string());
    let http = shown(server.http).or(on_sockets);

    let mut line = serde_json::json!({"http": http, "dns": shown(server.dns)});
    if let Some(https) = shown(server.https) {
        line["https"] = https.into();
    }
    line.to_string()
}

fn write_pid(path: &std::path::Path) -> Result<(), Error> {
    let write = || {
        if let Some(folder) = path.parent() {
            std::fs::create_dir_all(folder)?;
        }
        std::fs::write(path, std::process::id().to_string())
    };
    write().map_err(|source| Error::PidFile {
        path: path.to_owned(),
        source,
    })
}

/// Reloads the configuration at every SIGHUP.
async fn reload_on_signal(
    hangup: io::Result<Signal>,
    reloader: Arc<Reloader>,
    stop: CancellationToken,
) {
    let Ok(mut hangup) = hangup else {
        tracing::error!("cannot handle SIGHUP; use `callboard reload` instead");
        return;
    };
    loop {
        tokio::select! {
            received = hangup.recv() => if received.is_none() { return },
            () = stop.cancelled() => return,
        }
        reloader.reload_and_log().await;
    }
}

/// Stops gracefully at the first signal and at once at the second. `stoppers` are those of SIGTERM
/// and SIGINT.
async fn stop_on_signal(
    signals: (io::Result<Signal>, io::Result<Signal>),
    stoppers: [(Departure, CancellationToken); 2],
) {
    let (Ok(mut terminate), Ok(mut interrupt)) = signals else {
        tracing::error!("cannot handle SIGTERM and SIGINT");
        return;
    };
    for turn in 0..2 {
        let (departure, stopper) = tokio::select! {
            _ = terminate.recv() => &stoppers[0],
            _ = interrupt.recv() => &stoppers[1],
        };
        if turn == 0 {
            info!(?departure, "stopping");
            stopper.cancel();
        }
    }
    std::process::exit(1);
}
