//! The `callboard-sidecar` binary: reads flags, runs the server, reloads settings, drains on
//! SIGTERM or SIGINT.
//!
//! Prints one line of JSON with the addresses it listens on to standard output; logs go to standard
//! error. Exits with 0 after a complete drain, 1 on failure, 2 on invalid settings.
//! `run -- COMMAND` also starts the application, and exits as it does.

mod application;
mod process_group;
mod reload;
mod tail;

use std::ffi::OsString;
use std::future::pending;
use std::io::Write;
use std::path::PathBuf;
use std::process::ExitCode;
use std::sync::{Arc, LazyLock};

use anyhow::Context;
use application::{Application, OwnSignal};
use callboard_sidecar::{Config, EdgeFlags, Error, Flags, Inherited, Lifecycle, Server};
use clap::{CommandFactory, Parser, Subcommand};
use sd_notify::NotifyState;
use tokio::runtime::Runtime;
use tokio::signal::unix::{Signal, SignalKind, signal};
use tokio::sync::{mpsc, oneshot};
use tokio_util::sync::CancellationToken;

/// The commit of the sources. Only this file depends on it, so a commit compiles no library again.
const COMMIT: &str = match option_env!("CALLBOARD_COMMIT") {
    Some(commit) if !commit.is_empty() => commit,
    _ => git_version::git_version!(
        args = ["--always", "--abbrev=8", "--exclude=*", "--dirty=-modified"],
        fallback = "unknown"
    ),
};

/// What `--version` prints. Scripts read the version from the first line.
static VERSION_TEXT: LazyLock<String> =
    LazyLock::new(|| format!("{}\nRevision {COMMIT}", env!("CARGO_PKG_VERSION")));

/// Give an application a local port for each service that it calls, and register it
#[derive(Parser)]
#[command(
    name = "callboard-sidecar",
    version,
    long_version = VERSION_TEXT.as_str(),
    max_term_width = 100,
    args_conflicts_with_subcommands = true
)]
#[command(after_help = "\
Examples:
  callboard-sidecar run --service api --port auto --upstream users -- npm start
  callboard-sidecar edge --cert-dir /etc/certs --route shop.example.com=web
  callboard-sidecar --upstream payments=127.0.0.1:9101
  callboard-sidecar --service web --port 8080 --check-http /health
  callboard-sidecar --config /etc/callboard/sidecar.toml")]
struct Arguments {
    #[command(subcommand)]
    command: Option<Command>,
    #[command(flatten)]
    flags: Flags,
}

#[derive(Subcommand)]
enum Command {
    /// Start the application as well: pass signals on to it, drain before it ends, and exit as it
    /// does
    #[command(after_help = "\
Examples:
  callboard-sidecar run --service api --port auto --upstream users -- npm start
  callboard-sidecar run --service redis --port auto --protocol tcp -- redis-server --port {port}
  callboard-sidecar run --service worker --upstream redis -- ./worker")]
    Run {
        #[command(flatten)]
        flags: Box<Flags>,
        /// Pass these signals of the sidecar on to the application too, such as HUP for one that
        /// reloads on it
        #[arg(long, value_name = "SIGNAL", value_delimiter = ',', ignore_case = true)]
        forward_signal: Vec<OwnSignal>,
        /// Command that starts the application, such as -- ./server --port {port}
        #[arg(last = true, required = true, value_name = "COMMAND")]
        command: Vec<String>,
    },
    /// Accept traffic from outside, with TLS, and route it to services by host, path or port
    #[command(mut_args = adapt_to_edge, after_help = "\
Examples:
  callboard-sidecar edge --cert-dir /etc/certs --route shop.example.com=web
  callboard-sidecar edge --listen :8080 --route '*=web' --route /api=api,strip
  callboard-sidecar edge --route :5432=db
  callboard-sidecar edge --service public   follows the ingress-gateway entry of that name")]
    Edge {
        #[command(flatten)]
        flags: Box<Flags>,
        #[command(flatten)]
        edge: Box<EdgeFlags>,
    },
    /// Check the settings and exit
    #[command(
        after_help = "Examples:\n  callboard-sidecar check --config /etc/callboard/sidecar.toml"
    )]
    Check {
        #[command(flatten)]
        flags: Box<Flags>,
    },
    /// Drain the sidecar of this pod, and wait for its last inbound request; it needs --drain-hooks
    #[command(after_help = "Examples:\n  callboard-sidecar drain 9102")]
    Drain {
        /// Its admin port
        port: u16,
    },
    /// Print the requests of a running sidecar on this host as they end, without their queries
    #[command(after_help = "\
Examples:
  callboard-sidecar tail 9102
  callboard-sidecar tail 9102 --errors --json")]
    Tail(tail::Tail),
    /// Print the JSON schema of the settings file
    #[command(after_help = "Examples:\n  callboard-sidecar schema > sidecar.schema.json")]
    Schema,
    /// Print a completion script for a shell
    #[command(after_help = "Examples:\n  callboard-sidecar completion bash > \
                            /etc/bash_completion.d/callboard-sidecar")]
    Completion {
        /// Shell
        shell: clap_complete::Shell,
    },
    /// Write the manual pages into a directory
    #[command(after_help = "Examples:\n  callboard-sidecar man /usr/local/share/man/man1")]
    Man {
        /// Directory; created if it does not exist
        directory: PathBuf,
    },
}

// mimalloc takes 4 % less CPU per request than the system allocator, for some more memory when
// idle. Disable the feature where memory matters more.
#[cfg(feature = "mimalloc")]
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

fn main() -> ExitCode {
    // The sidecar starts this binary again, as the launcher of a program or as the watchdog.
    if let Some(code) = callboard::check::open_files::launch().or_else(process_group::run_watchdog)
    {
        return code;
    }

    let arguments = Arguments::parse_from(with_two_dashes(std::env::args_os().collect()));
    match start_log().and_then(|()| execute(arguments)) {
        Ok(code) => code,
        Err(error) => report(&error),
    }
}

/// Executes the command, and returns the exit code of the process.
fn execute(arguments: Arguments) -> anyhow::Result<ExitCode> {
    let Some(command) = arguments.command else {
        return start(arguments.flags, &[], &[]);
    };

    // Only `run` has an exit code of its own: that of the application.
    match command {
        Command::Run {
            flags,
            forward_signal,
            command,
        } => return start(*flags, &command, &forward_signal),
        Command::Edge { flags, edge } => return start(flags.with_edge(*edge), &[], &[]),
        Command::Check { flags } => {
            let config = Config::load(*flags)?;
            single_thread_runtime()?.block_on(async { Server::check_files(&config) })?;
        }
        Command::Drain { port } => drain(port)?,
        Command::Tail(tail) => single_thread_runtime()?.block_on(tail.run())?,
        Command::Schema => print(&format!("{:#}\n", Config::schema()))?,
        Command::Completion { shell } => print_completion(shell)?,
        Command::Man { directory } => std::fs::create_dir_all(&directory)
            .and_then(|()| clap_mangen::generate_to(Arguments::command(), &directory))
            .with_context(|| format!("writing to {}", directory.display()))?,
    }
    Ok(ExitCode::SUCCESS)
}

/// Leaves the flags for a local application out of the help of `edge`, which rarely has one.
fn adapt_to_edge(flag: clap::Arg) -> clap::Arg {
    let own_help = match flag.get_id().as_str() {
        "service" => Some("Name of the edge in certificates, intentions and top [default: edge]"),
        "zone" => Some("Zone of the edge; its calls prefer the instances there"),
        "mesh" => Some("Wait for the certificate for mutual TLS before accepting clients"),
        _ => None,
    };
    if let Some(help) = own_help {
        return flag.help(help).help_heading("Edge");
    }

    let heading = flag.get_help_heading();
    let is_for_application = matches!(
        heading,
        Some("Local application" | "Inbound port" | "Calls")
    );
    if is_for_application {
        flag.hide(true)
    } else {
        flag
    }
}

/// Prints an error with its causes and its hint, and returns the exit code for it.
fn report(error: &anyhow::Error) -> ExitCode {
    let sidecar_error = error.downcast_ref::<Error>();
    let mut text = format!("error: {error}\n");
    for cause in error.chain().skip(1) {
        text.push_str(&format!("cause: {cause}\n"));
    }
    if let Some(hint) = sidecar_error.and_then(Error::hint) {
        text.push_str(&format!("hint: {hint}\n"));
    }

    // Nothing can be reported when standard error is closed.
    let _ = std::io::stderr().write_all(text.as_bytes());
    ExitCode::from(sidecar_error.map_or(1, Error::exit_code))
}

fn print_completion(shell: clap_complete::Shell) -> anyhow::Result<()> {
    let mut script = Vec::new();
    let mut command = Arguments::command();
    clap_complete::generate(shell, &mut command, "callboard-sidecar", &mut script);
    print(&String::from_utf8_lossy(&script))
}

/// Logs to standard error, with the levels of the variable `CALLBOARD_LOG`.
fn start_log() -> anyhow::Result<()> {
    let text = std::env::var_os("CALLBOARD_LOG")
        .filter(|text| !text.is_empty())
        .unwrap_or_else(|| "info".into());
    let filter = tracing_subscriber::EnvFilter::builder()
        .parse(text.to_string_lossy())
        .map_err(|error| {
            anyhow::anyhow!(
                "CALLBOARD_LOG={text:?} is invalid: {error}; accepted: levels by target, such as \
                 info,hyper=debug"
            )
        })?;

    let allows_colour = std::env::var_os("NO_COLOR").is_none_or(|value| value.is_empty());
    tracing_subscriber::fmt()
        // The sidecar exports its own spans.
        .with_env_filter(filter.add_directive("callboard::call::span=off".parse()?))
        .with_writer(std::io::stderr)
        .with_ansi(allows_colour && std::io::IsTerminal::is_terminal(&std::io::stderr()))
        .init();
    Ok(())
}

/// Turns `-flag`, as the control node takes it, into `--flag`. The command of the application stays
/// as it is.
fn with_two_dashes(mut words: Vec<OsString>) -> Vec<OsString> {
    for word in words.iter_mut().skip(1).take_while(|word| *word != "--") {
        if let [b'-', b'a'..=b'z', b'a'..=b'z', ..] = word.as_encoded_bytes() {
            *word = [OsString::from("-"), word.clone()].into_iter().collect();
        }
    }
    words
}

fn print(text: &str) -> anyhow::Result<()> {
    let mut stdout = std::io::stdout();
    stdout
        .write_all(text.as_bytes())
        .and_then(|()| stdout.flush())
        .context("writing to standard output")
}

fn single_thread_runtime() -> anyhow::Result<Runtime> {
    tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()
        .context("starting the runtime")
}

/// Asks the sidecar with this admin port to drain, and waits for its last inbound request.
fn drain(port: u16) -> anyhow::Result<()> {
    // The sidecar limits its drain, and the kubelet limits this command, so this is never reached.
    const TIMEOUT: std::time::Duration = std::time::Duration::from_secs(3600);

    single_thread_runtime()?.block_on(async {
        let admin = callboard::config::ClientBuilder::default()
            .watch_thread(false)
            .server(format!("127.0.0.1:{port}"))
            .build()?;
        admin
            .raw()
            .request_within(http::Method::POST, "/drain", "", TIMEOUT)
            .await?
            .success("draining")?;
        Ok(())
    })
}

/// Runs the sidecar, and the application if there is a command for it.
fn start(flags: Flags, command: &[String], forwarded: &[OwnSignal]) -> anyhow::Result<ExitCode> {
    let config = Config::load(flags.clone())?;
    if config.chooses_port() && command.is_empty() {
        return Err(Error::Usage {
            message: "the port auto needs `run`, which passes it to the application".to_owned(),
            hint: Some("callboard-sidecar run --service NAME --port auto -- COMMAND".to_owned()),
        }
        .into());
    }

    tracing::info!(
        version = env!("CARGO_PKG_VERSION"),
        commit = COMMIT,
        "starting"
    );
    callboard::check::open_files::raise();

    // This runtime carries watches, the registration and the admin port; requests have threads of
    // their own.
    single_thread_runtime()?.block_on(serve(config, flags, command, forwarded))
}

/// Runs the sidecar until it has drained after SIGTERM, SIGINT or the exit of the application.
/// Returns the application's exit code, or success without an application.
///
/// `command` starts the application as a child process, and is empty if the sidecar runs alone.
/// `forwarded` are the signals to pass on to it. `flags` are kept to reload the settings.
async fn serve(
    config: Config,
    flags: Flags,
    command: &[String],
    forwarded: &[OwnSignal],
) -> anyhow::Result<ExitCode> {
    // Install the signal handlers first, because these signals would otherwise kill the process.
    // SIGHUP reloads the settings, and SIGUSR2 requests a hot restart: a replacement by a new
    // process.
    let terminate = signal(SignalKind::terminate()).context("listening for SIGTERM")?;
    let interrupt = signal(SignalKind::interrupt()).context("listening for SIGINT")?;
    let reloads = reload::follow(flags)?;
    let runs_alone = command.is_empty();
    let replacements = replacement_requests(runs_alone)?;
    ignore_unused_signal(runs_alone, forwarded)?;

    // Bind the ports before the application starts, so that it can call them at once. Sockets can
    // be inherited from systemd, or from the old process in a hot restart.
    let inherited = Inherited::from_environment().map_err(Error::Replace)?;
    let server = Server::bind_inheriting(config, None, inherited).await?;
    print_addresses(&server)?;
    let application = if runs_alone {
        None
    } else {
        let command = with_port(command, server.addresses().application_port);
        let started = Application::start(&command, &server.environment(), forwarded)?;
        Some(Arc::new(started))
    };
    let in_service = CancellationToken::new();
    notify_ready(&server, in_service.clone());

    let (begin_drain, drain_begun) = oneshot::channel();
    let mut lifecycle = Lifecycle {
        shutdown: Box::pin(async move {
            // A dropped sender starts the shutdown too, so the error is ignored.
            let _ = drain_begun.await;
        }),
        reloads,
        replacements,
        before_close: None,
        in_service,
    };
    // The drain stops the application after its inbound requests, and before the outbound ports
    // close.
    if let Some(application) = application.clone() {
        lifecycle.before_close = Some(Box::pin(async move { application.terminate().await }));
    }

    // `follow_stop_signals` starts the drain, and returns only if a SIGINT follows during it.
    tokio::select! {
        stopped = server.run_with(lifecycle) => stopped?,
        () = follow_stop_signals(terminate, interrupt, application.as_deref(), begin_drain) => {
            anyhow::bail!("stopped by a second SIGINT; requests in flight were aborted");
        }
    }
    Ok(application.map_or(ExitCode::SUCCESS, |application| application.exit_code()))
}

/// Tells systemd that the start is complete. If the sidecar has chosen the ports, a script knows none
/// at which to wait for the application, so `systemctl restart` itself waits until it is `in_service`.
fn notify_ready(server: &Server, in_service: CancellationToken) {
    if server.addresses().application_port.is_none() {
        return notify_systemd(&[NotifyState::Ready]);
    }
    tokio::spawn(async move {
        in_service.cancelled().await;
        notify_systemd(&[NotifyState::Ready]);
    });
}

/// Puts the port that was chosen for the application into its command.
fn with_port(command: &[String], port: Option<u16>) -> Vec<String> {
    let Some(port) = port else {
        return command.to_vec();
    };
    let port = port.to_string();
    let words = command.iter().map(|word| word.replace("{port}", &port));
    words.collect()
}

/// Prints the line of JSON with the addresses and the process id.
fn print_addresses(server: &Server) -> anyhow::Result<()> {
    let mut line = serde_json::to_value(server.addresses()).context("writing the addresses")?;
    line["pid"] = std::process::id().into();
    print(&format!("{line}\n"))
}

/// Begins the drain on SIGTERM, on SIGINT, or when the application ends. Resolves on a further
/// SIGINT, which asks for an immediate stop.
async fn follow_stop_signals(
    mut terminate: Signal,
    mut interrupt: Signal,
    application: Option<&Application>,
    begin_drain: oneshot::Sender<()>,
) {
    tokio::select! {
        _ = terminate.recv() => {}
        _ = interrupt.recv() => {}
        () = ended(application) => {}
    }

    tracing::info!(
        "draining; a further SIGINT stops immediately, a further SIGTERM changes nothing"
    );
    notify_systemd(&[NotifyState::Stopping]);
    // The server may have stopped already.
    let _ = begin_drain.send(());

    interrupt.recv().await;
}

/// Ignores SIGUSR1 or SIGUSR2, where neither the sidecar nor an application takes it.
fn ignore_unused_signal(runs_alone: bool, forwarded: &[OwnSignal]) -> anyhow::Result<()> {
    if runs_alone {
        let hint = "SIGHUP opens the access log again";
        ignore(SignalKind::user_defined1(), "SIGUSR1", hint)?;
    } else if !forwarded.contains(&OwnSignal::Usr2) {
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

/// Tells systemd about the state, if it has started this process.
fn notify_systemd(state: &[NotifyState<'_>]) {
    if let Err(error) = sd_notify::notify(state) {
        tracing::warn!(%error, "could not notify the service manager");
    }
}
